/*
 * members.c: nodedb.health, nodedb.ready() and nodedb.may_stop(): the members' state as this node
 * sees it.
 */
#include "nodedb.h"

#include "state/member/serving.h"
#include "shmem.h"
#include "views.h"

#include "access/htup_details.h"
#include "fmgr.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_show_health);
PG_FUNCTION_INFO_V1(nodedb_may_stop);
PG_FUNCTION_INFO_V1(nodedb_ready);
PG_FUNCTION_INFO_V1(nodedb_show_readiness);

typedef struct MemberSnapshot
{
	NodeMember member;
	NodedbMemberHealth health;
	bool connected;
	bool self;
} MemberSnapshot;

/* Copy the members, so that no palloc() runs under the lock. */
static MemberSnapshot *copy_members(uint32 *n)
{
	const NodedbShared *s = nodedb_shared;
	MemberSnapshot *seen = palloc(sizeof(MemberSnapshot) * RAFT_MEMBERS_MAX);
	const char *doubt = serving_doubt_about_members();

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	*n = s->n_members;
	for (uint32 i = 0; i < *n; i++)
		seen[i] = (MemberSnapshot){.member = s->members[i],
								   .health = s->member_health[i],
								   .connected = s->member_connected[i],
								   .self = s->members[i].node == s->self};
	LWLockRelease(nodedb_shared->status_lock);
	for (uint32 i = 0; doubt != NULL && i < *n; i++)
	{
		NodedbMemberHealth *health = &seen[i].health;

		if (health->may_stop)
			snprintf(health->why, sizeof(health->why), "this node cannot tell, because it %s",
					 doubt);
		health->may_stop = false;
	}
	return seen;
}

/* A ServingReason, or a number that only a newer version knows. */
static uint32 reason_of(const MemberSnapshot *s)
{
	uint32 reason = s->self ? serving_check().reason : member_health_reason(&s->health.seen);

	if (s->health.seen.is_awaited)
		reason = SERVING_STARTING;
	/* The drain mark can arrive before the member's report. */
	return !s->self && reason == SERVING_READY && s->member.drained > 0 ? SERVING_DRAINED : reason;
}

static const char *state_of(const MemberSnapshot *s)
{
	const MemberHealth *h = &s->health.seen;
	uint32 reason = reason_of(s);

	if (s->self && reason == SERVING_REMOVED)
		return serving_reason_code(reason);
	if (s->member.leaving)
		return "leaving";
	if (!s->connected)
		return s->member.drained > 0 ? "drained, away" : "away";
	if (s->member.drained > 0)
		return h->said.drained && h->said.leads + h->said.clients == 0 ? "drained" : "draining";
	if (!serving_reason_is_healthy(reason))
		return serving_reason_code(reason);
	if (h->flaps)
		return "flapping";
	return s->member.role == RAFT_VOTER || s->member.learns ? "working" : "joining";
}

static Datum milliseconds(double us)
{
	return Float8GetDatum(us / 1000);
}

Datum nodedb_show_health(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	uint32 n;
	MemberSnapshot *seen;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	seen = copy_members(&n);
	for (uint32 i = 0; i < n; i++)
	{
		const MemberSnapshot *s = &seen[i];
		const MemberHealth *h = &s->health.seen;
		Datum values[12] = {
			Int32GetDatum((int32) s->member.node),
			CStringGetTextDatum(s->member.name),
			CStringGetTextDatum(state_of(s)),
			BoolGetDatum(s->health.may_stop),
			CStringGetTextDatum(s->health.why),
			Int32GetDatum((int32) h->said.leads),
			Int32GetDatum((int32) h->said.clients),
			Int64GetDatum((int64) h->said.lag),
			milliseconds(h->latency_us),
			milliseconds((double) h->clock_us),
			milliseconds(h->said.disk_us),
			Int64GetDatum((int64) h->lost),
		};
		bool nulls[12] = {false};

		/* A disconnected member, or one of an older version, does not report these columns. */
		for (int k = 5; k <= 10; k++)
			nulls[k] = !s->connected || !h->known;
		nulls[8] |= h->latency_us == 0;
		nulls[9] |= h->latency_us == 0;
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}

/* may_stop(node_id int, OUT may_stop boolean, OUT reason text); null: this node */
Datum nodedb_may_stop(PG_FUNCTION_ARGS)
{
	TupleDesc desc;
	Datum values[2];
	bool nulls[2] = {false};
	uint32 n;
	MemberSnapshot *seen;

	require_loaded();
	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	seen = copy_members(&n);
	for (uint32 i = 0; i < n; i++)
	{
		if (PG_ARGISNULL(0) ? !seen[i].self : (int32) seen[i].member.node != PG_GETARG_INT32(0))
			continue;
		values[0] = BoolGetDatum(seen[i].health.may_stop);
		values[1] = CStringGetTextDatum(seen[i].health.why);
		PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls)));
	}
	if (PG_ARGISNULL(0))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server is not a node of a cluster")));
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
					errmsg("there is no node %d in the cluster", PG_GETARG_INT32(0)),
					errhint("See nodedb.nodes.")));
}

/* ready(OUT ready boolean, OUT reason text, OUT detail text) */
Datum nodedb_ready(PG_FUNCTION_ARGS)
{
	Serving serving = serving_check();
	Datum values[3] = {BoolGetDatum(serving.ready), CStringGetTextDatum(serving.code),
					   CStringGetTextDatum(serving.detail)};
	bool nulls[3] = {false, serving.ready, serving.ready};
	TupleDesc desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls)));
}

/* show_readiness(OUT node_id int, OUT ready boolean, OUT reason text), for nodedb.nodes */
Datum nodedb_show_readiness(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	uint32 n;
	MemberSnapshot *seen;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	seen = copy_members(&n);
	for (uint32 i = 0; i < n; i++)
	{
		uint32 reason = reason_of(&seen[i]);
		bool reachable = seen[i].connected;
		bool ready = reachable && reason == SERVING_READY;
		Datum values[3] = {
			Int32GetDatum((int32) seen[i].member.node), BoolGetDatum(ready),
			CStringGetTextDatum(reachable ? serving_reason_code(reason) : "unreachable")};
		bool nulls[3] = {false, false, ready};

		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
