/*
 * index_notes.c: stores and uses the notes of an index that calls user code (index_notes.h).
 */
#include "index_notes.h"

#include "index_aside.h"
#include "index_literals.h"
#include "util/setting_save.h"
#include "util/user_code.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_proc.h"
#include "commands/proclang.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "optimizer/planner.h"
#include "parser/parse_coerce.h"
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
			value = value[0] == '\0'				   ? namespace_search_path
					: namespace_search_path[0] == '\0' ? value
													   : psprintf("%s, %s", value, current);
		(void) set_config_option_ext(name, value, context, PGC_S_SESSION, owner, GUC_ACTION_SAVE,
									 true, DEBUG1, false);
	}
}

/* ---- watching the functions ---- */

static bool is_watching;
static bool saw_mutable;
static bool saw_conversion;
static bool is_probing; /* stays set after an error */
static bool counts_backslashes;
static planner_hook_type previous_planner;
static object_access_hook_type previous_object_access;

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

void index_notes_watch(void)
{
	is_watching = true;
	saw_mutable = saw_conversion = is_probing = false;
}

void index_notes_watch_anew(Relation index, bool with_backslashes)
{
	ResetPlanCache();
	index_notes_watch();
	counts_backslashes = with_backslashes;
	if (index_notes_keys_follow_setting(index) ||
		index_literals_follow_session((Node *) index_notes_expressions(index), NULL,
									  counts_backslashes))
		saw_mutable = true;
}

bool index_notes_end_watch(void)
{
	bool result = is_watching && (saw_mutable || is_probing);

	is_watching = false;
	/* Another index may call the same function, and its watch must see that plan too. */
	if (result)
		ResetPlanCache();
	return result;
}

/* A parallel build could not catch an error of the probe, so there the watch is stricter instead. */
bool index_notes_saw_conversion(void)
{
	return is_watching && saw_conversion && !saw_mutable && !IsInParallelMode();
}

/* The time zones are more than a day apart, so that any instant has two dates. */
void index_notes_probe(uint64 (*hash_keys)(void *arg), void *arg)
{
	static const char *const settings[][3] = {{"DateStyle", "ISO, MDY", "German, DMY"},
											  {"IntervalStyle", "postgres", "sql_standard"},
											  {"TimeZone", "-12", "14.25"},
											  {"extra_float_digits", "1", "-15"},
											  {"bytea_output", "hex", "escape"},
											  {"quote_all_identifiers", "off", "on"},
											  {"array_nulls", "on", "off"}};
	uint64 hashes[2];

	is_probing = true;
	for (int side = 0; side < 2; side++)
	{
		int level = NewGUCNestLevel();

		for (int i = 0; i < lengthof(settings); i++)
			setting_save(settings[i][0], settings[i][side + 1]);
		hashes[side] = hash_keys(arg);
		AtEOXact_GUC(true, level);
	}
	saw_mutable |= hashes[0] != hashes[1];
	is_probing = false;
}

static bool is_date(Oid type)
{
	return type == DATEOID || type == TIMESTAMPOID || type == TIMESTAMPTZOID;
}

/* A built-in function that takes a date or a value of any type is STABLE because it converts it. */
static bool converts_arguments(Oid function)
{
	Oid *types;
	int count;

	/* age() of one date reads the clock. A folded operator may not name its function yet. */
	if (!OidIsValid(function) || function >= FirstUnpinnedObjectId || function == F_AGE_TIMESTAMP ||
		function == F_AGE_TIMESTAMPTZ || func_volatile(function) != PROVOLATILE_STABLE)
		return false;
	(void) get_func_signature(function, &types, &count);
	for (int i = 0; i < count; i++)
		if (is_date(types[i]) || types[i] == ANYOID || IsPolymorphicType(types[i]))
			return true;
	return function == F_CONVERT_TO || strcmp(get_func_name(function), "to_char") == 0;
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

/* PostgreSQL counts these as immutable, although they follow extra_float_digits or bytea_output. */
static bool output_follows_setting(Oid type)
{
	type = getBaseType(type);
	return type == FLOAT4OID || type == FLOAT8OID || type == BYTEAOID ||
		   TypeCategory(type) == TYPCATEGORY_GEOMETRIC;
}

/* The probe cannot vary the catalogs, which the text of an enum needs, or choose another locale. */
static bool prints_beyond_probe(Node *value)
{
	Oid type = getBaseType(exprType(value));
	Oid output;
	bool is_varlena;

	type = OidIsValid(get_element_type(type)) ? get_element_type(type) : type;
	getTypeOutputInfo(type, &output, &is_varlena);
	if (IsInParallelMode())
		return func_volatile(output) != PROVOLATILE_IMMUTABLE || output_follows_setting(type);
	return func_volatile(output) != PROVOLATILE_IMMUTABLE && !is_date(type) && type != INTERVALOID;
}

static bool call_follows_setting(Oid function, List *arguments)
{
	bool is_format = function == F_FORMAT_TEXT_ANY && IsInParallelMode();
	const Const *constant;
	const char *pattern;
	ListCell *cell;

	if (!converts_arguments(function))
		return function == F_QUOTE_IDENT;
	foreach (cell, arguments)
		if (prints_beyond_probe(lfirst(cell)))
			return true;
	if (!is_format && strcmp(get_func_name(function), "to_char") != 0)
		return false;
	constant = list_nth(arguments, is_format ? 0 : 1);
	if (!IsA(constant, Const) || constant->constisnull)
		return true;
	pattern = TextDatumGetCString(constant->constvalue);
	if (is_format)
		return strchr(pattern, 'I') != NULL; /* %I quotes an identifier */
	/* The locale decides the names after TM, and a number's separators, sign and currency. */
	return strstr(pattern, "TM") || strstr(pattern, "tm") ||
		   (TypeCategory(exprType(linitial(arguments))) == TYPCATEGORY_NUMERIC &&
			strpbrk(pattern, "DGLSdgls"));
}

/* XML follows xmlbinary, and quoted identifiers follow quote_all_identifiers. */
static bool follows_setting(Node *node)
{
	if (IsA(node, FuncExpr))
		return call_follows_setting(((FuncExpr *) node)->funcid, ((FuncExpr *) node)->args);
	if (IsA(node, OpExpr))
		return call_follows_setting(((OpExpr *) node)->opfuncid, ((OpExpr *) node)->args);
	if (IsA(node, CoerceViaIO))
		return output_follows_setting(exprType((Node *) ((CoerceViaIO *) node)->arg)) ||
			   prints_beyond_probe((Node *) ((CoerceViaIO *) node)->arg);
	return IsA(node, XmlExpr);
}

static bool has_part_that_follows_setting(Node *node, void *context)
{
	return node != NULL && (follows_setting(node) ||
							expression_tree_walker(node, has_part_that_follows_setting, NULL));
}

/* The relcache's trees are folded already, which would hide calls from a watch. */
bool index_notes_keys_follow_setting(Relation index)
{
	return has_part_that_follows_setting(
		eval_const_expressions(NULL, (Node *) index_notes_expressions(index)), NULL);
}

static bool has_mutable_part(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, has_mutable_part, NULL, 0);
	return IsA(node, SQLValueFunction) || follows_setting(node) ||
		   check_functions_in_node(node, is_mutable, NULL) ||
		   expression_tree_walker(node, has_mutable_part, NULL);
}

/* Other languages can read the clock or a file without PostgreSQL's help. PL/pgSQL needs the probe. */
static bool is_opaque(Oid function)
{
	Oid language = user_code_language(function);

	return OidIsValid(language) && language != SQLlanguageId &&
		   (language != get_language_oid("plpgsql", true) || IsInParallelMode());
}

/* SQL and PL/pgSQL plan each of their expressions. A function with mutable parts is not inlined. */
static PlannedStmt *plan_query(Query *query, const char *text, int options, ParamListInfo params)
{
	PlannedStmt *plan;

	if (unlikely(is_watching))
		saw_mutable |= has_mutable_part((Node *) query, NULL) ||
					   index_literals_follow_session((Node *) query, text, counts_backslashes);
	plan = (previous_planner != NULL ? previous_planner : standard_planner)(query, text, options,
																			params);
	if (unlikely(is_watching))
		saw_mutable |= plan->relationOids != NIL;
	return plan;
}

/* No hook sees a cast through text, which PL/pgSQL may add by itself, so any user code may convert. */
static void object_access(ObjectAccessType access, Oid class_id, Oid object, int sub_id, void *arg)
{
	if (previous_object_access != NULL)
		previous_object_access(access, class_id, object, sub_id, arg);
	if (likely(!is_watching) || access != OAT_FUNCTION_EXECUTE)
		return;
	saw_mutable |= is_mutable(object, NULL) || is_opaque(object);
	saw_conversion |= function_is_user_code(object);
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

void index_notes_init(void)
{
	previous_planner = planner_hook;
	planner_hook = plan_query;
	previous_object_access = object_access_hook;
	object_access_hook = object_access;
}
