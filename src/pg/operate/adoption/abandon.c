/*
 * abandon.c: nodedb.abandon_cluster(), which turns the last node of a lost cluster into a restored
 * server, from which nodedb.adopt_cluster() creates a new cluster after a restart.
 *
 * README.md lists the steps, and what a crash leaves after each of them.
 *
 * Invariants:
 * 1. Every check that can refuse the call comes before the node is cut off, which cannot be undone.
 * 2. The log is removed only when the tables durably contain all its transactions. With `force`, the
 *    administrator gives up those that cannot be applied, and accepts damaged tables.
 */
#include "operate/adoption/adoption_internal.h"

#include "sequence/sequence.h"
#include "state/applier/stuck.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "state/member/membership.h"
#include "state/member/witness.h"
#include "state/replica/replica_status.h"
#include "state/worker/background.h"
#include "stop_event.h"

#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_abandon_cluster);

#define POLL_MS 50
#define PROGRESS_MS 10000
/* A node that has just started needs some time to reach the others. */
#define SILENT_ELECTION_TIMEOUTS 3

static void refuse_unsuitable_node(void)
{
	NdGroupId missing = replica_status_missing_group();

	if (adoption_member_state() != MEMBER_RUNNING)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server is not a running node of a cluster"),
						errhint("See nodedb.status().")));
	if (missing != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("a node that lacks data groups cannot replace its cluster"),
						errdetail("This node does not have the rows of group %u.", missing),
						errhint("Use a node with nodedb.keep_all_data, or restore a backup.")));
}

static bool has_leader(void)
{
	bool found;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	found = nodedb_groups[ND_GROUP_META].status.raft.leader != 0;
	LWLockRelease(nodedb_shared->status_lock);
	return found;
}

static void refuse_live_cluster(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(
		GetCurrentTimestamp(), SILENT_ELECTION_TIMEOUTS * (int64) nodedb_election_timeout);

	while (GetCurrentTimestamp() < end)
		background_sleep(POLL_MS);
	if (leave_count_connected() > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot abandon a cluster while other nodes are connected"),
						errhint("Choose one survivor, and stop all other nodes permanently.")));
	if (has_leader())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot abandon a cluster that has a majority"),
						errhint("Remove lost nodes with nodedb.remove_node().")));
}

void abandon_report_stuck(bool force)
{
	ereport(
		force ? WARNING : ERROR,
		(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
		 errmsg("this node is stuck, so its tables lack committed transactions"),
		 force
			 ? 0
			 : errhint("See nodedb.status(). To give those transactions up, use force => true.")));
}

void abandon_report_damage(bool force)
{
	if (damage_table_count() > 0)
		ereport(
			force ? WARNING : ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this node has damaged tables, which it cannot repair without its cluster"),
			 force
				 ? 0
				 : errhint("See nodedb.status(). Keep another node instead, or drop the tables. To "
						   "keep the rows that they have, use force => true.")));
}

/* Returns the number of delivered entries that are not applied yet. */
static uint64 count_backlog(void)
{
	uint64 count = 0;

	for (NdGroupId group = 1; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
	{
		uint64 delivered = pg_atomic_read_u64(&nodedb_groups[group].delivered);
		uint64 applied = nodedb_watermark(group);

		count += delivered - Min(delivered, applied);
	}
	return count;
}

/* Appliers commit asynchronously. */
static void await_wal_flush(void)
{
	for (NdGroupId group = 1; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
	{
		uint64 applied = nodedb_watermark(group);

		while (pg_atomic_read_u64(&nodedb_groups[group].durable) < applied)
			background_sleep(POLL_MS);
	}
}

/* Returns false if the node is stuck. */
static bool await_applier(void)
{
	TimestampTz reported_at = GetCurrentTimestamp();

	for (;;)
	{
		state_ask_raft_worker(ADOPTION_REQUEST_ABANDON);
		if (adoption_shared->abandonment.is_done && count_backlog() == 0)
			return true;
		if (stuck_for(nodedb_commit_timeout))
			return false;
		if (TimestampDifferenceExceeds(reported_at, GetCurrentTimestamp(), PROGRESS_MS))
		{
			ereport(NOTICE, (errmsg("applying the log: " UINT64_FORMAT " entries remain",
									adoption_shared->abandonment.left_count + count_backlog())));
			reported_at = GetCurrentTimestamp();
		}
		background_sleep(POLL_MS);
	}
}

void adoption_advance_sequences(void)
{
	StoredValuesResult result = {0};

	databases_run_in_each(sequence_pass_stored_values, &result, sizeof(result));
	if (result.moved_count > 0)
		ereport(NOTICE, (errmsg("advanced %d of the sequences past the values that rows use",
								result.moved_count),
						 errdetail("The server log names them.")));
	if (result.unchecked_count > 0)
		ereport(WARNING,
				(errmsg("sequences may repeat values in %d of the tables, which could not be read",
						result.unchecked_count),
				 errdetail("The server log names the sequences."),
				 errhint("Advance them with setval() if necessary.")));
}

void abandon_apply_log(bool force)
{
	if (!await_applier())
		abandon_report_stuck(force);
	else if (adoption_shared->abandonment.left_count > 0)
		ereport(force ? WARNING : ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot apply the last " UINT64_FORMAT " entries of this node's log",
						adoption_shared->abandonment.left_count),
				 errdetail("They follow transactions that have not arrived completely."),
				 force ? 0 : errhint("To give those entries up, use force => true.")));
	await_wal_flush();
}

Datum nodedb_abandon_cluster(PG_FUNCTION_ARGS)
{
	bool force = PG_GETARG_BOOL(0);

	witness_refuse();
	damage_refuse_if_discarded();
	state_lock("nodedb.abandon_cluster()");
	adoption_refuse_unfinished();
	refuse_unsuitable_node();
	if (!adoption_is_abandoned())
	{
		refuse_live_cluster();
		if (!force && stuck_for(nodedb_commit_timeout))
			abandon_report_stuck(false);
	}
	abandon_report_damage(force);
	abandon_apply_log(force);
	STOP_EVENT("abandoned");
	membership_record_restore(ERROR);
	state_ask_raft_worker(ADOPTION_REQUEST_FORGET);
	ereport(NOTICE, (errmsg("this server has applied and removed its replicated log"),
					 errhint(ABANDONED_HINT)));
	PG_RETURN_VOID();
}
