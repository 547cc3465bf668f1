/*
 * copies_out.c: handles another node's request for a copy of this server. It decides whether to
 * send one, and provides the copy checkpoints, which only the raft worker can produce.
 *
 * The copy goes to the requesting node's registered address, not to the source of the request, so a
 * forged request obtains no data.
 */
#include "raft_worker/copies_internal.h"

#include "node/formats.h"
#include "node/serving_reason.h"
#include "state/member/major_upgrade.h"
#include "state/applier/stuck.h"

#define FRESH_MS 30000 /* then accept an older checkpoint, as the tables are idle */

#include "state/member/damage.h"
#include "state/worker/workers.h"

#include "storage/dsm.h"
#include "utils/memutils.h"

static BackgroundWorkerHandle *sender = NULL;
static dsm_segment *given = NULL;
static NdGroupId seeding = 0;
static uint64_t fresh = 0;
static TimestampTz seeding_since = 0;

static const WireMember *find_member(NdNodeId node)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == node && !nodedb_shared->members[i].leaving)
			return &nodedb_shared->members[i];
	return NULL;
}

/*
 * Return why a frozen group prevents a copy, or NULL. This is checked first, so that hours are not
 * spent sending files in vain.
 */
static const char *frozen_group_reason(void)
{
	const char *why = NULL;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (NdGroupId g = 1; g < raft_worker_groups() && why == NULL; g++)
		why = nodedb_groups[g].status.frozen;
	LWLockRelease(nodedb_shared->status_lock);
	return why;
}

/*
 * A node that has restarted cannot catch up before its groups commit again, and that may need the
 * receiver's log. So it sends a copy anyway if no member serves. The copy checkpoints show whether
 * its tables are recent enough, and group 0 whether they have diverged.
 */
static bool is_current_enough(NdNodeId receiver)
{
	const NodedbShared *s = nodedb_shared;
	const NodeGroupStatus *meta = &nodedb_groups[ND_GROUP_META].status;

	if (pg_atomic_read_u32(&nodedb_shared->caught_up))
		return true;
	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node != receiver && s->member_connected[i] &&
			s->member_health[i].seen.said.serving == SERVING_READY + 1)
			return false;
	return meta->raft.leader != 0 && meta->delivered >= meta->raft.commit;
}

bool copy_out_is_sending(void)
{
	return worker_is_running(&sender);
}

void copy_out_asked(uint64 request_id, const WireCopyMessage *m)
{
	const WireMember *to = find_member(m->node);
	const char *stopped;
	bool same = memcmp(m->key, copy_shared->out_key, sizeof(m->key)) == 0;

	if (to == NULL || to->node == nodedb_shared->self)
		copy_answer(request_id, m, WIRE_COPY_OVER, "it does not know the requesting node");
	else if (worker_is_running(&sender) && same)
		copy_answer(request_id, m, WIRE_COPY_OK, "");
	else if (m->total > 0)
		copy_answer(request_id, m, WIRE_COPY_OVER, "the copy is no longer in progress");
	else if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING ||
			 !is_current_enough(to->node) || stuck_now() ||
			 pg_atomic_read_u32(&copy_shared->wanted) || copy_shared->log_needs_copy)
		copy_answer(request_id, m, WIRE_COPY_OVER, "its own tables are not up to date");
	else if (major_upgrade_version_in(node_member_traits(rw.node, to->node),
									  major_upgrade_cluster_version()) != OWN_MAJOR)
		copy_answer(request_id, m, WIRE_COPY_OVER, "it runs another major version of PostgreSQL");
	else if (damage_table_count() > 0 || damage_tables_are_discarded())
		copy_answer(request_id, m, WIRE_COPY_OVER, "it has damaged tables");
	else if (damage_tied_table_count() > 0 && to->role != RAFT_VOTER)
		copy_answer(
			request_id, m, WIRE_COPY_OVER,
			"a table differs between its two replicas, so rebuild or remove the wrong one first");
	else if (worker_is_running(&sender))
		copy_answer(request_id, m, WIRE_COPY_LATER, "it is sending a copy to another node");
	else if ((stopped = frozen_group_reason()) != NULL)
		copy_answer(request_id, m, WIRE_COPY_OVER, stopped);
	else
	{
		memcpy(copy_shared->out_key, m->key, sizeof(m->key));
		strlcpy(copy_shared->out_address, to->address, sizeof(copy_shared->out_address));
		pg_atomic_write_u32(&copy_shared->seed_state, COPY_SEED_NONE);
		copy_begin(&copy_shared->out, to->node, COPY_CHECKPOINT);
		if (worker_start(WORKER_COPY_SENDER, InvalidOid, &sender))
			copy_answer(request_id, m, WIRE_COPY_OK, "");
		else
		{
			copy_trouble(&copy_shared->out, "no background worker is available "
											"(max_worker_processes)");
			copy_end(&copy_shared->out, COPY_FAILED);
			copy_answer(request_id, m, WIRE_COPY_LATER, "it has no background worker available");
		}
	}
}

/* ---- copy checkpoints ---- */

static void pass_checkpoint_to_sender(const NdBuf *seed)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);

	given = dsm_create(seed->len, DSM_CREATE_NULL_IF_MAXSEGMENTS);
	if (given != NULL)
	{
		dsm_pin_mapping(given);
		memcpy(dsm_segment_address(given), seed->data, seed->len);
		copy_shared->seed = dsm_segment_handle(given);
		copy_shared->seed_len = (uint32) seed->len;
		pg_write_barrier();
		pg_atomic_write_u32(&copy_shared->seed_state, COPY_SEED_GIVEN);
	}
	MemoryContextSwitchTo(old);
}

void copy_out_turn(void)
{
	CopySeedState state = (CopySeedState) pg_atomic_read_u32(&copy_shared->seed_state);
	NdBuf seed;
	NdStatus status;

	if (given != NULL && state != COPY_SEED_GIVEN)
	{
		dsm_detach(given);
		given = NULL;
	}
	if (state != COPY_SEED_WANTED)
		return;
	pg_read_barrier();
	if (copy_shared->seed_group != seeding)
	{
		seeding = copy_shared->seed_group;
		fresh = 0;
		seeding_since = GetCurrentTimestamp();
	}
	nd_buf_init(&seed);
	/* Damage that was found during the copy is in its files. */
	status = damage_table_count() > 0 ? ND_DAMAGED
									  : node_copy_checkpoint(rw.node, seeding, &fresh, &seed);
	if (status == ND_OK)
	{
		pass_checkpoint_to_sender(&seed);
		seeding = 0;
	}
	else if (status != ND_BUSY && status != ND_NOMEM)
	{
		/* The sender ends when it finds no segment. */
		copy_shared->seed = DSM_HANDLE_INVALID;
		pg_write_barrier();
		pg_atomic_write_u32(&copy_shared->seed_state, COPY_SEED_GIVEN);
	}
	else if (TimestampDifferenceExceeds(seeding_since, GetCurrentTimestamp(), FRESH_MS))
		fresh = 1;
	nd_buf_free(&seed);
}
