/*
 * handover.c: tells the host whether it may read at the commit index and validate the read later.
 *
 * A leader's commit index covers every acknowledged commit, unless a follower holds an offer
 * (offer.c) or another leader has been elected. The leader knows about offers, but can rule out a
 * successor only afterward, when a quorum confirms its term. A host that reads without a round
 * therefore validates those reads with a later round.
 *
 * After a leadership transfer there is no later round in that term. So with
 * RaftConfig.confirm_handover, the leader runs one last round before it sends TIMEOUT_NOW, which
 * validates all reads of the term.
 *
 * Invariants:
 * 1. raft_commit_covers() is false from the start of a transfer. The driver publishes that before
 *    the messages of the last round leave.
 * 2. A term counts as handed over only if that round was confirmed, and the transfer was still in
 *    progress when the leader stepped down. A transfer that is given up proves nothing about the
 *    reads that follow it.
 */
#include "raft_internal.h"

bool raft_commit_covers(const Raft *r)
{
	return raft_leads(r) != 0 && (r->offered <= r->commit || MUTANT(RAFT_COVERS_IGNORES_OFFER)) &&
		   (r->transferee == 0 || MUTANT(RAFT_COVERS_DURING_TRANSFER));
}

uint64_t raft_handed_over(const Raft *r)
{
	return r->handed_over;
}

void raft__handover_begin(Raft *r)
{
	if (!r->cfg.confirm_handover || r->transferee != 0)
		return;
	r->handover_round = r->round + 1;
	r->heartbeat_wanted = true;
}

bool raft__handover_ready(const Raft *r)
{
	return r->confirmed_round >= r->handover_round || MUTANT(RAFT_HANDOVER_UNCONFIRMED);
}

void raft__handover_end(Raft *r)
{
	if (r->cfg.confirm_handover && r->transferee != 0 && raft__handover_ready(r))
		r->handed_over = r->term;
}
