/*
 * dump.c: makes pg_dump write a sharded table as a plain table with a label, and restores that label.
 *
 * pg_restore -t selects entries by name without asking a server, so the rows must be in an entry
 * with the table's name. The label reads: sharded by KEY, MODULUS, SHARD, GROUP, SHARD, GROUP...
 *
 * Invariants:
 * 1. The merged tables are chosen once, under the dump's snapshot, when pg_dump lists the tables.
 * 2. A table is dumped as partitions only if a shard differs from it, or is selected by name.
 * 3. A pattern selects or excludes a table with all its shards, unless it spells out a shard's name.
 * 4. A dump fails if a table that it selects has other shards than in its snapshot.
 */
#include "catalog_view.h"

#include "as_table.h"
#include "ddl/ddl.h"
#include "layout.h"
#include "placement.h"
#include "session/read.h"
#include "shard_tree.h"
#include "state/replica/resharded.h"
#include "util/hash_table.h"
#include "util/relation_name.h"
#include "util/rights.h"
#include "util/subtransaction.h"

#include "access/sysattr.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parsetree.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/varlena.h"

#define LABEL_PREFIX "sharded by "

/* This lasts until the transaction ends. */
static struct
{
	MemoryContextCallback end;
	ArrayBuildState *patterns; /* those that may spell out a shard's name */
	HTAB *relations;		   /* ViewedRelation, or NULL until the tables are chosen */
} dump;

static void end_dump(void *unused)
{
	memset(&dump, 0, sizeof(dump));
}

static void begin_dump(void)
{
	if (dump.patterns != NULL)
		return;
	dump.patterns = initArrayResult(TEXTOID, TopTransactionContext, false);
	dump.end.func = end_dump;
	MemoryContextRegisterResetCallback(TopTransactionContext, &dump.end);
}

/* The user may have chosen another application_name. */
bool shard_dump_is_running(void)
{
	return strncmp(application_name, "pg_dump", strlen("pg_dump")) == 0 ||
		   (!synchronize_seqscans && XactReadOnly && IsolationUsesXactSnapshot());
}

const ViewedRelation *shard_dump_find(Oid relid)
{
	return dump.relations != NULL ? hash_search(dump.relations, &relid, HASH_FIND, NULL) : NULL;
}

/* ---- patterns ---- */

PG_FUNCTION_INFO_V1(nodedb_shard_parent_name);

/* Shards mostly follow each other, so remembering one table avoids quadratic time. */
Datum nodedb_shard_parent_name(PG_FUNCTION_ARGS)
{
	Oid parent = shard_tree_parent(PG_GETARG_OID(0));
	Oid *sharded = fcinfo->flinfo->fn_extra;
	const char *name = get_rel_name(parent);

	if (sharded == NULL)
		sharded = fcinfo->flinfo->fn_extra =
			MemoryContextAllocZero(fcinfo->flinfo->fn_mcxt, sizeof(Oid));
	if (name == NULL || (parent != *sharded && !shard_tree_is_sharded(parent)))
		PG_RETURN_NULL();
	*sharded = parent;
	return DirectFunctionCall1(namein, CStringGetDatum(name));
}

/* "item_*" is meant for other tables, and must not exclude the rows of "item". */
static Expr *match_table_name(OpExpr *match)
{
	const Const *pattern = (Const *) eval_const_expressions(NULL, lsecond(match->args));
	OpExpr *by_table = copyObject(match);
	Var *name = linitial(by_table->args);
	CoalesceExpr *table = makeNode(CoalesceExpr);

	table->coalescetype = NAMEOID;
	table->coalescecollid = name->varcollid;
	table->args = list_make2(
		makeFuncExpr(shard_tree_function("shard_parent_name"), NAMEOID,
					 list_make1(catalog_view_column_beside(name, Anum_pg_class_oid, OIDOID)),
					 name->varcollid, InvalidOid, COERCE_EXPLICIT_CALL),
		name);
	linitial(by_table->args) = table;
	if (!IsA(pattern, Const) || pattern->constisnull ||
		(!nodedb_show_shards && strpbrk(TextDatumGetCString(pattern->constvalue), ".[") != NULL))
		return (Expr *) by_table;
	(void) accumArrayResult(dump.patterns, pattern->constvalue, false, TEXTOID,
							TopTransactionContext);
	return make_orclause(list_make2(match, by_table));
}

static bool is_class_column(const Var *column, const Query *query, AttrNumber number)
{
	return IsA(column, Var) && column->varlevelsup == 0 && column->varattno == number &&
		   rt_fetch(column->varno, query->rtable)->relid == RelationRelationId;
}

static bool change_patterns(Node *node, Query *query)
{
	ListCell *cell;

	if (node != NULL && IsA(node, Query))
		return query_tree_walker((Query *) node, change_patterns, node, 0);
	if (!is_andclause(node))
		return expression_tree_walker(node, change_patterns, query);
	foreach (cell, ((BoolExpr *) node)->args)
	{
		OpExpr *match = lfirst(cell);

		if (IsA(match, OpExpr) && match->opno == OID_NAME_REGEXEQ_OP &&
			is_class_column(linitial(match->args), query, Anum_pg_class_relname))
			lfirst(cell) = match_table_name(match);
	}
	return false;
}

/* ---- choosing the tables ---- */

typedef struct Candidate
{
	HTAB *relations;
	Oid relid;
	Oid labeled_shard;
	AttrNumber column;
} Candidate;

static const char *make_label(Oid relid, const Oid *shards)
{
	Sharding layout = layout_of_table(relid);
	StringInfoData label;

	initStringInfo(&label);
	appendStringInfo(&label, LABEL_PREFIX "%s, %d", quote_identifier(layout.column),
					 layout_base_modulus(&layout));
	for (int i = 0; i < layout.n_shards; i++)
		appendStringInfo(&label, ", %s, %u", quote_identifier(get_rel_name(shards[i])),
						 layout.groups[i]);
	return label.data;
}

static void add_relation(HTAB *relations, ViewedRelation viewed)
{
	*(ViewedRelation *) hash_search(relations, &viewed.relid, HASH_ENTER, NULL) = viewed;
}

/* Returns false to release the locks, because pg_dump may not want this table. */
static bool merge_table(void *arg)
{
	const Candidate *table = arg;
	MemoryContext caller;
	const char *label;
	Oid *shards;
	char *key;
	int count;

	if (!shard_tree_is_sharded(table->relid))
		return false;
	shards = ddl_shards_of(table->relid, &count, &key);
	/* The table may have been resharded since the snapshot. */
	if (shards == NULL || shard_tree_parent(table->labeled_shard) != table->relid)
		return false;
	label = make_label(table->relid, shards);
	caller = MemoryContextSwitchTo(TopTransactionContext);
	add_relation(table->relations,
				 (ViewedRelation){table->relid, .first_shard = SearchSysCacheCopy1(
													RELOID, ObjectIdGetDatum(shards[0]))});
	for (int i = 0; i < count; i++)
		add_relation(table->relations,
					 (ViewedRelation){
						 shards[i], .is_hidden = true,
						 .label = shards[i] == table->labeled_shard ? cstring_to_text(label) : NULL,
						 .labeled_table = table->relid, .labeled_column = table->column});
	MemoryContextSwitchTo(caller);
	return false;
}

/* Returns a list of Candidates. InvalidOid stands for all tables. */
static List *find_whole_tables(Datum patterns, Oid relid)
{
	MemoryContext context = CurrentMemoryContext;
	Rights caller = rights_of_nodedb(NULL);
	List *tables = NIL;

	if (SPI_connect() != SPI_OK_CONNECT ||
		SPI_execute_with_args(
			"SELECT * FROM nodedb.whole_tables($1, $2)", 2, (Oid[]){TEXTARRAYOID, OIDOID},
			(Datum[]){patterns, ObjectIdGetDatum(relid)}, NULL, true, 0) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not list the sharded tables");
	MemoryContextSwitchTo(context);
	for (uint64 i = 0; i < SPI_tuptable->numvals; i++)
	{
		Candidate *table = palloc(sizeof(Candidate));
		Datum values[3];
		bool nulls[3];

		heap_deform_tuple(SPI_tuptable->vals[i], SPI_tuptable->tupdesc, values, nulls);
		*table = (Candidate){NULL, DatumGetObjectId(values[0]), DatumGetObjectId(values[1]),
							 DatumGetInt16(values[2])};
		tables = lappend(tables, table);
	}
	SPI_finish();
	rights_back(&caller);
	return tables;
}

bool shard_dump_is_whole(Oid relid)
{
	List *tables;

	/* The caller's statement may have sharded tables, or waited for others to do so. */
	PushActiveSnapshot(GetLatestSnapshot());
	tables = find_whole_tables(PointerGetDatum(construct_empty_array(TEXTOID)), relid);
	PopActiveSnapshot();
	/* Concurrent index builds would wait for the query's cluster snapshot during the resharding. */
	read_stable_release_finished();
	return tables != NIL && shard_tree_is_sharded(relid);
}

/* Every label has the note, because a restore skips those whose data group is missing. */
static void add_access_notes(HTAB *relations)
{
	if (SPI_connect() != SPI_OK_CONNECT ||
		SPI_execute("SELECT * FROM nodedb.shards_with_own_access()", true, 0) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not compare the privileges of shards");
	for (uint64 i = 0; i < SPI_tuptable->numvals; i++)
	{
		Datum values[2];
		bool nulls[2];
		Oid shard;

		heap_deform_tuple(SPI_tuptable->vals[i], SPI_tuptable->tupdesc, values, nulls);
		shard = DatumGetObjectId(values[0]);
		add_relation(relations, (ViewedRelation){shard, .note = DatumGetBool(values[1])
																	? SHARD_TREE_OWN_ROW_SECURITY
																	: SHARD_TREE_OWN_PRIVILEGES});
	}
	SPI_finish();
}

static void choose_tables(void)
{
	HTAB *relations = hash_table_create("nodedb dumped tables", 64, sizeof(Oid),
										sizeof(ViewedRelation), TopTransactionContext);
	List *tables =
		nodedb_show_shards
			? NIL
			: find_whole_tables(makeArrayResult(dump.patterns, CurrentMemoryContext), InvalidOid);
	Rights caller = rights_of_nodedb(NULL);
	ListCell *cell;

	add_access_notes(relations); /* merge_table() overwrites those of the shards that it hides */
	foreach (cell, tables)
	{
		((Candidate *) lfirst(cell))->relations = relations;
		(void) subtransaction_keep_if(merge_table, lfirst(cell));
	}
	rights_back(&caller);
	dump.relations = relations;
}

/* pg_dump's getTables() follows the patterns, and is its only query of tableoid FROM pg_class. */
static bool lists_tables(const Query *query)
{
	return XactReadOnly && IsolationUsesXactSnapshot() && query->targetList != NIL &&
		   query->rtable != NIL &&
		   linitial_node(RangeTblEntry, query->rtable)->relid == RelationRelationId &&
		   is_class_column((Var *) linitial_node(TargetEntry, query->targetList)->expr, query,
						   TableOidAttributeNumber);
}

void shard_dump_adapt_query(Query *query, bool database_has_shards)
{
	if (dump.relations == NULL && !database_has_shards)
		return;
	begin_dump();
	if (dump.relations == NULL && !IsBinaryUpgrade && lists_tables(query))
		choose_tables();
	if (dump.relations == NULL)
		(void) change_patterns((Node *) query, NULL);
	else if (hash_get_num_entries(dump.relations) > 0)
		catalog_view_apply(query, VIEW_OF_DUMP);
}

/* Otherwise the dump would describe the table with its former shards, but without their rows. */
static void require_unchanged_shards(Oid relid)
{
	List *tables = shard_tree_is_sharded(relid) ? find_inheritance_children(relid, NoLock)
												: list_make1_oid(relid);
	ListCell *cell;

	foreach (cell, tables)
		resharded_check(lfirst_oid(cell), GetTransactionSnapshot());
}

/* pg_dump locks the tables that it has selected. It prints a warning only with --verbose. */
void shard_dump_check_locked(const LockStmt *stmt)
{
	ListCell *cell;

	if (!shard_dump_is_running() || !IsolationUsesXactSnapshot() || !FirstSnapshotSet)
		return;
	foreach (cell, stmt->relations)
	{
		Oid relid = RangeVarGetRelid(lfirst(cell), NoLock, true);

		require_unchanged_shards(relid);
		if (dump.relations != NULL && !nodedb_show_shards && shard_dump_find(relid) == NULL &&
			shard_tree_is_sharded(relid))
			ereport(WARNING,
					(errmsg("the rows of table \"%s\" are dumped under the names of its shards",
							get_rel_name(relid)),
					 errdetail(
						 "A shard has objects or properties of its own, or was selected by name."),
					 errhint("With pg_restore -t, also name the shards. To accept this, set "
							 "nodedb.show_shards to on.")));
	}
}

/* ---- restoring ---- */

/* The shards of a renamed table have their old names, which subscribers and scripts may use. */
static void restore_shard_names(Oid relid, const List *names)
{
	char *key;
	int count;
	const Oid *shards = ddl_shards_required(relid, &count, &key);

	for (int i = 0; i < count; i++)
		if (!OidIsValid(get_relname_relid(list_nth(names, i), get_rel_namespace(relid))))
			ddl_run(psprintf("ALTER TABLE %s RENAME TO %s", relation_qualified_name(shards[i]),
							 quote_identifier(list_nth(names, i))));
}

bool shard_dump_restore_label(const SecLabelStmt *stmt)
{
	Sharding layout = {0};
	List *names = NIL;
	List *words;

	if (stmt->objtype != OBJECT_COLUMN || list_length((List *) stmt->object) < 2 ||
		stmt->provider == NULL || strcmp(stmt->provider, PLACEMENT_PROVIDER) != 0 ||
		stmt->label == NULL || strncmp(stmt->label, LABEL_PREFIX, strlen(LABEL_PREFIX)) != 0 ||
		!SplitGUCList(pstrdup(stmt->label + strlen(LABEL_PREFIX)), ',', &words) ||
		list_length(words) < 4 || list_length(words) % 2 != 0)
		return false;
	layout.relid = RangeVarGetRelid(
		makeRangeVarFromNameList(list_delete_last(list_copy((List *) stmt->object))), NoLock,
		false);
	layout.column = linitial(words);
	layout.modulus = pg_strtoint32(lsecond(words));
	layout.groups = palloc(list_length(words) * sizeof(NdGroupId));
	for (int i = 2; i < list_length(words); i += 2)
	{
		names = lappend(names, list_nth(words, i));
		layout.groups[layout.n_shards++] = pg_strtoint32(list_nth(words, i + 1));
	}
	/* A restore continues after CREATE TABLE has failed, and must not reshard the existing table. */
	if (get_rel_relkind(layout.relid) == RELKIND_PARTITIONED_TABLE)
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
						errmsg("table \"%s\" is already partitioned", get_rel_name(layout.relid))));
	ddl_shards_check(&layout);
	ddl_shards_issue(&layout);
	restore_shard_names(layout.relid, names);
	return true;
}
