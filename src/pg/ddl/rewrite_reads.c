/*
 * rewrite_reads.c: refuses the queries that would see a table half converted (rewrite_reads.h).
 *
 * On one server, the functions of a rewrite find the table's old rows. Shards are instead rewritten
 * one by one, and a branch runs the whole command before it serves a query (branches.c).
 *
 * Invariant: a query returns the old rows or fails. It may use a converted shard if its snapshot
 * shows the new rows, and it reads only columns that keep their values. The default of a new
 * column may look for a free value, so the planner gets NULL in the place of that column.
 */
#include "rewrite_reads.h"

#include "gather.h"

#include "placement.h"
#include "shard_tree.h"
#include "state/replica/replicas.h"
#include "util/hash_table.h"
#include "util/var_query.h"

#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct OldFile
{
	Oid relid;
	Oid file;
} OldFile;

struct RewriteReads
{
	List *columns; /* the names of those that get new values */
	List *added;   /* the names of the new ones */
	HTAB *files;   /* OldFile, for each table that has them */
};

static Oid file_of(Oid relid)
{
	FormData_pg_class form;

	return nodedb_pg_class(relid, &form) ? form.relfilenode : InvalidOid;
}

RewriteReads *rewrite_reads_begin(const DdlCommand *c)
{
	RewriteReads *reads;
	const ListCell *cell;

	if (c->changed_tables == NIL)
		return NULL;
	reads = palloc(sizeof(RewriteReads));
	reads->columns = c->changed_columns;
	reads->added = c->added_columns;
	reads->files = hash_table_create("nodedb files before a rewrite", 16, sizeof(Oid),
									 sizeof(OldFile), CurrentMemoryContext);
	foreach (cell, c->changed_tables)
		((OldFile *) hash_search(reads->files, &lfirst_oid(cell), HASH_ENTER, NULL))->file =
			file_of(lfirst_oid(cell));
	return reads;
}

static const OldFile *find_table(const RewriteReads *reads, Oid relid)
{
	return hash_search(reads->files, &relid, HASH_FIND, NULL);
}

static bool is_rewritten(const RewriteReads *reads, Oid relid)
{
	const OldFile *old = find_table(reads, relid);

	return old != NULL && old->file != file_of(relid);
}

static bool is_ahead_of_other_shards(const RewriteReads *reads, Oid relid)
{
	List *shards;
	ListCell *cell;

	if (!is_rewritten(reads, relid) || !shard_tree_is_shard(relid))
		return false;
	shards = find_inheritance_children(shard_tree_parent(relid), NoLock);
	foreach (cell, shards)
		if (!is_rewritten(reads, lfirst_oid(cell)))
			return true;
	return false;
}

static bool is_converted_in_branch(const RewriteReads *reads, Oid relid)
{
	return find_table(reads, relid) != NULL && nodedb_relid_is_distributed(relid) &&
		   replicas_group_is_remote(placement_group(relid)) && !gather_has_table(relid);
}

static bool selects_column(const pg_wanted_rights *table, AttrNumber column)
{
	return bms_is_member(column - FirstLowInvalidHeapAttributeNumber, table->selectedCols);
}

static bool reads_any_column(const RewriteReads *reads, const PlannedStmt *plan, const List *names)
{
	ListCell *cell;
	ListCell *name;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (find_table(reads, table->relid) == NULL)
			continue;
		foreach (name, names)
			if (selects_column(table, InvalidAttrNumber) || /* the whole row */
				selects_column(table, get_attnum(table->relid, lfirst(name))))
				return true;
	}
	return false;
}

/* If only some shards of this table, or of this shard's table, are converted, returns another one. */
static Oid find_old_shard(const RewriteReads *reads, Oid relid)
{
	Oid old = InvalidOid;
	bool has_new = false;
	ListCell *cell;

	if (find_table(reads, relid) == NULL)
		return InvalidOid;
	if (shard_tree_is_shard(relid))
		relid = shard_tree_parent(relid);
	foreach (cell, shard_tree_is_sharded(relid) ? find_inheritance_children(relid, NoLock) : NIL)
		if (is_rewritten(reads, lfirst_oid(cell)))
			has_new = true;
		else
			old = lfirst_oid(cell);
	return has_new ? old : InvalidOid;
}

/* A column with a constant default has that value in the old rows too. */
static bool is_null_in_old_rows(Oid old_shard, const char *name)
{
	HeapTuple row = SearchSysCacheCopyAttName(old_shard, name);

	return HeapTupleIsValid(row) && !((Form_pg_attribute) GETSTRUCT(row))->atthasmissing;
}

typedef struct Adaptation
{
	const RewriteReads *reads;
	List *queries; /* the innermost first */
	List *old_shards;
} Adaptation;

static Node *adapt_column(Var *column, const Adaptation *adaptation)
{
	const Query *query = var_query(column, adaptation->queries);
	Oid relid = rt_fetch(column->varno, query->rtable)->relid;
	ListCell *name;

	foreach (name, OidIsValid(relid) ? adaptation->reads->added : NIL)
		if (column->varattno > 0 && column->varattno == get_attnum(relid, lfirst(name)) &&
			is_null_in_old_rows(find_old_shard(adaptation->reads, relid), lfirst(name)))
			return (Node *) makeNullConst(column->vartype, column->vartypmod, column->varcollid);
	return (Node *) column;
}

/* rewrite_reads_check() refuses the reads that remain, as of whole rows or in inlined functions. */
static void forget_column_reads(const Query *query, Adaptation *adaptation)
{
	ListCell *cell;
	ListCell *name;

	foreach (cell, pg_query_rights(query))
	{
		pg_wanted_rights *table = lfirst(cell);
		Oid old = find_old_shard(adaptation->reads, table->relid);

		if (!OidIsValid(old))
			continue;
		adaptation->old_shards = lappend_oid(adaptation->old_shards, old);
		foreach (name, adaptation->reads->added)
			if (get_attnum(table->relid, lfirst(name)) != InvalidAttrNumber)
				table->selectedCols =
					bms_del_member(table->selectedCols, get_attnum(table->relid, lfirst(name)) -
															FirstLowInvalidHeapAttributeNumber);
	}
}

static Node *adapt_node(Node *node, Adaptation *adaptation);

static void adapt_query(Query *query, Adaptation *adaptation)
{
	forget_column_reads(query, adaptation);
	adaptation->queries = lcons(query, adaptation->queries);
	(void) query_tree_mutator(query, adapt_node, adaptation, QTW_DONT_COPY_QUERY);
	adaptation->queries = list_delete_first(adaptation->queries);
}

static Node *adapt_node(Node *node, Adaptation *adaptation)
{
	if (node != NULL && IsA(node, Var))
		return adapt_column((Var *) node, adaptation);
	if (node == NULL || !IsA(node, Query))
		return expression_tree_mutator(node, adapt_node, adaptation);
	adapt_query((Query *) node, adaptation);
	return node;
}

/* An old shard's conversion must invalidate the plan, even if the plan does not scan that shard. */
List *rewrite_reads_adapt(const RewriteReads *reads, Query *query)
{
	Adaptation adaptation = {.reads = reads};

	if (reads->added != NIL)
		adapt_query(query, &adaptation);
	return adaptation.old_shards;
}

pg_noreturn static void refuse_read(Oid relid, const char *detail)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot read table \"%s\" from within the command that rewrites it",
					shard_tree_application_name(relid)),
			 errdetail("%s", detail),
			 errhint("Read a copy of the table, or change the values with UPDATE. If a constraint "
					 "reads the table, drop it first and add it again.")));
}

void rewrite_reads_check(const RewriteReads *reads, const QueryDesc *query, bool in_rewrite_trigger)
{
	bool needs_old_values = reads_any_column(reads, query->plannedstmt, reads->columns);
	bool needs_old_files = needs_old_values ||
						   reads_any_column(reads, query->plannedstmt, reads->added) ||
						   query->snapshot->curcid < GetCurrentCommandId(false);
	ListCell *cell;

	foreach (cell, query->plannedstmt->rtable)
	{
		Oid relid = lfirst_node(RangeTblEntry, cell)->relid;
		bool is_pruned = query->estate->es_relations[foreach_current_index(cell)] == NULL;

		if (needs_old_files && !is_pruned && is_ahead_of_other_shards(reads, relid))
			refuse_read(relid, "Some of its shards no longer have their old rows.");
		if (needs_old_values && in_rewrite_trigger && is_converted_in_branch(reads, relid))
			refuse_read(relid, "Its rows are on another node, which has already converted them.");
	}
}
