/*
 * views.c: SQL functions that show the cluster: copies of what the raft worker publishes in shared memory.
 */
#include "nodedb.h"

#include "apply/prefetch.h"
#include "state/applier/parallel_appliers.h"
#include "operate/compare/compare.h"
#include "state/commit/read_index.h"
#include "locks/shared.h"
#include "state/commit/turnstile.h"
#include "wait.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/member/serving.h"
#include "shmem.h"
#include "metrics.h"
#include "util/rights.h"
#include "views.h"

#include "catalog/pg_authid.h"
#include "catalog/pg_type.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_show_nodes);
PG_FUNCTION_INFO_V1(nodedb_show_groups);
PG_FUNCTION_INFO_V1(nodedb_applied_index);
PG_FUNCTION_INFO_V1(nodedb_wait_applied);

/* May the caller of the SQL function know why? Who is no SQL function may. */
static bool sees_reasons = true;

void require_loaded(void)
{
	if (nodedb_shared == NULL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("nodedb must be loaded at server start"),
						errhint("Add nodedb to shared_preload_libraries and restart the server.")));
	/* Looked up before a lock is taken. */
	sees_reasons = has_privs_of_role(GetUserId(), ROLE_PG_MONITOR);
}

const char *member_state_text(MemberState state)
{
	switch (state)
	{
		case MEMBER_NONE:
			return "not in a cluster";
		case MEMBER_STARTING:
			return "starting";
		case MEMBER_RUNNING:
			return "running";
		case MEMBER_QUARANTINED:
			return "QUARANTINED";
		case MEMBER_FAILED:
			return "FAILED";
		case MEMBER_WITNESS:
			return "witness";
	}
	return "?";
}

bool may_see_reasons(void)
{
	return sees_reasons;
}

const char *member_state_reason(void)
{
	return sees_reasons ? nodedb_shared->state_text : REASON_IS_HIDDEN;
}

static NdGroupId check_group(int32 group)
{
	require_loaded();
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_STARTING)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("this node is starting: its replicated log is not ready yet"),
						errhint("Try again in a moment.")));
	if (group < 0 || group >= pg_atomic_read_u32(&nodedb_shared->n_groups))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("there is no group %d on this node", group),
						errhint("See nodedb.groups.")));
	return (NdGroupId) group;
}

Datum nodedb_show_nodes(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	uint32 n;
	NodeMember *members;
	bool *connected;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	members = palloc(sizeof(NodeMember) * RAFT_MEMBERS_MAX);
	connected = palloc(sizeof(bool) * RAFT_MEMBERS_MAX);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	n = nodedb_shared->n_members;
	memcpy(members, nodedb_shared->members, sizeof(NodeMember) * n);
	memcpy(connected, nodedb_shared->member_connected, sizeof(bool) * n);
	LWLockRelease(nodedb_shared->status_lock);
	for (uint32 i = 0; i < n; i++)
	{
		Datum values[6];
		bool nulls[6] = {false};

		/* nodedb's own queries list the nodes that must report, build or compare something. A witness does none of that. */
		if (members[i].witness && rights_are_nodedbs())
			continue;
		values[0] = Int32GetDatum((int32) members[i].node);
		values[1] = CStringGetTextDatum(members[i].name);
		values[2] = CStringGetTextDatum(members[i].address);
		values[3] = CStringGetTextDatum(members[i].leaving				? "leaving"
										: members[i].role == RAFT_VOTER ? "voter"
																		: "learner");
		values[4] = BoolGetDatum(members[i].node == nodedb_shared->self);
		values[5] = BoolGetDatum(connected[i]);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}

static const char *role_text(RaftState state)
{
	switch (state)
	{
		case RAFT_FOLLOWER:
			return "follower";
		case RAFT_PRECANDIDATE:
			return "precandidate";
		case RAFT_CANDIDATE:
			return "candidate";
		case RAFT_LEADER:
			return "leader";
	}
	return "?";
}

/* Set the state in a row of nodedb.groups, unless it already shows a problem. */
static void show_no_majority(Datum *values)
{
	if (strcmp(TextDatumGetCString(values[13]), "ok") == 0)
		values[13] = CStringGetTextDatum("no majority");
}

/* Adjust a row of nodedb.groups for a group that only some nodes hold. Returns the number of replicas. */
static uint32 show_placed_group(NdGroupId group, Datum *values, bool *nulls, Datum *replicas)
{
	NodeGroupReplicas all;
	bool is_unavailable;

	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
		replicas[i] = Int32GetDatum((int32) all.replicas[i].node);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	is_unavailable = replica_status_is_unavailable(group);
	LWLockRelease(nodedb_shared->status_lock);
	if (is_unavailable)
		show_no_majority(values);
	/* After a restart without a majority, the placement can be older than the rows. */
	if (all.has_log || (is_unavailable && replicas_local_state(group) == REPLICA_READY))
		return all.count;
	/* The columns from term to certifier_checksum describe this node's log. */
	for (int i = 2; i <= 12; i++)
		nulls[i] = i != 3;
	values[3] = CStringGetTextDatum("remote");
	values[1] = Int32GetDatum((int32) all.leader);
	nulls[1] = all.leader == 0;
	return all.count;
}

/* The raft worker publishes the leader and the members of a sequencer whose log this node lacks. */
static void show_remote_sequencer(const NodeGroupStatus *gs, Datum *values, bool *nulls)
{
	for (uint32 i = 0; i < gs->n_replicas; i++)
		if (gs->replicas[i] == nodedb_shared->self)
			return;
	if (gs->n_replicas == 0)
		return;
	for (int i = 2; i <= 12; i++)
		nulls[i] = i != 3;
	values[3] = CStringGetTextDatum("remote");
}

static void show_group(ReturnSetInfo *rsinfo, const char *kind, const NodeGroupStatus *gs,
					   uint64 applied, uint64 durable)
{
	MemberState state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
	Datum values[16];
	bool nulls[16] = {false};
	Datum replicas[RAFT_MEMBERS_MAX];
	uint32 n_replicas = gs->n_replicas;

	values[0] = Int32GetDatum((int32) gs->group);
	values[1] = Int32GetDatum((int32) gs->raft.leader);
	nulls[1] = gs->raft.leader == 0;
	values[2] = Int64GetDatum((int64) gs->raft.term);
	values[3] = CStringGetTextDatum(role_text(gs->raft.state));
	values[4] = Int64GetDatum((int64) gs->raft.first_index);
	values[5] = Int64GetDatum((int64) gs->raft.last_index);
	values[6] = Int64GetDatum((int64) gs->raft.commit);
	values[7] = Int64GetDatum((int64) applied);
	values[8] = Int64GetDatum((int64) durable);
	values[9] = Int64GetDatum(gs->raft.commit > applied ? (int64) (gs->raft.commit - applied) : 0);
	values[10] = Int64GetDatum((int64) gs->certifier.keys);
	values[11] = Int64GetDatum((int64) gs->certifier.reservations);
	values[12] =
		CStringGetTextDatum(psprintf("%016llx at %llu", (unsigned long long) gs->certifier_checksum,
									 (unsigned long long) gs->checksum_index));
	values[13] = CStringGetTextDatum(
		gs->frozen											 ? "frozen"
		: gs->alarm											 ? "alarm"
		: state != MEMBER_RUNNING && state != MEMBER_WITNESS ? member_state_text(state)
		: serving_check().reason == SERVING_NOT_APPLYING	 ? "not applying"
															 : "ok");
	values[14] = CStringGetTextDatum(kind);
	for (uint32 i = 0; i < gs->n_replicas; i++)
		replicas[i] = Int32GetDatum((int32) gs->replicas[i]);
	if (gs->group == ND_GROUP_SEQUENCER && serving_lacks_sequencer())
		show_no_majority(values);
	if (gs->group == ND_GROUP_SEQUENCER)
		show_remote_sequencer(gs, values, nulls);
	else if (replica_status_is_placed(gs->group))
		n_replicas = show_placed_group(gs->group, values, nulls, replicas);
	values[15] = PointerGetDatum(
		construct_array(replicas, n_replicas, INT4OID, sizeof(int32), true, TYPALIGN_INT));
	tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
}

Datum nodedb_show_groups(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	NodeGroupStatus gs;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	for (uint32 g = 0; g < pg_atomic_read_u32(&nodedb_shared->n_groups); g++)
	{
		uint64 applied = nodedb_watermark(g);

		LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
		gs = nodedb_groups[g].status;
		LWLockRelease(nodedb_shared->status_lock);
		gs.group = g;
		show_group(rsinfo, g == ND_GROUP_META ? "metadata" : "data", &gs, applied,
				   pg_atomic_read_u64(&nodedb_groups[g].durable));
	}
	if (!nodedb_shared->has_sequencer)
		return (Datum) 0;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	gs = nodedb_shared->sequencer;
	LWLockRelease(nodedb_shared->status_lock);
	/* It has no effect on tables: what is delivered is applied, and the log alone is durable. */
	show_group(rsinfo, "sequencer", &gs, gs.delivered, gs.delivered);
	return (Datum) 0;
}

void activity_metrics(MetricSink sink, void *arg)
{
	NodedbShared *s = nodedb_shared;

	{
		const struct
		{
			const char *name;
			uint64 value;
			const char *help;
		} metrics[] = {
			{"nodedb_member_state", pg_atomic_read_u32(&s->member_state),
			 "0 no cluster, 1 starting, 2 running, 3 quarantined, 4 failed"},
			{"nodedb_commits_local_total", pg_atomic_read_u64(&s->commits_local),
			 "transactions of this node's clients that committed through the "
			 "replicated log"},
			{"nodedb_entries_applied_total", pg_atomic_read_u64(&s->commits_applied),
			 "log entries that the applier has applied to this node's tables"},
			{"nodedb_conflicts_total", pg_atomic_read_u64(&s->aborts_conflict),
			 "transactions of this node's clients that failed certification (40001)"},
			{"nodedb_statement_retries_total", pg_atomic_read_u64(&s->retries),
			 "automatic statement retries after a conflict"},
			{"nodedb_statements_retried_total", pg_atomic_read_u64(&s->retried),
			 "statements that committed after an automatic retry"},
			{"nodedb_retry_reservations_total", pg_atomic_read_u64(&s->retry_reservations),
			 "retries that locked their rows first"},
			{"nodedb_handed_over_total", pg_atomic_read_u64(&s->handed_over),
			 "certified transactions that the applier applied because their backend "
			 "failed"},
			{"nodedb_kicked_total", pg_atomic_read_u64(&s->kicked),
			 "local transactions aborted in favor of a replicated transaction (40001)"},
			{"nodedb_lost_early_total", pg_atomic_read_u64(&s->lost_early),
			 "proposed local transactions that failed early because they were certain "
			 "to lose a conflict (40001)"},
			{"nodedb_demoted_total", pg_atomic_read_u64(&s->demoted),
			 "proposed local transactions that were rolled back locally in favor of a "
			 "replicated transaction (40003)"},
			{"nodedb_apply_retries_total", pg_atomic_read_u64(&s->apply_retries),
			 "batches that the applier rolled back and retried"},
			{"nodedb_prefetched_pages_total", prefetch_page_count(),
			 "pages that were requested from the disk ahead of the applier"},
			{"nodedb_parallel_applied_total", pg_atomic_read_u64(&parallel_counters()->applied),
			 "log entries that parallel appliers have applied"},
			{"nodedb_parallel_fallbacks_total", pg_atomic_read_u64(&parallel_counters()->fallbacks),
			 "times that parallel appliers rolled back and left their entries to the applier"},
			{"nodedb_parallel_serial_microseconds_total",
			 pg_atomic_read_u64(&parallel_counters()->serial_us),
			 "processor time of parallel appliers that had to follow the previous commit"},
			{"nodedb_bulk_applied_total", pg_atomic_read_u64(&s->bulk_applied),
			 "large transactions from other nodes that were applied speculatively"},
			{"nodedb_bulk_given_up_total", pg_atomic_read_u64(&s->bulk_given_up),
			 "speculatively applied large transactions that did not commit or "
			 "were rolled back to release their locks"},
			{"nodedb_read_rounds_total", read_index_count(),
			 "ReadIndex rounds that this node has started, each shared by all waiting sessions"},
			{"nodedb_scrub_rounds_total", pg_atomic_read_u64(&s->scrub_rounds),
			 "completed verification passes over the whole log"},
			{"nodedb_scrub_bytes_total", pg_atomic_read_u64(&s->scrub_bytes),
			 "bytes of the log that were reread and verified"},
			{"nodedb_log_damages_total", pg_atomic_read_u64(&s->log_damages),
			 "damaged locations found in the log; the server log has the file and "
			 "offset"},
			{"nodedb_compared_ranges_total", pg_atomic_read_u64(&compare_shared->ranges),
			 "table ranges that were read for comparison with other nodes"},
			{"nodedb_compare_missed_total", pg_atomic_read_u64(&compare_shared->missed),
			 "table ranges that were skipped because this node could not "
			 "read them in time or the schema changed"},
			{"nodedb_compare_differences_total", pg_atomic_read_u64(&compare_shared->differences),
			 "table ranges that differed between this node and the node "
			 "that it was compared with"},
			{"nodedb_sequencer_ordered", pg_atomic_read_u64(&s->sequencer_ordered),
			 "multi-group transactions that the cluster has ordered, as far as "
			 "this node knows"},
			{"nodedb_sequencer_decided", pg_atomic_read_u64(&s->sequencer_decided),
			 "multi-group transactions that the cluster has decided, as far as "
			 "this node knows"},
			{"nodedb_sequencer_unfinished", pg_atomic_read_u64(&s->sequencer_unfinished),
			 "multi-group transactions whose outcome is not yet in the "
			 "logs of all their groups"},
			{"nodedb_lock_requests_total", pg_atomic_read_u64(&lock_shared->requests),
			 "cluster-wide row and table locks that were requested from a leader"},
			{"nodedb_turn_spun_total", turnstile_handover_count(TURNSTILE_SPUN),
			 "commits that waited for the previous commit on an idle core"},
			{"nodedb_turn_spun_microseconds_total", turnstile_handover_us(TURNSTILE_SPUN),
			 "time in which commits that waited on an idle core kept later ones waiting"},
			{"nodedb_turn_slept_total", turnstile_handover_count(TURNSTILE_SLEPT),
			 "commits that the previous commit had to wake"},
			{"nodedb_turn_slept_microseconds_total", turnstile_handover_us(TURNSTILE_SLEPT),
			 "time in which commits that had to be woken kept later ones waiting"},
			{"nodedb_tickets_open",
			 pg_atomic_read_u64(&s->tickets_end) - pg_atomic_read_u64(&s->turn),
			 "committed entries not yet applied on this node"},
		};

		for (int i = 0; i < lengthof(metrics); i++)
			sink(arg, metrics[i].name, metrics[i].value, metrics[i].help);
	}
}

Datum nodedb_applied_index(PG_FUNCTION_ARGS)
{
	NdGroupId group = check_group(PG_GETARG_INT32(0));

	if (replicas_group_is_remote(group))
		PG_RETURN_NULL();
	PG_RETURN_INT64((int64) nodedb_watermark(group));
}

Datum nodedb_wait_applied(PG_FUNCTION_ARGS)
{
	NdGroupId group = check_group(PG_GETARG_INT32(0));

	if (replicas_group_is_remote(group))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this node has no replica of group %u", group),
				 errhint("Call the function on a node that nodedb.replicas lists for the group.")));
	wait_watermark(group, (uint64) PG_GETARG_INT64(1), PG_GETARG_INT32(2));
	PG_RETURN_VOID();
}
