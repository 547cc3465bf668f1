/*
 * sizes.c: measures the files of a relation, on this node or on a replica (sizes.h).
 *
 * A request to REMOTE_SERVICE_RELATION_SIZE has the schema, the table and the index as strings, and
 * one byte each for the part, the function and the fork. The reply is the size in 64 bits.
 */
#include "sizes.h"

#include "protocol.h"

#include "placement.h"
#include "shard_tree.h"
#include "state/member/cluster_version.h"
#include "util/hash_partitions.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_inherits.h"
#include "libpq/pqformat.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"

int64 sizes_measure_here(Oid relid, SizeQuestion question)
{
	static const PGFunction functions[] = {
		[SIZE_OF_FORK] = pg_relation_size,
		[SIZE_OF_TABLE] = pg_table_size,
		[SIZE_OF_INDEXES] = pg_indexes_size,
		[SIZE_IN_TOTAL] = pg_total_relation_size,
	};
	LOCAL_FCINFO(call, 2);
	Datum bytes;

	InitFunctionCallInfoData(*call, NULL, 2, InvalidOid, NULL, NULL);
	call->args[0] = (NullableDatum){.value = ObjectIdGetDatum(relid)};
	call->args[1] = (NullableDatum){.value = CStringGetTextDatum(forkNames[question.fork])};
	bytes = functions[question.function](call);
	return call->isnull ? SIZE_MISSING : DatumGetInt64(bytes);
}

static void put_name(StringInfo request, const SizeTarget *target, const char *name)
{
	protocol_put_string(request, NameStr(target->schema));
	protocol_put_string(request, name);
}

/* ---- release 0.6, which reports only the pages of a table and the total size of a relation ---- */

static int64 fetch_main_fork(const SizeTarget *target)
{
	StringInfo request = makeStringInfo();

	pq_sendbyte(request, STORAGE_SIZE);
	put_name(request, target, NameStr(target->table));
	pq_sendbyte(request, false); /* no snapshot */
	return (int64) BLCKSZ *
		   pq_getmsgint(remote_call(target->group, REMOTE_SERVICE_STORAGE, request, false), 4);
}

/* The total sizes of the relation and of its indexes are fetched together. */
static int64 derive_from_totals(Oid relid, const SizeTarget *target, SizeFunction function)
{
	Relation rel = try_relation_open(relid, AccessShareLock);
	StringInfo request = makeStringInfo();
	StringInfo reply;
	int64 total;
	int64 indexes = 0;
	ListCell *cell;

	if (rel == NULL)
		return SIZE_MISSING;
	put_name(request, target, RelationGetRelationName(rel));
	foreach (cell, RelationGetIndexList(rel))
	{
		const char *name = get_rel_name(lfirst_oid(cell));

		if (name != NULL)
			put_name(request, target, name);
	}
	relation_close(rel, AccessShareLock);
	reply = remote_call(target->group, REMOTE_SERVICE_SIZES, request, false);
	total = pq_getmsgint64(reply);
	while (reply->cursor < reply->len)
		indexes += pq_getmsgint64(reply);
	if (function == SIZE_OF_INDEXES)
		return indexes;
	return function == SIZE_IN_TOTAL ? total : Max(total - indexes, 0);
}

/* An error would break the monitoring of all relations. For the same reason, nothing is logged. */
static void warn_about_old_release(const SizeTarget *target)
{
	static TimestampTz warned_statement = 0;

	if (warned_statement == GetCurrentStatementStartTimestamp())
		return;
	warned_statement = GetCurrentStatementStartTimestamp();
	ereport(WARNING_CLIENT_ONLY,
			(errmsg("could not measure a part of table \"%s\"", NameStr(target->table)),
			 errdetail("Other nodes store the table. They report the sizes of TOAST relations and "
					   "of other forks than \"main\" only when all nodes run version 0.7."),
			 errhint("Use pg_table_size() on the table, or a node that holds it.")));
}

static int64 measure_on_old_release(Oid relid, const SizeTarget *target, SizeQuestion question)
{
	if (target->part >= SIZE_PART_TOAST || question.fork != MAIN_FORKNUM)
	{
		warn_about_old_release(target);
		return sizes_measure_here(relid, question);
	}
	if (target->part == SIZE_PART_TABLE && question.function == SIZE_OF_FORK)
		return fetch_main_fork(target);
	return derive_from_totals(relid, target, question.function);
}

/* ---- requests ---- */

int64 sizes_measure_remotely(Oid relid, const SizeTarget *target, SizeQuestion question)
{
	StringInfo request;

	if (!cluster_runs_0_7())
		return measure_on_old_release(relid, target, question);
	request = makeStringInfo();
	put_name(request, target, NameStr(target->table));
	protocol_put_string(request, NameStr(target->index));
	pq_sendbyte(request, target->part);
	pq_sendbyte(request, question.function);
	pq_sendbyte(request, question.fork);
	return pq_getmsgint64(remote_call(target->group, REMOTE_SERVICE_RELATION_SIZE, request, false));
}

/* ---- sharded tables ---- */

static bool has_shard_name(Oid relid)
{
	const char *name = get_rel_name(relid);
	const char *suffix = name != NULL ? strrchr(name, '_') : NULL;

	return suffix != NULL && suffix[1] != '\0' &&
		   strspn(suffix + 1, "0123456789") == strlen(suffix + 1);
}

/*
 * The catalogs do not record who has partitioned a table by hash. An application's own table must
 * keep the size 0, so a sharded one is recognized by the names or the placement of its shards.
 */
List *sizes_shards(Oid relid)
{
	List *shards;
	bool is_sharded = false;
	ListCell *cell;

	if (hash_partition_column(relid) < 0 ||
		(get_rel_relispartition(relid) && !shard_tree_is_sharded(relid)))
		return NIL;
	shards = find_inheritance_children(relid, NoLock);
	foreach (cell, shards)
	{
		Oid shard = lfirst_oid(cell);

		if (!nodedb_relid_is_distributed(shard))
			return NIL;
		is_sharded =
			is_sharded || has_shard_name(shard) || placement_group(shard) != PLACEMENT_DEFAULT;
	}
	return is_sharded ? shards : NIL;
}

BlockNumber sizes_parent_pages(Oid relid)
{
	List *shards = sizes_shards(relid);
	uint64 pages = 0;
	FormData_pg_class form;
	ListCell *cell;

	foreach (cell, shards)
		if (nodedb_pg_class(lfirst_oid(cell), &form))
			pages += (BlockNumber) form.relpages;
	return shards != NIL ? (BlockNumber) Min(pages, PG_INT32_MAX) : InvalidBlockNumber;
}

/* ---- queries ---- */

/*
 * The views nodedb.shards and nodedb.replicas describe this node's disk, also while other nodes are
 * down. They call pg_total_relation_size(), and a released script cannot change. That function has
 * no argument with a collation, so the call's collation is free to carry the mark.
 */
#define LOCAL_CALL_MARK C_COLLATION_OID
#define LOCAL_SUM_MARK DEFAULT_COLLATION_OID

typedef struct QueryWalk
{
	bool is_in_own_view;
	bool is_in_sum;
	bool needs_size;
} QueryWalk;

/* Up to PostgreSQL 15, an expanded view is named only by the first entry of its own range table. */
static bool is_own_view(const RangeTblEntry *entry)
{
	Oid view = entry->relid;

	if (!OidIsValid(view) && entry->subquery->rtable != NIL)
	{
		const RangeTblEntry *first = linitial(entry->subquery->rtable);

		if (first->rtekind == RTE_RELATION && first->relkind == RELKIND_VIEW)
			view = first->relid;
	}
	return OidIsValid(view) && get_rel_namespace(view) == nodedb_schema_oid();
}

static bool is_size_function(Oid function)
{
	return function == F_PG_RELATION_SIZE_REGCLASS ||
		   function == F_PG_RELATION_SIZE_REGCLASS_TEXT || function == F_PG_TABLE_SIZE ||
		   function == F_PG_INDEXES_SIZE || function == F_PG_TOTAL_RELATION_SIZE;
}

static bool examine_node(Node *node, QueryWalk *walk)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, examine_node, walk,
								 QTW_EXAMINE_RTES_BEFORE | QTW_IGNORE_RT_SUBQUERIES);
	if (IsA(node, RangeTblEntry))
	{
		RangeTblEntry *entry = (RangeTblEntry *) node;
		bool was_in_own_view = walk->is_in_own_view;

		if (entry->rtekind != RTE_SUBQUERY)
			return false;
		walk->is_in_own_view |= is_own_view(entry);
		(void) examine_node((Node *) entry->subquery, walk);
		walk->is_in_own_view = was_in_own_view;
		return false;
	}
	if (IsA(node, Aggref) && walk->is_in_own_view && !walk->is_in_sum)
	{
		walk->is_in_sum = true;
		(void) examine_node(node, walk);
		walk->is_in_sum = false;
		return false;
	}
	if (IsA(node, FuncExpr) && is_size_function(((FuncExpr *) node)->funcid))
	{
		if (walk->is_in_own_view && ((FuncExpr *) node)->funcid == F_PG_TOTAL_RELATION_SIZE)
			((FuncExpr *) node)->inputcollid = walk->is_in_sum ? LOCAL_SUM_MARK : LOCAL_CALL_MARK;
		else
			walk->needs_size = true;
	}
	return expression_tree_walker(node, examine_node, walk);
}

bool sizes_prepare_query(Query *query)
{
	QueryWalk walk = {0};

	(void) examine_node((Node *) query, &walk);
	return walk.needs_size;
}

bool sizes_call_is_local(FunctionCallInfo fcinfo)
{
	return sizes_call_is_shown(fcinfo) || PG_GET_COLLATION() == LOCAL_SUM_MARK;
}

bool sizes_call_is_shown(FunctionCallInfo fcinfo)
{
	return PG_GET_COLLATION() == LOCAL_CALL_MARK;
}
