/*
 * index_notes.c: stores and uses the notes of an index that calls user code (index_notes.h).
 */
#include "index_notes.h"

#include "index_aside.h"
#include "index_literals.h"
#include "hooks.h"
#include "util/setting_save.h"
#include "util/user_code.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_proc.h"
#include "commands/proclang.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_coerce.h"
#include "plpgsql.h"
#include "storage/bufpage.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/plancache.h"
#include "utils/rel.h"

#define NOTES_MAGIC 0x4e444e31 /* "NDN1": format 1 */

StaticAssertDecl(sizeof(IndexNotes) == 8056, "IndexNotes is stored");
StaticAssertDecl(sizeof(IndexNotes) <= BLCKSZ - MAXALIGN(SizeOfPageHeaderData),
				 "IndexNotes must fit in a page");

/* ---- storage ---- */

IndexNotes *index_notes_read(Relation index)
{
	IndexNotes *notes = palloc(sizeof(IndexNotes));

	index_aside_read_page(index, INDEX_PAGE_NOTES, notes, sizeof(IndexNotes));
	if (notes->magic != NOTES_MAGIC || notes->settings_size >= sizeof(notes->settings))
		memset(notes, 0, sizeof(IndexNotes));
	notes->settings[sizeof(notes->settings) - 1] = '\0';
	return notes;
}

bool index_notes_exist(Relation index)
{
	uint32 magic;

	index_aside_read_page(index, INDEX_PAGE_NOTES, &magic, sizeof(magic));
	return magic == NOTES_MAGIC;
}

void index_notes_write(Relation index, IndexNotes *notes)
{
	notes->magic = NOTES_MAGIC;
	index_aside_write_page(index, INDEX_PAGE_NOTES, notes, sizeof(IndexNotes));
}

static void add_settings(IndexNotes *notes, const List *settings)
{
	for (int i = 0; i + 1 < list_length(settings); i += 2)
	{
		const char *name = list_nth(settings, i);
		const char *value = list_nth(settings, i + 1);
		Size name_size = strlen(name) + 1;
		Size value_size = strlen(value) + 1;

		if (notes->settings_size + name_size + value_size >= sizeof(notes->settings))
			continue;
		memcpy(notes->settings + notes->settings_size, name, name_size);
		memcpy(notes->settings + notes->settings_size + name_size, value, value_size);
		notes->settings_size += name_size + value_size;
	}
}

/* If the empty pair does not fit, no custom setting does. */
IndexNotes *index_notes_make(const List *standard, const List *custom)
{
	IndexNotes *notes = palloc0(sizeof(IndexNotes));

	add_settings(notes, standard);
	add_settings(notes, list_make2("", ""));
	add_settings(notes, custom);
	return notes;
}

/* ---- from one file to the next ---- */

typedef struct KeptNotes
{
	Oid index;
	IndexNotes *notes;
} KeptNotes;

static List *kept; /* in TopTransactionContext */
static LocalTransactionId kept_lxid = InvalidLocalTransactionId;

IndexNotes *index_notes_take_kept(Relation index)
{
	ListCell *cell;

	if (kept_lxid != pg_lxid(MyProc))
		kept = NIL;
	kept_lxid = pg_lxid(MyProc);
	foreach (cell, kept)
	{
		const KeptNotes *entry = lfirst(cell);

		if (entry->index != RelationGetRelid(index))
			continue;
		kept = list_delete_cell(kept, cell);
		return entry->notes;
	}
	return NULL;
}

static IndexNotes *keep_notes(Relation index)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	KeptNotes *entry = palloc(sizeof(KeptNotes));

	(void) index_notes_take_kept(index);
	*entry = (KeptNotes){RelationGetRelid(index), index_notes_read(index)};
	entry->notes->has_digest = false;
	kept = lappend(kept, entry);
	MemoryContextSwitchTo(caller);
	return entry->notes;
}

void index_notes_keep(Relation index)
{
	(void) keep_notes(index);
}

/* Empty notes are kept too, or a role that may only truncate the table would choose the settings. */
void index_notes_keep_settings(Relation table)
{
	ListCell *cell;

	if (!table->rd_rel->relhasindex)
		return;
	foreach (cell, RelationGetIndexList(table))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		if (!heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, NULL) ||
			!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, NULL))
			keep_notes(index)->key_state = KEYS_TRUSTED;
		index_close(index, AccessShareLock);
	}
}

/* ---- the settings ---- */

/* A path that does not name pg_catalog searches it first, and must still do so in front of another. */
static const char *join_paths(const char *recorded, const char *current)
{
	bool demotes_catalog = strstr(current, "pg_catalog") && !strstr(recorded, "pg_catalog");

	if (recorded[0] == '\0' || current[0] == '\0')
		return psprintf("%s%s", recorded, current);
	return psprintf("%s%s, %s", demotes_catalog ? "pg_catalog, " : "", recorded, current);
}

void index_notes_use_settings(const IndexNotes *notes, Oid owner)
{
	const char *end = notes->settings + notes->settings_size;
	GucContext context = PGC_SUSET;

	for (const char *at = notes->settings; at < end;)
	{
		const char *name = at;
		const char *value = Min(name + strlen(name) + 1, end);
		const char *current = GetConfigOption(name, true, false);

		at = value + strlen(value) + 1;
		if (name[0] == '\0')
			context = PGC_USERSET;
		if (name[0] == '\0' || (current != NULL && strcmp(current, value) == 0))
			continue;
		if (strcmp(name, "search_path") == 0)
			value = join_paths(value, namespace_search_path);
		(void) set_config_option_ext(name, value, context, PGC_S_SESSION, owner, GUC_ACTION_SAVE,
									 true, DEBUG1, false);
	}
}

Rights index_notes_become_owner(Relation table, Relation index)
{
	Rights caller =
		rights_of_role(table->rd_rel->relowner, GetConfigOptionResetString("search_path"));

	index_notes_use_settings(index_notes_read(index), table->rd_rel->relowner);
	return caller;
}

/* ---- watching the functions ---- */

static bool is_watching;
static bool saw_mutable;
static bool stops_at_objection;
static bool counts_backslashes;
static const char *watched_path;			/* another pointer means that a function has set it */
static const ErrorContextCallback *watcher; /* the contexts above it belong to watched functions */
static PLpgSQL_plugin plugin;

static Node *stored_expression(Relation index, AttrNumber column)
{
	bool isnull;
	Datum tree = SysCacheGetAttr(INDEXRELID, index->rd_indextuple, column, &isnull);

	return isnull ? NULL : stringToNode(TextDatumGetCString(tree));
}

List *index_notes_expressions(Relation index)
{
	return list_make2(stored_expression(index, Anum_pg_index_indexprs),
					  stored_expression(index, Anum_pg_index_indpred));
}

static void object_if(bool may_depend)
{
	saw_mutable |= may_depend;
	if (may_depend && stops_at_objection)
		ereport(ERROR, (errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
						errmsg_internal("a function of the index may not be immutable")));
}

void index_notes_stop_at_objection(void)
{
	stops_at_objection = true;
}

void index_notes_watch(void)
{
	is_watching = true;
	saw_mutable = false;
	watched_path = namespace_search_path;
	watcher = error_context_stack;
}

void index_notes_watch_anew(Relation index, bool with_backslashes)
{
	ResetPlanCache();
	index_notes_watch();
	counts_backslashes = with_backslashes;
	object_if(index_notes_keys_follow_setting(index) ||
			  index_literals_follow_session((Node *) index_notes_expressions(index), NULL,
											counts_backslashes, false));
}

bool index_notes_end_watch(void)
{
	bool result = is_watching && saw_mutable;

	is_watching = stops_at_objection = false;
	/* Another index may call the same function, and its watch must see that plan too. */
	if (result)
		ResetPlanCache();
	return result;
}

/* A built-in function that takes a value of any type, or formats one, is STABLE because of that value. */
static bool converts_arguments(Oid function)
{
	Oid *types;
	int count;

	/* A folded operator may not name its function yet. The functions pg_* examine the server. */
	if (!OidIsValid(function) || function >= FirstUnpinnedObjectId ||
		func_volatile(function) != PROVOLATILE_STABLE ||
		strncmp(get_func_name(function), "pg_", 3) == 0)
		return false;
	(void) get_func_signature(function, &types, &count);
	for (int i = 0; i < count; i++)
		if (types[i] == ANYOID || IsPolymorphicType(types[i]))
			return true;
	return function == F_CONVERT_TO || function == F_EXTRACT_TEXT_TIMESTAMPTZ ||
		   function == F_TIMESTAMPTZ_DATE || strcmp(get_func_name(function), "to_char") == 0;
}

/*
 * unaccent() is STABLE only because a dictionary can change. Such a change marks the index as outdated
 * (ddl/index_outdated.h), and a build of an outdated index is reported too. follows_setting() judges
 * the calls of functions that convert their arguments.
 */
static bool is_mutable(Oid function, void *context)
{
	HeapTuple row;
	Datum library;
	bool is_null;

	if (func_volatile(function) == PROVOLATILE_IMMUTABLE || converts_arguments(function))
		return false;
	row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	library = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_probin, &is_null);
	return is_null || strcmp(TextDatumGetCString(library), "$libdir/unaccent") != 0;
}

/* Some output functions count as immutable, although they follow extra_float_digits or bytea_output. */
static bool has_fixed_output(Oid type)
{
	Oid output;
	bool is_varlena;

	type = getBaseType(type);
	if (OidIsValid(get_element_type(type)))
		return TypeCategory(type) == TYPCATEGORY_ARRAY && has_fixed_output(get_element_type(type));
	getTypeOutputInfo(type, &output, &is_varlena);
	return func_volatile(output) == PROVOLATILE_IMMUTABLE && type != FLOAT4OID &&
		   type != FLOAT8OID && type != BYTEAOID && TypeCategory(type) != TYPCATEGORY_GEOMETRIC;
}

static bool may_match(Node *argument, const char *pattern)
{
	return !IsA(argument, Const) || ((Const *) argument)->constisnull ||
		   index_literals_match(TextDatumGetCString(((Const *) argument)->constvalue), pattern);
}

/* The locale decides the names after TM, and a number's separators, sign and currency. */
static bool to_char_follows_setting(List *arguments)
{
	Oid type = getBaseType(exprType(strip_implicit_coercions(linitial(arguments))));

	if (type == TIMESTAMPOID || type == INTERVALOID)
		return may_match(lsecond(arguments), "TM");
	/* A date becomes midnight in the session's time zone, where that hour may not exist. */
	if (type == DATEOID)
		return may_match(lsecond(arguments), "TM|TZ|OF|HH|MI|SS");
	return TypeCategory(type) != TYPCATEGORY_NUMERIC || may_match(lsecond(arguments), "[DGLS]");
}

static bool call_follows_setting(Oid function, List *arguments)
{
	ListCell *cell;

	if (!converts_arguments(function))
		return function == F_QUOTE_IDENT;
	if (strcmp(get_func_name(function), "to_char") == 0)
		return to_char_follows_setting(arguments);
	if (function == F_EXTRACT_TEXT_TIMESTAMPTZ)
		return may_match(linitial(arguments), "^(?!epoch$)");
	foreach (cell, arguments)
		if (!has_fixed_output(exprType(lfirst(cell))))
			return true;
	/* %I quotes an identifier. */
	return function == F_FORMAT_TEXT_ANY && may_match(linitial(arguments), "%[-0-9$*]*I");
}

/* XML follows xmlbinary, and quoted identifiers follow quote_all_identifiers. */
static bool follows_setting(Node *node)
{
	if (IsA(node, FuncExpr))
		return call_follows_setting(((FuncExpr *) node)->funcid, ((FuncExpr *) node)->args);
	if (IsA(node, OpExpr))
		return call_follows_setting(((OpExpr *) node)->opfuncid, ((OpExpr *) node)->args);
	if (IsA(node, CoerceViaIO))
		return !has_fixed_output(exprType((Node *) ((CoerceViaIO *) node)->arg));
	return IsA(node, XmlExpr) || IsA(node, SQLValueFunction);
}

bool index_notes_find_mutable(Node *node, void *context)
{
	FuncExpr *call = (FuncExpr *) node;

	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, index_notes_find_mutable, NULL, 0);
	if (follows_setting(node) || check_functions_in_node(node, is_mutable, NULL))
		return true;
	/* to_char_follows_setting() has judged the cast of a date. */
	if (IsA(node, FuncExpr) && call->funcid == F_TO_CHAR_TIMESTAMPTZ_TEXT)
		return index_notes_find_mutable(strip_implicit_coercions(linitial(call->args)), NULL);
	/* The planner has not added the default arguments yet. */
	if (IsA(node, FuncExpr) && call->funcid >= FirstUnpinnedObjectId)
		node = (Node *) expand_function_arguments(
			call->args, false, call->funcresulttype,
			SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(call->funcid)));
	return expression_tree_walker(node, index_notes_find_mutable, NULL);
}

/* The relcache's trees are folded already, which would hide calls from a watch. */
bool index_notes_keys_follow_setting(Relation index)
{
	return index_notes_find_mutable(
		eval_const_expressions(NULL, (Node *) index_notes_expressions(index)), NULL);
}

/* PL/pgSQL converts a value without a plan: by an assignment cast, or else through text. */
static bool converts_alike(Oid source, Oid target)
{
	Oid function;
	Oid parameter;
	CoercionPathType path = find_coercion_pathway(target, source, COERCION_ASSIGNMENT, &function);

	if (path == COERCION_PATH_RELABELTYPE || path == COERCION_PATH_FUNC)
		return !OidIsValid(function) || func_volatile(function) == PROVOLATILE_IMMUTABLE;
	getTypeInputInfo(getBaseType(target), &function, &parameter);
	return has_fixed_output(source) && func_volatile(function) == PROVOLATILE_IMMUTABLE;
}

static bool stores_alike(const PLpgSQL_execstate *state, Oid source, const PLpgSQL_datum *target)
{
	const PLpgSQL_row *row = (const PLpgSQL_row *) target;

	if (target->dtype == PLPGSQL_DTYPE_VAR)
		return converts_alike(source, ((const PLpgSQL_var *) target)->datatype->typoid);
	if (target->dtype == PLPGSQL_DTYPE_REC)
		return ((const PLpgSQL_rec *) target)->rectypeid == RECORDOID;
	for (int i = 0; target->dtype == PLPGSQL_DTYPE_ROW && i < row->nfields; i++)
		if (!stores_alike(state, source, state->datums[row->varnos[i]]))
			return false;
	return target->dtype == PLPGSQL_DTYPE_ROW;
}

/* Whether the running statement or declaration treats a value of this type alike in all sessions. */
static bool uses_alike(const PLpgSQL_execstate *state, Oid type)
{
	const PLpgSQL_stmt *statement = state->err_stmt;
	const void *target = state->err_var;

	if (target != NULL || statement == NULL)
		return target == NULL || stores_alike(state, type, target);
	if (statement->cmd_type == PLPGSQL_STMT_ASSIGN)
		target = state->datums[((const PLpgSQL_stmt_assign *) statement)->varno];
	else if (statement->cmd_type == PLPGSQL_STMT_FOREACH_A)
		target = state->datums[((const PLpgSQL_stmt_foreach_a *) statement)->varno];
	else if (statement->cmd_type == PLPGSQL_STMT_FORS)
		target = ((const PLpgSQL_stmt_fors *) statement)->var;
	else if (statement->cmd_type == PLPGSQL_STMT_EXECSQL)
		target = ((const PLpgSQL_stmt_execsql *) statement)->target;
	else if (statement->cmd_type != PLPGSQL_STMT_RETURN &&
			 statement->cmd_type != PLPGSQL_STMT_RAISE)
		return converts_alike(type, INT4OID); /* a condition or the bound of a loop */
	return target == NULL || stores_alike(state, type, target);
}

/* Any other statement is unknown. Which errors a handler catches can depend on the session too. */
static void begin_statement(PLpgSQL_execstate *state, PLpgSQL_stmt *statement)
{
	PLpgSQL_stmt_type type = statement->cmd_type;

	if (unlikely(is_watching))
		object_if(type == PLPGSQL_STMT_BLOCK
					  ? ((PLpgSQL_stmt_block *) statement)->exceptions != NULL
					  : type > PLPGSQL_STMT_FORS && type != PLPGSQL_STMT_FOREACH_A &&
							type != PLPGSQL_STMT_EXIT && type != PLPGSQL_STMT_RETURN &&
							type != PLPGSQL_STMT_RAISE && type != PLPGSQL_STMT_EXECSQL);
}

/* RETURN of a variable has no plan. A row is returned only if its columns have the right types. */
static void end_function(PLpgSQL_execstate *state, PLpgSQL_function *function)
{
	if (unlikely(is_watching) && !state->retisnull && !state->retistuple)
		object_if(!converts_alike(state->rettype, state->fn_rettype));
}

/* PL/pgSQL has one place for a plugin. A debugger keeps it, and then the language is not watched. */
static bool watch_plpgsql(void)
{
	PLpgSQL_plugin **place = (PLpgSQL_plugin **) find_rendezvous_variable("PLpgSQL_plugin");

	plugin.stmt_beg = begin_statement;
	plugin.func_end = end_function;
	if (*place == NULL)
		*place = &plugin;
	return *place == &plugin;
}

/* Other languages can read the clock or a file without PostgreSQL's help. */
static bool is_opaque(Oid function)
{
	Oid language = user_code_language(function);

	if (!OidIsValid(language))
		return function_is_parallel_unsafe(function);
	return language != SQLlanguageId &&
		   (language != get_language_oid("plpgsql", true) || !watch_plpgsql());
}

static bool query_follows_session(Query *query, const char *source)
{
	const ErrorContextCallback *context = error_context_stack;
	bool has_own_path =
		namespace_search_path != watched_path && !strstr(namespace_search_path, "$user");
	ListCell *cell;

	while (context != NULL && context != watcher && context->callback != plugin.error_callback)
		context = context->previous;
	if (context != NULL && context != watcher)
	{
		const PLpgSQL_execstate *state = context->arg;
		HeapTuple row = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(state->func->fn_oid));
		bool is_null;
		Datum body;

		if (row == NULL)
			return true;
		/* PL/pgSQL keeps its types and plans for other callers, so a caller's path is not enough. */
		has_own_path &= !heap_attisnull(row, Anum_pg_proc_proconfig, NULL);
		body = SysCacheGetAttr(PROCOID, row, Anum_pg_proc_prosrc, &is_null);
		if (index_literals_follow_session(NULL, TextDatumGetCString(body), false, has_own_path))
			return true;
		foreach (cell, query->targetList)
			if (!uses_alike(state, exprType((Node *) lfirst_node(TargetEntry, cell)->expr)))
				return true;
	}
	else /* from PostgreSQL 17 on, a build sets this path itself */
		has_own_path &= strcmp(namespace_search_path, "pg_catalog, pg_temp") != 0;
	return index_notes_find_mutable((Node *) query, NULL) ||
		   index_literals_follow_session((Node *) query, source, counts_backslashes, has_own_path);
}

/* SQL and PL/pgSQL plan each of their expressions. A function with mutable parts is not inlined. */
PlannedStmt *index_notes_plan(Query *query, PlannerCall *call)
{
	PlannedStmt *plan;

	if (unlikely(is_watching) && !saw_mutable)
		object_if(query_follows_session(query, call->source));
	plan = planner_next(query, call);
	if (unlikely(is_watching))
		object_if(plan->relationOids != NIL);
	return plan;
}

void index_notes_object_access(ObjectAccessType access, Oid class_id, Oid object, int sub_id,
							   void *arg)
{
	if (likely(!is_watching) || access != OAT_FUNCTION_EXECUTE)
		return;
	object_if(is_mutable(object, NULL) || is_opaque(object));
}

/* ---- the state of the keys ---- */

KeyState index_notes_key_state(Relation index)
{
	IndexNotes *notes = index_notes_read(index);
	KeyState state = notes->key_state;

	pfree(notes);
	return state;
}

void index_notes_set_key_state(Relation index, KeyState state)
{
	IndexNotes *notes = index_notes_read(index);

	notes->key_state = state;
	index_notes_write(index, notes);
	pfree(notes);
}

/* REINDEX CONCURRENTLY builds an index under a temporary name. */
static const char *lasting_name(Relation index)
{
	char *name = pstrdup(RelationGetRelationName(index));
	char *suffix = index->rd_index->indisvalid ? NULL : strstr(name, "_ccnew");

	if (suffix != NULL)
		*suffix = '\0';
	return quote_qualified_identifier(get_namespace_name(RelationGetNamespace(index)), name);
}

void index_notes_report(Relation index)
{
	const char *name = lasting_name(index);
	int level;

	if (index_notes_key_state(index) == KEYS_UNVERIFIED)
		return;
	index_notes_set_key_state(index, KEYS_UNVERIFIED);
	/* The warning is for the administrator, and the client may be any writer of the table. */
	level = NewGUCNestLevel();
	setting_save("client_min_messages", "error");
	ereport(
		WARNING,
		(errmsg("nodedb: index %s may have other keys on this node than on the other nodes", name),
		 errdetail("A function of the index has changed, or is declared IMMUTABLE but may use "
				   "something that is not. The nodes may have called it at different times."),
		 errhint("Run REINDEX INDEX %s on this node, which then rebuilds the index on all nodes.",
				 name)));
	AtEOXact_GUC(true, level);
}
