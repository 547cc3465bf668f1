/*
 * request.c: decides which tables a call shards, with which layout, and in which transactions
 * (ddl_shards_ask() in shards.h).
 *
 * Invariants:
 * 1. The session holds no lock on the tables while the nodes prepare them.
 * 2. The named table comes last. After an error it is therefore still colocated with the unfinished
 *    tables, and the same call finishes them.
 * 3. The rows of a large table are gathered under its lock only if the caller's transaction rules
 *    out everything else, or to merge all its shards.
 */
#include "catalog_view.h"
#include "hazards.h"
#include "layout.h"
#include "online.h"
#include "partitioned.h"
#include "queue.h"

#include "ddl/gather.h"
#include "locks/tables.h"
#include "operate/compare/ties.h"
#include "scale/remote/sizes.h"
#include "session/read.h"
#include "session/session.h"
#include "shard_tree.h"
#include "state/member/major_upgrade.h"
#include "state/replica/replicas.h"
#include "util/subtransaction.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

typedef struct Request
{
	void (*ask)(void *arg);
	ShardsAsked asked;
	bool can_wait;	/* for the builders, with nothing that they would have to see */
	bool can_queue; /* and for other transactions */
	ShardPlan plan;
} Request;

/* ---- the tables ---- */

/* Resharding would drop what a user has added to a shard, or fail because something uses one. */
static List *without_altered_shards(List *tables)
{
	ListCell *cell;

	if (tables == NIL || !shard_tree_is_supported())
		return tables;
	foreach (cell, tables)
		if (shard_tree_is_sharded(lfirst_oid(cell)) && !shard_dump_is_whole(lfirst_oid(cell)))
		{
			ereport(WARNING,
					(errmsg("colocated table \"%s\" keeps its shards, because they have objects or "
							"properties of their own",
							get_rel_name(lfirst_oid(cell))),
					 errhint("To replace them, call nodedb.change_shard_count() for that table.")));
			tables = foreach_delete_current(tables, cell);
		}
	return tables;
}

static List *add_colocated_tables(List *named)
{
	List *others = NIL;
	List *seen = NIL;
	ListCell *cell;

	foreach (cell, named)
		if (!list_member_oid(seen, lfirst_oid(cell)))
		{
			Sharding layout = layout_of_table(lfirst_oid(cell));

			seen = list_concat_unique_oid(seen, layout_find_colocated(&layout));
		}
	foreach (cell, list_difference_oid(seen, named))
		if (object_ownercheck(RelationRelationId, lfirst_oid(cell), GetUserId()))
			others = lappend_oid(others, lfirst_oid(cell));
		else
			ereport(WARNING,
					(errmsg("colocated table \"%s\" keeps its shards, because you do not own it",
							get_rel_name(lfirst_oid(cell))),
					 errhint("Its owner can call nodedb.change_shard_count().")));
	return list_concat(without_altered_shards(others), named);
}

/* Returns false, like plan_steps(), so that the locks are released. */
static bool find_tables(void *arg)
{
	Request *request = arg;
	ShardsAsked *asked = &request->asked;

	request->ask(asked);
	if (!partitioned_by_application(asked->p.relid))
		asked->tables = list_make1_oid(asked->p.relid);
	if (asked->with_colocated)
		asked->tables = add_colocated_tables(asked->tables);
	return false;
}

/* The table is not locked, so it may have been dropped. */
static List *list_tree(Oid relid)
{
	return get_rel_name(relid) != NULL ? find_all_inheritors(relid, NoLock, NULL) : NIL;
}

/* A worker would wait for ever for such a lock. */
static bool holds_needed_lock(const List *tables)
{
	List *needed = NIL;
	ListCell *cell;
	ListCell *part;

	foreach (cell, tables)
		needed = list_concat_unique_oid(needed, ddl_sharding_locks(lfirst_oid(cell)));
	foreach (cell, needed)
		foreach (part, list_tree(lfirst_oid(cell)))
			if (table_locks_local_mode(lfirst_oid(part)) != NoLock)
				return true;
	return false;
}

static int64 measure_shard(Oid relid)
{
	SizeQuestion question = {SIZE_OF_TABLE, MAIN_FORKNUM};
	SizeTarget target = {placement_group(relid), SIZE_PART_TABLE};

	if (!replicas_group_is_remote(target.group))
		return sizes_measure_here(relid, question);
	namestrcpy(&target.schema, get_namespace_name(get_rel_namespace(relid)));
	namestrcpy(&target.table, get_rel_name(relid));
	return sizes_measure_remotely(relid, &target, question);
}

static bool is_large(Oid relid)
{
	/* Rows can be larger in a write set than in a table. */
	int64 room = Min(nodedb_shard_online_size, (int64) nodedb_max_transaction_size * 256) * 1024;
	ListCell *cell;

	foreach (cell, find_all_inheritors(relid, AccessShareLock, NULL))
		if (room > 0 && nodedb_relid_is_distributed(lfirst_oid(cell)))
			room -= measure_shard(lfirst_oid(cell));
	return room <= 0;
}

bool shard_request_is_large(Oid relid)
{
	return is_large(relid);
}

/* ---- the layout ---- */

static bool must_gather(const Sharding *wanted)
{
	return gather_must_ship(wanted->relid) && !layout_is_in_place(wanted);
}

/* Small tables are spread over all groups, unless an interrupted call has begun otherwise. */
static void keep_rows_in_groups(Request *request, const Sharding *wanted)
{
	Sharding fitted = *wanted;

	if (!layout_fit_in_place(&fitted) ||
		!(request->plan.is_large ||
		  (request->asked.with_colocated && layout_find_colocated(&fitted) != NIL)))
		return;
	request->asked.p.modulus = fitted.modulus;
	request->asked.p.groups = fitted.groups;
	ereport(NOTICE, (errmsg("the rows stay in their present data groups"),
					 errhint("To spread the shards further, use nodedb.split_group().")));
}

static void refuse_gathering(const Sharding *wanted)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot give table \"%s\" these shards while it stays in use",
					get_rel_name(wanted->relid)),
			 errdetail("With a replication factor, shards are split and merged within their data "
					   "groups, but rows would have to move to another group."),
			 errhint("Choose more shards, or call the function in a transaction block, which "
					 "locks the table until its rows are copied.")));
}

static ShardStep *make_step(const ShardsAsked *asked, Oid relid)
{
	ShardStep *step = palloc(sizeof(ShardStep));
	Sharding present = layout_of_table(relid);

	*step = (ShardStep){asked->p, layout_checksum(&present)};
	step->wanted.relid = relid;
	if (asked->keeps_keys && present.column != NULL)
		step->wanted.column = present.column;
	ddl_shards_check(&step->wanted);
	return step;
}

/* Resharding also sorts an array. */
static bool has_effect(const ShardStep *step)
{
	return step->source != layout_checksum(&step->wanted) ||
		   dimensions_have_tiles(&step->wanted.key);
}

/* Only the named table must still exist. */
static void lock_remaining_tables(ShardsAsked *asked)
{
	ListCell *cell;

	table_close(ddl_shards_open(asked->p.relid), NoLock);
	foreach (cell, asked->tables)
	{
		LockRelationOid(lfirst_oid(cell), AccessShareLock);
		if (get_rel_name(lfirst_oid(cell)) == NULL)
			asked->tables = foreach_delete_current(asked->tables, cell);
	}
}

static bool plan_steps(void *arg)
{
	Request *request = arg;
	ShardsAsked *asked = &request->asked;
	ShardPlan *plan = &request->plan;
	const Sharding *last;
	ListCell *cell;

	lock_remaining_tables(asked);
	if (asked->tables == NIL)
		return false;
	last = &make_step(asked, llast_oid(asked->tables))->wanted;
	foreach (cell, asked->tables)
		if (request->can_queue || (request->can_wait && !gather_must_ship(lfirst_oid(cell))))
			plan->is_large = plan->is_large || is_large(lfirst_oid(cell));
	if (request->can_queue && asked->p.groups_are_default && must_gather(last))
		keep_rows_in_groups(request, last);
	foreach (cell, asked->tables)
	{
		ShardStep *step = make_step(asked, lfirst_oid(cell));
		const Sharding *wanted = &step->wanted;

		if (!has_effect(step))
			continue;
		shard_hazards_protect_subscribers(wanted);
		shard_hazards_report_dropped_objects(wanted->relid);
		plan->steps = lappend(plan->steps, step);
		if (!request->can_queue)
			continue;
		if (wanted->column != NULL && must_gather(wanted) && is_large(wanted->relid))
			refuse_gathering(wanted);
		plan->in_workers |= list_length(plan->steps) > 1 ||
							(gather_must_ship(wanted->relid) && layout_is_in_place(wanted));
	}
	return false;
}

/* The last step of a table with partitions of its own covers those that are added later. */
static void plan_later_partitions(Request *request)
{
	ShardStep *step = palloc(sizeof(ShardStep));

	*step = (ShardStep){request->asked.p};
	request->plan.in_workers |= request->plan.is_large;
	request->plan.steps = lappend(request->plan.steps, step);
}

/* ---- running ---- */

static bool can_wait_for_builders(void)
{
	return nodedb_replicate_ddl && !IsTransactionBlock() && !IsolationUsesXactSnapshot() &&
		   !TransactionIdIsValid(GetTopTransactionIdIfAny());
}

static void run_in_own_transaction(const ShardPlan *plan)
{
	ListCell *cell;

	foreach (cell, plan->steps)
	{
		const Sharding *wanted = &((const ShardStep *) lfirst(cell))->wanted;

		if (plan->is_large && can_wait_for_builders())
			ddl_shards_prepare(wanted, false);
		ddl_shards_issue(wanted);
		ddl_shards_report(wanted);
	}
}

void ddl_shards_ask(FunctionCallInfo fcinfo, void (*ask)(void *arg))
{
	Request request;
	const ShardPlan *plan = &request.plan;

	session_check_node();
	PreventCommandIfReadOnly("ALTER TABLE");
	read_committed_if_alone();
	do
	{
		request = (Request){ask, {.fcinfo = fcinfo}, can_wait_for_builders()};
		(void) subtransaction_keep_if(find_tables, &request);
		/* nodedb.differences identifies a table by name, so sharding would hide a difference. */
		ties_refuse_tables(list_tree(request.asked.p.relid));
		request.can_queue = request.can_wait && !InSecurityRestrictedOperation() &&
							shard_queue_is_supported() && !holds_needed_lock(request.asked.tables);
		if (request.asked.tables != NIL)
			(void) subtransaction_keep_if(plan_steps, &request);
		if (partitioned_by_application(request.asked.p.relid))
			plan_later_partitions(&request);
		if (!request.can_queue || plan->steps == NIL || !(plan->is_large || plan->in_workers))
		{
			run_in_own_transaction(plan);
			return;
		}
		major_upgrade_refuse_schema_change();
	} while (!shard_queue_run(plan));
}
