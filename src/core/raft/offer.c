/*
 * offer.c: lets a follower commit its own proposals one round trip earlier.
 *
 * A follower normally learns of a commit two round trips after it has forwarded a proposal: one to
 * receive the entry, and one to acknowledge it and receive the commit index. But if the leader and
 * this follower form a quorum, as with three voters, the entry is committed as soon as it is durable
 * on both. So when the leader has flushed an entry that a follower waits for, it sends an offer:
 * "commit up to this index when it is durable on your disk". The offer replaces the message that
 * would have reported the commit.
 *
 * The follower may then acknowledge a commit to its client before the leader knows of it. Until the
 * leader's commit index reaches the offer, that index does not cover everything that has been
 * acknowledged. raft_commit_bound() does.
 *
 * Invariants:
 * 1. An offer covers only entries that are durable on the leader. The leader has committed an entry
 *    of its term, so every uncommitted entry is of that term (thesis, 3.6.2), and the lease of its
 *    predecessor has expired.
 * 2. The leader and the follower form a quorum of a committed configuration. A later configuration
 *    follows the offered entries in the log, so every candidate that uses it has them.
 * 3. A follower commits only offered entries that are matched and durable, and only in the term of
 *    the offer. It has therefore not voted in a later term without them.
 * 4. Read indexes cover every offer that was made before the read began (readindex.c). There is no
 *    lease while an offer is above the commit index.
 * 5. A lost offer only costs time, because the next tick reports the commit.
 */
#include "raft_internal.h"

void raft_allow_offers(Raft *r, bool allowed)
{
	r->offers_allowed = allowed;
}

uint64_t raft_commit_bound(const Raft *r)
{
	return raft__max(r->commit, r->offered);
}

/* ---- leader ---- */

/* Return the index to offer to this peer now, or 0. */
static uint64_t index_to_offer(Raft *r, const RaftPeer *p)
{
	uint64_t durable = MUTANT(RAFT_OFFER_UNDURABLE) ? r->log.last : r->log.durable;
	/* Repeating another peer's offer delays no reader, so it is always allowed. */
	uint64_t limit = r->offers_allowed ? durable : r->offered;
	uint64_t index = raft__min(raft__min(limit, p->wanted_commit), p->next - 1);

	if (index <= raft__max(r->commit, p->offered) || p->state != PEER_REPLICATE)
		return 0;
	if (r->commit < r->term_start && !MUTANT(RAFT_OFFER_BEFORE_COMMIT))
		return 0;
	if (r->config->index > r->commit)
		return 0;
	return raft__is_quorum_with(r, p->node) || MUTANT(RAFT_OFFER_NO_QUORUM) ? index : 0;
}

void raft__offer_check(Raft *r)
{
	for (uint32_t i = 0; r->state == RAFT_LEADER && !r->send_wanted && i < r->n_peers; i++)
		r->send_wanted = index_to_offer(r, &r->peers[i]) != 0;
}

void raft__offer_send(Raft *r, RaftPeer *p)
{
	uint64_t index = index_to_offer(r, p);
	RaftMessage m;

	if (index == 0)
		return;
	m = raft__message(r, RAFT_MSG_APPEND, p->node);
	m.index = index;
	m.log_term = raft__term(&r->log, index);
	m.commit = r->commit;
	m.hint_index = index;
	if (!raft__send(r, &m))
		return;
	p->told_commit = r->commit;
	p->offered = index;
	r->offered = raft__max(r->offered, index);
}

/* ---- follower ---- */

void raft__offer_accept(Raft *r)
{
	uint64_t durable = MUTANT(RAFT_OFFER_TAKEN_UNDURABLE) ? r->log.last : r->log.durable;

	raft__advance_commit(r, raft__min(r->offer, durable));
}
