/*
 * index_literals.c: finds literals and names that depend on the session (index_literals.h).
 *
 * Invariants:
 * 1. If a type's input function is not immutable, its literals count as dependent, except for the
 *    forms that fixed_form() lists.
 * 2. A name without a schema counts as dependent if another schema has an object of that name,
 *    unless no search path lets the parser choose that object, or the two functions are identical.
 */
#include "index_literals.h"

#include "index_notes.h"
#include "util/sql_tokens.h"
#include "util/user_code.h"

#include "catalog/pg_collation.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_dict.h"
#include "executor/functions.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/analyze.h"
#include "parser/parse_coerce.h"
#include "parser/scanner.h"
#include "regex/regex.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"

#define QUALIFIED_FUNCTION "^(\"[^\"]*\"|\\w+)\\.(\"[^\"]*\"|\\w+)\\s*\\("
#define QUALIFIED_OPERATOR "^operator\\s*\\([^)]*\\."
#define TYPED_LITERAL "^[-\\d]|^'[^']*'::"
#define ISO_TIME "^(epoch|allballs|-?infinity)$|^(\\d{4}-\\d\\d-\\d\\d[ T]?)?(\\d+:[\\d:.]+"

typedef struct Source
{
	const char *text;
	bool counts_backslashes;
	bool has_own_path; /* the function sets search_path */
	List *callers;	   /* the functions whose bodies are being searched */
} Source;

bool index_literals_match(const char *text, const char *pattern)
{
	return RE_compile_and_execute(cstring_to_text(pattern), unconstify(char *, text),
								  (int) strlen(text), REG_ADVANCED | REG_ICASE, C_COLLATION_OID, 0,
								  NULL);
}

/* Whether several schemas have a type, a collation or a text search object of this name. */
static bool has_namesakes(const char *name, bool with_functions)
{
	static const int catalogs[][2] = {{TYPENAMENSP, Anum_pg_type_typnamespace},
									  {COLLNAMEENCNSP, Anum_pg_collation_collnamespace},
									  {TSCONFIGNAMENSP, Anum_pg_ts_config_cfgnamespace},
									  {TSDICTNAMENSP, Anum_pg_ts_dict_dictnamespace},
									  {PROCNAMEARGSNSP, Anum_pg_proc_pronamespace}};
	List *schemas = NIL;
	bool is_null;

	/* f(x) can mean a cast, so functions compete with a type. has_rival() compares functions. */
	for (int i = 0; i < lengthof(catalogs) - (with_functions && schemas != NIL ? 0 : 1); i++)
	{
		CatCList *rows = SearchSysCacheList1(catalogs[i][0], CStringGetDatum(name));

		for (int j = 0; j < rows->n_members; j++)
			schemas = list_append_unique_oid(
				schemas, DatumGetObjectId(SysCacheGetAttr(catalogs[i][0], &rows->members[j]->tuple,
														  catalogs[i][1], &is_null)));
		ReleaseSysCacheList(rows);
	}
	return list_length(schemas) > 1;
}

/* No tree shows PL/pgSQL's declarations or the name of a type, so every word is taken for a name. */
static bool words_follow_path(const Source *source)
{
	core_yy_extra_type state;
	core_yyscan_t scanner;
	core_YYSTYPE value;
	YYLTYPE location;
	const char *word = NULL;
	bool result = false;

	if (source->text == NULL || source->has_own_path)
		return false;
	scanner = scanner_init(source->text, &state, &ScanKeywords, ScanKeywordTokens);
	state.escape_string_warning = false;
	for (int previous = 0, token = -1; token != 0 && !result; previous = token)
	{
		token = core_yylex(&value, &location, scanner);
		/* The tree does not show whether ORDER BY ... USING has named an operator either. */
		result = word != NULL &&
				 (has_namesakes(word, token == '(') ||
				  (strcmp(word, "using") == 0 && token != '(' && token != TOKEN_IDENTIFIER));
		word = previous != '.' && (token == TOKEN_IDENTIFIER || token > TOKEN_LAST_OPERATOR)
				   ? value.str
				   : NULL;
	}
	scanner_finish(scanner);
	return result;
}

/* A pattern for the literals of the type that every session reads alike. It is "" for all of them. */
static const char *fixed_form(Oid type)
{
	Oid element = get_element_type(type);
	Oid input;
	Oid parameter;

	if (OidIsValid(element))
		return fixed_form(element)[0] == '\0' ? "^(?!.*\\mnull\\M)" : "^{}$";
	if (type_is_range(type) && fixed_form(get_range_subtype(type))[0] == '\0')
		return "";
	if (type == DATEOID || type == TIMEOID || type == TIMESTAMPOID)
		return ISO_TIME ")?$";
	if (type == TIMETZOID || type == TIMESTAMPTZOID)
		return ISO_TIME " ?([-+][\\d:]+|Z|UTC))$";
	/* IntervalStyle decides whether a leading sign applies to the other fields. */
	if (type == INTERVALOID)
		return "^[^-]*$|^-[\\d:.]+[ a-z]*$";
	getTypeInputInfo(type, &input, &parameter);
	return func_volatile(input) == PROVOLATILE_IMMUTABLE || type_is_enum(type) ? "" : "^(empty)?$";
}

/* The source text from this location on. It is empty for a node that the parser has not just read. */
static const char *text_at(const Source *source, int location)
{
	return source->text != NULL && location >= 0 && location < strlen(source->text)
			   ? source->text + location
			   : "";
}

static bool literal_follows_session(const Const *constant, const Source *source)
{
	const char *start = text_at(source, constant->location);
	core_yy_extra_type state;
	core_yyscan_t scanner = scanner_init(start, &state, &ScanKeywords, ScanKeywordTokens);
	core_YYSTYPE token;
	YYLTYPE location;
	bool result;

	state.escape_string_warning = false;
	/* The scanner leaves a zero byte after the token in its buffer. */
	if (core_yylex(&token, &location, scanner) != TOKEN_STRING)
		result = false;
	else if (constant->consttype == REGCONFIGOID || constant->consttype == REGDICTIONARYOID)
		result = !source->has_own_path && strchr(token.str, '.') == NULL &&
				 has_namesakes(
					 strVal(linitial(textToQualifiedNameList(cstring_to_text(token.str)))), false);
	else
		result = (source->counts_backslashes && start[0] == '\'' && strchr(state.scanbuf, '\\')) ||
				 !index_literals_match(token.str, fixed_form(constant->consttype));
	scanner_finish(scanner);
	return result;
}

/* Under transform_null_equals, `x = NULL` becomes a NullTest. */
static bool equals_null(Node *node, const Source *source)
{
	ListCell *cell;

	if (IsA(node, NullTest))
		return text_at(source, ((NullTest *) node)->location)[0] == '=';
	if (IsA(node, OpExpr) && text_at(source, ((OpExpr *) node)->location)[0] == '=')
		foreach (cell, ((OpExpr *) node)->args)
			if (IsA(lfirst(cell), Const) && lfirst_node(Const, cell)->constisnull)
				return true;
	return false;
}

/* Functions that differ only in schema, owner and privileges give the same results. */
static bool are_twins(HeapTuple one, HeapTuple other)
{
	for (int column = Anum_pg_proc_prolang; column < Anum_pg_proc_proacl; column++)
	{
		bool nulls[2];
		Datum a = SysCacheGetAttr(PROCOID, one, column, &nulls[0]);
		Datum b = SysCacheGetAttr(PROCOID, other, column, &nulls[1]);
		bool is_fixed = column < Anum_pg_proc_proargtypes;

		if (nulls[0] != nulls[1] ||
			(!nulls[0] && (is_fixed ? a != b : !datum_image_eq(a, b, false, -1))))
			return false;
	}
	return ((Form_pg_proc) GETSTRUCT(one))->prokind != PROKIND_AGGREGATE;
}

/* The types of the arguments as they are written. Returns false if the call's form hides them. */
static bool written_types(Node *call, List *arguments, const Source *source, Oid *types)
{
	for (int i = 0; i < list_length(arguments); i++)
	{
		Node *argument = strip_implicit_coercions(list_nth(arguments, i));

		if (IsA(argument, NamedArgExpr))
			return false;
		types[i] = IsA(call, ScalarArrayOpExpr) && i == 1
					   ? get_base_element_type(exprType(argument))
					   : exprType(argument);
		if ((IsA(call, ScalarArrayOpExpr) && IsA(argument, ArrayExpr)) ||
			(IsA(argument, Const) &&
			 !index_literals_match(text_at(source, exprLocation(argument)), TYPED_LITERAL)))
			types[i] = UNKNOWNOID;
	}
	return arguments != NIL && !(IsA(call, FuncExpr) && ((FuncExpr *) call)->funcvariadic);
}

/* What a lookup sees of a function or an operator. */
typedef struct Candidate
{
	const char *name;
	Oid schema;
	int count; /* of arguments, or -1 if that varies */
	const Oid *types;
} Candidate;

static Candidate describe_candidate(HeapTuple row, bool is_operator)
{
	Form_pg_operator op = (Form_pg_operator) GETSTRUCT(row);
	Form_pg_proc proc = (Form_pg_proc) GETSTRUCT(row);

	if (is_operator)
		return (Candidate){NameStr(op->oprname), op->oprnamespace, OidIsValid(op->oprleft) ? 2 : 1,
						   OidIsValid(op->oprleft) ? &op->oprleft : &op->oprright};
	return (Candidate){NameStr(proc->proname), proc->pronamespace,
					   OidIsValid(proc->provariadic) || proc->pronargdefaults > 0 ? -1
																				  : proc->pronargs,
					   proc->proargtypes.values};
}

/*
 * Whether the call names no schema, and another schema has a function or an operator that accepts
 * its arguments. pg_catalog is on every path, so only the same signature can hide an exact match there.
 */
static bool has_rival(Node *call, int location, Oid oid, List *arguments, const Source *source)
{
	bool is_operator = !IsA(call, FuncExpr) && !IsA(call, Aggref);
	HeapTuple row = SearchSysCacheCopy1(is_operator ? OPEROID : PROCOID, ObjectIdGetDatum(oid));
	Candidate chosen = describe_candidate(row, is_operator);
	int count = list_length(arguments);
	Oid types[FUNC_MAX_ARGS];
	bool has_types = written_types(call, arguments, source, types);
	bool is_exact = has_types && chosen.schema == PG_CATALOG_NAMESPACE && chosen.count == count;
	CatCList *rows = SearchSysCacheList1(is_operator ? OPERNAMENSP : PROCNAMEARGSNSP,
										 CStringGetDatum(chosen.name));
	bool result = false;

	/* For an exact match, the parser gives a literal the type of the other operand. */
	for (int i = 0; is_exact && i < count; i++)
		is_exact =
			chosen.types[i] ==
			/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): oprright follows oprleft */
			(is_operator && count == 2 && types[i] == UNKNOWNOID ? chosen.types[1 - i] : types[i]);
	for (int i = 0; i < rows->n_members && !result; i++)
	{
		Candidate other = describe_candidate(&rows->members[i]->tuple, is_operator);

		if (other.schema == chosen.schema ||
			(!is_operator && are_twins(row, &rows->members[i]->tuple)))
			continue;
		result = !has_types || other.count < 0 ||
				 (other.count == count &&
				  (is_exact ? memcmp(other.types, chosen.types, count * sizeof(Oid)) == 0
							: can_coerce_type(count, types, other.types, COERCION_IMPLICIT)));
	}
	ReleaseSysCacheList(rows);
	return result && !index_literals_match(text_at(source, location),
										   is_operator ? QUALIFIED_OPERATOR : QUALIFIED_FUNCTION);
}

/* A tree without source text is stored, so its names were resolved when it was defined. */
static bool call_follows_path(Node *node, const Source *source)
{
	FuncExpr *call = (FuncExpr *) node;
	OpExpr *op = (OpExpr *) node;
	ScalarArrayOpExpr *any = (ScalarArrayOpExpr *) node;

	if (source->text == NULL || source->text[0] == '\0' || source->has_own_path)
		return false;
	if (IsA(node, FuncExpr) && call->funcformat == COERCE_EXPLICIT_CALL)
		return has_rival(node, call->location, call->funcid, call->args, source);
	if (IsA(node, OpExpr) || IsA(node, DistinctExpr) || IsA(node, NullIfExpr))
		return has_rival(node, op->location, op->opno, op->args, source);
	if (IsA(node, ScalarArrayOpExpr))
		return has_rival(node, any->location, any->opno, any->args, source);
	if (IsA(node, Aggref))
		return has_rival(node, exprLocation(node), ((Aggref *) node)->aggfnoid, NIL, source);
	return IsA(node, WindowFunc) || IsA(node, RowCompareExpr);
}

static bool follows_session(Node *node, void *context);

/* No hook sees the body of a function that is inlined, so it is parsed here under the same terms. */
static bool body_follows_session(Oid function, Node *call, List *arguments, const Source *caller)
{
	Source source = *caller;
	HeapTuple row;
	Form_pg_proc form;
	List *statements;
	Node *body;
	bool is_null;

	if (user_code_language(function) != SQLlanguageId || FmgrHookIsNeeded(function) ||
		list_member_oid(caller->callers, function))
		return false;
	row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	form = (Form_pg_proc) GETSTRUCT(row);
	if (form->prosecdef || form->proretset || !heap_attisnull(row, Anum_pg_proc_proconfig, NULL))
		return false;
	source.callers = lappend_oid(list_copy(caller->callers), function);
	source.text = TextDatumGetCString(SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosrc, &is_null));
	statements = pg_parse_query(source.text);
	call = (Node *) makeFuncExpr(function, exprType(call),
								 expand_function_arguments(arguments, false, exprType(call), row),
								 InvalidOid, exprInputCollation(call), COERCE_EXPLICIT_CALL);
	if (!heap_attisnull(row, Anum_pg_proc_prosqlbody, NULL))
		body = stringToNode(
			TextDatumGetCString(SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosqlbody, &is_null)));
	else if (list_length(statements) == 1)
		body = (Node *) parse_analyze_withcb(
			linitial(statements), source.text, (ParserSetupHook) sql_fn_parser_setup,
			prepare_sql_fn_parse_info(row, call, exprInputCollation(call)), NULL);
	else
		return false;
	return index_notes_find_mutable(body, NULL) || words_follow_path(&source) ||
		   follows_session(body, &source);
}

static bool follows_session(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, follows_session, context, 0);
	if (IsA(node, Const))
		return literal_follows_session((Const *) node, context);
	return equals_null(node, context) || call_follows_path(node, context) ||
		   (IsA(node, FuncExpr) && body_follows_session(((FuncExpr *) node)->funcid, node,
														((FuncExpr *) node)->args, context)) ||
		   (IsA(node, OpExpr) && body_follows_session(((OpExpr *) node)->opfuncid, node,
													  ((OpExpr *) node)->args, context)) ||
		   expression_tree_walker(node, follows_session, context);
}

bool index_literals_follow_session(Node *tree, const char *text, bool counts_backslashes,
								   bool has_own_path)
{
	Source source = {text, counts_backslashes, has_own_path};

	return words_follow_path(&source) || follows_session(tree, &source);
}
