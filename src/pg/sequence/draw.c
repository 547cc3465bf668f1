/*
 * draw.c: nextval(), currval(), lastval() and setval() of replicated sequences; of all others PostgreSQL's own are called.
 *
 * Rights, errors and what currval() and lastval() remember are PostgreSQL's; only where the value comes from differs: from what this transaction has
 * leased for itself, else from the holder (ordered.c), else from the node's lease, else from a new lease that the worker gets.
 *
 * Invariant: no local sequence is touched here, so its WAL decides nothing: after a crash the leases are gone, and the next value comes from a
 * new one, whose predecessor was in the log before its first value was used (failure scenario D7).
 */
#include "script_values.h"
#include "sequence_internal.h"

#include "shmem.h"
#include "state/member/damage.h"
#include "util/function_calls.h"
#include "util/sequence_use.h"
#include "session/read.h"
#include "wait.h"

#include "commands/sequence.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

PG_FUNCTION_INFO_V1(nodedb_nextval);
PG_FUNCTION_INFO_V1(nodedb_currval);
PG_FUNCTION_INFO_V1(nodedb_lastval);
PG_FUNCTION_INFO_V1(nodedb_setval);
PG_FUNCTION_INFO_V1(nodedb_setval_called);

bool		sequence_was_replicated = false;
static Oid	last_drawn = InvalidOid;	/* by the last nextval() of this session; InvalidOid: PostgreSQL knows */
static Oid	last_drawn_locally = InvalidOid;	/* by the last call that was passed on to PostgreSQL */

void
draw_forget_last(void)
{
	last_drawn = InvalidOid;
}

/* Facts of a sequence whose values are the cluster's, here and now; NULL: it is PostgreSQL's affair. */
static SequenceInfo *
replicated(Oid sequence)
{
	SequenceInfo *info = sequences_active() ? info_get(sequence) : NULL;

	return info != NULL && info->replicated && !info->awaits_column ? info : NULL;
}

static void
check_right(const SequenceInfo *info, AclMode any_of)
{
	if (pg_class_aclcheck(info->oid, GetUserId(), any_of) != ACLCHECK_OK)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("permission denied for sequence %s", info->name)));
}

static void
check_writable(const char *what)
{
	MemberState state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);

	PreventCommandIfReadOnly(what);
	PreventCommandIfParallelMode(what);
	if (state == MEMBER_STARTING)
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("this node is starting: its replicated log is not ready yet"),
				 errhint("Try again in a moment.")));
	damage_refuse_if_discarded();
	if (state != MEMBER_RUNNING)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this node has stopped applying the replicated log"),
				 errhint("Check nodedb.status(), and use another node in the meantime.")));
}

/* For a transaction that has created or changed the sequence. */
static int64
draw_own(SequenceInfo *info)
{
	Lease	   *lease = staged_lease(info->oid);
	bool		ordered = ordered_applies(info);
	int64		value = 0;

	if (lease == NULL && ordered)
		ordered_reclaim(info->oid, info->schema, info->name);
	if (lease == NULL || lease->left == 0)
	{
		Staged	   *staged = row_lease(info, nodedb_sequence_block);

		staged->gives_back = ordered;
		lease = &staged->lease;
	}
	(void) lease_draw(lease, &value);
	return value;
}

/* false: look at the sequence again, and retry. */
static bool
draw(SequenceInfo *info, int64 *value)
{
	if (info->mine)
	{
		*value = draw_own(info);
		return true;
	}
	if (ordered_applies(info))
		return ordered_draw(info, value);
	if (read_schema_catch_up())	/* a missed setval() may have ended the lease */
		return false;
	if (table_draw(info->oid, value))
		return true;
	table_ask(info->oid, ASK_LEASE, 0, false);
	return false;
}

/*
 * Like replicated(), but first waits for an open transaction of this node that changes the sequence, as PostgreSQL does. That change may make it local or
 * replicated. The lock on a replicated sequence is not kept: a change by another node must not have to kick out everybody who has drawn a value.
 */
static SequenceInfo *
replicated_after_changes(Oid sequence)
{
	SequenceInfo *info;

	LockRelationOid(sequence, RowExclusiveLock);
	info = replicated(sequence);
	/* A command can lock the sequence without changing it. Neither that nor its rollback causes an invalidation. */
	if (info != NULL && info->is_locked != CheckRelationOidLockedByMe(sequence, ShareRowExclusiveLock, true))
	{
		info->valid = false;
		info = replicated(sequence);
	}
	sequence_was_replicated |= info != NULL;
	if (info != NULL)
		UnlockRelationOid(sequence, RowExclusiveLock);
	return info;
}

/* A sequence that the script has created may become local at its end, and must then continue. */
static bool
take_script_value(Oid sequence, int64 *value)
{
	SequenceInfo *info;

	if (!script_values_take(F_NEXTVAL, sequence, value))
		return false;
	if ((info = info_get(sequence)) != NULL && info->mine && *value >= info->min && *value <= info->max)
		row_set_local(sequence, (SequencePosition) {.last = *value, .called = true});
	return true;
}

Datum
nodedb_nextval(PG_FUNCTION_ARGS)
{
	Oid			sequence = PG_GETARG_OID(0);
	bool		identity = rewrite_is_identity(fcinfo->flinfo->fn_expr);
	SequenceInfo *info;
	int64		value;

	if (!identity)
		function_check_original(fcinfo, F_NEXTVAL);
	sequence_use_note_nextval(sequence);
	if (unlikely(script_values != NULL) && take_script_value(sequence, &value))
		PG_RETURN_INT64(value);
	while ((info = replicated_after_changes(sequence)) != NULL)
	{
		if (!identity)
			check_right(info, ACL_USAGE | ACL_UPDATE);
		check_writable("nextval()");
		if (draw(info, &value))
		{
			info->last = value;
			info->drawn = true;
			last_drawn = sequence;
			PG_RETURN_INT64(script_values_note(F_NEXTVAL, sequence, value));
		}
		CHECK_FOR_INTERRUPTS();
	}
	value = nextval_internal(sequence, !identity);
	last_drawn = InvalidOid;
	last_drawn_locally = sequence;
	/* currval() must not return an older value if the sequence becomes replicated again. */
	if ((info = info_get(sequence)) != NULL)
		info->drawn = false;
	PG_RETURN_INT64(value);
}

static int64
current_value(Oid sequence)
{
	SequenceInfo *info = sequences_active() ? replicated(sequence) : info_get(sequence);

	if (info == NULL || !info->drawn)
	{
		direct_before_read(sequence);
		return DatumGetInt64(DirectFunctionCall1(currval_oid, ObjectIdGetDatum(sequence)));
	}
	check_right(info, ACL_SELECT | ACL_USAGE);
	return info->last;
}

Datum
nodedb_currval(PG_FUNCTION_ARGS)
{
	Oid			sequence = PG_GETARG_OID(0);
	int64		value;

	function_check_original(fcinfo, F_CURRVAL);
	sequence_use_note_currval(sequence);
	if (script_values_take(F_CURRVAL, sequence, &value))
		PG_RETURN_INT64(value);
	PG_RETURN_INT64(script_values_note(F_CURRVAL, sequence, current_value(sequence)));
}

static int64
last_value(void)
{
	SequenceInfo *info = OidIsValid(last_drawn) ? info_get(last_drawn) : NULL;

	if (!OidIsValid(last_drawn))
		return DatumGetInt64(direct_lastval(last_drawn_locally));
	if (info == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("lastval is not yet defined in this session")));
	check_right(info, ACL_SELECT | ACL_USAGE);
	return info->last;
}

Datum
nodedb_lastval(PG_FUNCTION_ARGS)
{
	int64		value;

	function_check_original(fcinfo, F_LASTVAL);
	sequence_use_note_currval(InvalidOid);
	if (script_values_take(F_LASTVAL, InvalidOid, &value))
		PG_RETURN_INT64(value);
	PG_RETURN_INT64(script_values_note(F_LASTVAL, InvalidOid, last_value()));
}

static Datum
set_value(Oid sequence, int64 value, bool called)
{
	SequenceInfo *info = replicated_after_changes(sequence);

	if (info != NULL && read_schema_catch_up())	/* the privilege may have been revoked */
		info = replicated_after_changes(sequence);
	if (info == NULL)
	{
		(void) DirectFunctionCall3(setval3_oid, ObjectIdGetDatum(sequence), Int64GetDatum(value), BoolGetDatum(called));
		if (called && (info = info_get(sequence)) != NULL)
			info->last = value;
		PG_RETURN_INT64(value);
	}
	check_right(info, ACL_UPDATE);
	check_writable("setval()");
	read_schema_before_change();
	read_schema_before_commit();	/* a rollback does not undo setval() */
	if (value < info->min || value > info->max)
		ereport(ERROR,
				(errcode(ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE),
				 errmsg("setval: value %lld is out of bounds for sequence \"%s\" (%lld..%lld)", (long long) value, info->name,
						(long long) info->min, (long long) info->max)));
	if (info->mine)
		row_place(info, value, called);
	else
	{
		table_ask(sequence, ASK_SET, value, called);
		if (replicated_after_changes(sequence) == NULL)
			return DirectFunctionCall3(setval3_oid, ObjectIdGetDatum(sequence), Int64GetDatum(value), BoolGetDatum(called));
		if (ordered_applies(info))
			ordered_after_set(info);
		else if (nodedb_schema_wait > 0)	/* each node uses its old lease until it has applied the change */
			(void) wait_shown(HOLDER_GROUP, nodedb_watermark(HOLDER_GROUP), nodedb_schema_wait);
	}
	info->lookups++;			/* ends the running statement's batch */
	if (called)
	{
		info->last = value;
		info->drawn = true;
	}
	PG_RETURN_INT64(value);
}

Datum
nodedb_setval(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_SETVAL_REGCLASS_INT8);
	PG_RETURN_DATUM(set_value(PG_GETARG_OID(0), PG_GETARG_INT64(1), true));
}

Datum
nodedb_setval_called(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_SETVAL_REGCLASS_INT8_BOOL);
	PG_RETURN_DATUM(set_value(PG_GETARG_OID(0), PG_GETARG_INT64(1), PG_GETARG_BOOL(2)));
}
