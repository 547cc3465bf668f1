/*
 * index_literals.c: finds literals that depend on the session (index_literals.h).
 *
 * Invariant: if a type's input function is not immutable, its literals count as dependent, except
 * for the forms that fixed_form() lists.
 */
#include "index_literals.h"

#include "util/user_code.h"

#include "catalog/pg_collation.h"
#include "executor/functions.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/analyze.h"
#include "parser/scanner.h"
#include "regex/regex.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/lsyscache.h"

#define TOKEN_STRING 261 /* SCONST, whose number parser/scanner.h guarantees */
#define ISO_TIME "^(epoch|allballs|-?infinity)$|^(\\d{4}-\\d\\d-\\d\\d[ T]?)?(\\d+:[\\d:.]+"

typedef struct Source
{
	const char *text;
	bool counts_backslashes;
	List *callers; /* the functions whose bodies are being searched */
} Source;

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
	return func_volatile(input) == PROVOLATILE_IMMUTABLE || type_is_enum(type) ||
				   type == REGCONFIGOID || type == REGDICTIONARYOID
			   ? ""
			   : "^(empty)?$";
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
	bool result = false;

	state.escape_string_warning = false;
	/* The scanner leaves a zero byte after the token in its buffer. */
	if (core_yylex(&token, &location, scanner) == TOKEN_STRING)
		result = (source->counts_backslashes && start[0] == '\'' && strchr(state.scanbuf, '\\')) ||
				 !RE_compile_and_execute(cstring_to_text(fixed_form(constant->consttype)),
										 token.str, (int) strlen(token.str),
										 REG_ADVANCED | REG_ICASE, C_COLLATION_OID, 0, NULL);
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

static char *body_of(HeapTuple function)
{
	bool is_null;

	return TextDatumGetCString(SysCacheGetAttr(PROCOID, function, Anum_pg_proc_prosrc, &is_null));
}

/* Whether the call names no schema, and another search path would find a different function. */
static bool is_ambiguous(const FuncExpr *call, const Source *source)
{
	const char *text = text_at(source, call->location);
	HeapTuple row;
	Form_pg_proc form;
	CatCList *namesakes;
	bool result = false;

	if (call->funcformat != COERCE_EXPLICIT_CALL || text[strcspn(text, ".(")] != '(')
		return false;
	row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(call->funcid));
	form = (Form_pg_proc) GETSTRUCT(row);
	namesakes = SearchSysCacheList2(PROCNAMEARGSNSP, NameGetDatum(&form->proname),
									PointerGetDatum(&form->proargtypes));
	for (int i = 0; i < namesakes->n_members; i++)
		result |= strcmp(body_of(&namesakes->members[i]->tuple), body_of(row)) != 0;
	ReleaseSysCacheList(namesakes);
	return result;
}

static bool follows_session(Node *node, void *context);

/* No hook sees the body of a function that is inlined, so it is parsed here under the same terms. */
static bool body_follows_session(Oid function, Node *call, List *arguments, const Source *caller)
{
	Source source = *caller;
	HeapTuple row;
	Form_pg_proc form;
	List *statements;
	bool is_null;

	if (user_code_language(function) != SQLlanguageId || FmgrHookIsNeeded(function) ||
		list_member_oid(caller->callers, function))
		return false;
	row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	form = (Form_pg_proc) GETSTRUCT(row);
	if (form->prosecdef || form->proretset || !heap_attisnull(row, Anum_pg_proc_proconfig, NULL))
		return false;
	source.callers = lappend_oid(list_copy(caller->callers), function);
	if (!heap_attisnull(row, Anum_pg_proc_prosqlbody, NULL))
	{
		Datum body = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosqlbody, &is_null);

		source.text = NULL;
		return follows_session(stringToNode(TextDatumGetCString(body)), &source);
	}
	source.text = body_of(row);
	statements = pg_parse_query(source.text);
	call = (Node *) makeFuncExpr(function, exprType(call),
								 expand_function_arguments(arguments, false, exprType(call), row),
								 InvalidOid, exprInputCollation(call), COERCE_EXPLICIT_CALL);
	return list_length(statements) == 1 &&
		   follows_session(
			   (Node *) parse_analyze_withcb(
				   linitial(statements), source.text, (ParserSetupHook) sql_fn_parser_setup,
				   prepare_sql_fn_parse_info(row, call, exprInputCollation(call)), NULL),
			   &source);
}

static bool follows_session(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, follows_session, context, 0);
	if (IsA(node, Const))
		return literal_follows_session((Const *) node, context);
	return equals_null(node, context) ||
		   (IsA(node, FuncExpr) && is_ambiguous((FuncExpr *) node, context)) ||
		   (IsA(node, FuncExpr) && body_follows_session(((FuncExpr *) node)->funcid, node,
														((FuncExpr *) node)->args, context)) ||
		   (IsA(node, OpExpr) && body_follows_session(((OpExpr *) node)->opfuncid, node,
													  ((OpExpr *) node)->args, context)) ||
		   expression_tree_walker(node, follows_session, context);
}

bool index_literals_follow_session(Node *tree, const char *text, bool counts_backslashes)
{
	return follows_session(tree, &(Source){text, counts_backslashes});
}
