/*
 * copies.c: nodedb.rebuild() and the view nodedb.copies.
 */
#include "operate/copy/copy.h"

#include "shmem.h"
#include "state/member/witness.h"
#include "admin/views.h"
#include "util/latch_sleep.h"

#include "access/xlog.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_rebuild);
PG_FUNCTION_INFO_V1(nodedb_show_copies);

/* ---- rebuild() ---- */

static void forget_caller(int code, Datum arg)
{
	if (copy_shared->caller_pid == MyProcPid)
		copy_shared->caller_pid = 0;
}

static void require_majority_of_others(void)
{
	uint32 others;
	uint32 voters;

	if (!copy_others_suffice(&others, &voters))
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("the other nodes cannot form a majority without this node"),
			 errdetail("%u of %u voters are connected, not counting this node.", others, voters),
			 errhint("See nodedb.nodes. Start the nodes that are down, then try again.")));
}

static void require_other_replicas(void)
{
	NdGroupId group = copy_last_replica();

	if (group != 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot rebuild this node because it has the last replica of group %u", group),
			 errdetail("No other connected node has the group's rows."),
			 errhint("Start the group's other nodes, raise the replication factor, or move "
					 "the replica with nodedb.move_replica().")));
}

/* Wait until the copy is sealed. If the caller stops waiting, the copy continues without it. */
void copy_await(void)
{
	static bool registered = false;
	CopyError error;
	uint64 stops_before;
	uint64 stops;

	(void) copy_stopped(NULL, &stops_before);
	if (!registered)
		before_shmem_exit(forget_caller, (Datum) 0);
	registered = true;
	copy_shared->caller_pid = MyProcPid;
	while (pg_atomic_read_u32(&copy_shared->in_state) != COPY_IN_SEALED)
	{
		bool is_wanted = copy_is_wanted();

		/* After a refusal the log may request a copy again before this check, so count stops. */
		(void) copy_stopped(&error, &stops);
		if (!is_wanted && error.message[0] == '\0')
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("the node copy was canceled"), errhint("See nodedb.status().")));
		if (!is_wanted || stops != stops_before)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg("%s", error.message),
					 error.detail[0] != '\0' ? errdetail("%s", error.detail) : 0,
					 errhint("%s", error.hint)));
		CHECK_FOR_INTERRUPTS();
		latch_wait(100, PG_WAIT_EXTENSION);
	}
}

/*
 * rebuild(discard_own boolean DEFAULT false): returns when the server is about to restart with
 * another node's tables.
 */
Datum nodedb_rebuild(PG_FUNCTION_ARGS)
{
	require_loaded();
	if (nodedb_shared->self == 0 || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server is not a node of a cluster")));
	witness_refuse();
	require_majority_of_others();
	require_other_replicas();
	copy_request(PG_GETARG_BOOL(0), false);
	nodedb_wake(&nodedb_shared->raft_latch);
	copy_await();
	PG_RETURN_VOID();
}

/* ---- copies ---- */

static const char *step_text(CopyStep step)
{
	switch (step)
	{
		case COPY_NONE:
			break;
		case COPY_ASKING:
			return "looking for a sender";
		case COPY_CHECKPOINT:
			return "checkpoint";
		case COPY_FILES:
			return "files";
		case COPY_WAL:
			return "WAL";
		case COPY_RECOVERING:
			return "recovery";
		case COPY_SYNCING:
			return "sync";
		case COPY_READY:
			return "done";
		case COPY_FAILED:
			return "failed";
	}
	return "?";
}

static void put_progress_row(ReturnSetInfo *rsinfo, const CopyProgress *shared,
							 const char *direction)
{
	CopyProgress p;
	Datum values[10];
	bool nulls[10] = {false};
	double seconds;
	double rate;

	SpinLockAcquire(&copy_shared->lock);
	p = *shared;
	SpinLockRelease(&copy_shared->lock);
	if (p.peer == 0 && p.error[0] == '\0')
		return;
	seconds = ((p.ended != 0 ? p.ended : GetCurrentTimestamp()) - p.began) / (double) USECS_PER_SEC;
	rate = seconds > 0 ? p.bytes / seconds : 0;
	values[0] = CStringGetTextDatum(direction);
	values[1] = Int32GetDatum((int32) p.peer);
	nulls[1] = p.peer == 0;
	values[2] = CStringGetTextDatum(step_text(p.step));
	values[3] = Int64GetDatum((int64) p.bytes);
	values[4] = Int64GetDatum((int64) p.total);
	nulls[4] = p.total == 0;
	values[5] = Int64GetDatum((int64) rate);
	nulls[6] = p.step != COPY_FILES || p.total <= p.bytes || rate < 1;
	if (!nulls[6])
	{
		Interval *left = palloc0(sizeof(Interval));

		left->time = (TimeOffset) ((p.total - p.bytes) / rate) * USECS_PER_SEC;
		values[6] = IntervalPGetDatum(left);
	}
	values[7] = TimestampTzGetDatum(p.began);
	nulls[7] = p.began == 0;
	values[8] = TimestampTzGetDatum(p.ended);
	nulls[8] = p.ended == 0;
	values[9] = CStringGetTextDatum(p.error);
	nulls[9] = p.error[0] == '\0';
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

Datum nodedb_show_copies(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	put_progress_row(rsinfo, &copy_shared->in, "in");
	put_progress_row(rsinfo, &copy_shared->out, "out");
	return (Datum) 0;
}
