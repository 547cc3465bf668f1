/*
 * lease.c: leader leases.
 *
 * While the driver wants a lease, heartbeats request a promise of lease_us. A voter remembers when
 * its promise expires on its own clock, and reports the remaining time with each vote. A new leader
 * replicates at once, but commits nothing until the longest reported promise has expired. Elections
 * therefore need no other rules. A leader with promises from a quorum knows that no other leader
 * can commit before the lease expires.
 *
 * This holds because two quorums intersect, so every election winner has a vote from a voter that
 * promised. That vote came after the promise, because a voter ignores the old leader once it has
 * voted in a newer term.
 *
 * Invariants:
 * 1. A lease starts before the request is sent, and a promise starts when the request arrives.
 * 2. A lease expires 10% earlier than the promises, so clock rates may differ by that much. A clock
 *    must not stop while others run. This module cannot detect that, so the driver requests leases
 *    only where the clock is known to be suitable.
 * 3. A restarted replica has forgotten its promises, so it assumes that it made a full one at
 *    startup.
 * 4. A configuration change ends the lease before any peer receives the change. Two changes later,
 *    a quorum might not contain any voter that promised.
 */
#include "raft_internal.h"

static uint64_t clock_now_us(const Raft *r)
{
	return r->cfg.clock_us(r->cfg.clock_ctx);
}

static void extend_promise(Raft *r, uint64_t from)
{
	r->promised_until = raft__max(r->promised_until, from + r->cfg.lease_us);
}

void raft__lease_create(Raft *r, bool has_past)
{
	if (r->cfg.lease_us > 0 && has_past && !MUTANT(RAFT_LEASE_FORGOTTEN))
		extend_promise(r, clock_now_us(r));
}

void raft__lease_end(Raft *r)
{
	r->lease_until = 0;
	for (int i = 0; i < RAFT_LEASE_QUESTIONS; i++)
		r->questions[i] = (RaftLeaseQuestion){0, 0};
}

/* ---- voter ---- */

uint32_t raft__lease_promise(Raft *r, uint32_t asked_us)
{
	/* A longer promise than the one assumed at startup would not survive a restart. */
	if (asked_us == 0 || asked_us > r->cfg.lease_us)
		return 0;
	extend_promise(r, clock_now_us(r));
	return asked_us;
}

uint32_t raft__lease_left(const Raft *r)
{
	uint64_t at = r->promised_until > 0 ? clock_now_us(r) : 0;

	if (r->promised_until <= at || MUTANT(RAFT_LEASE_UNTOLD))
		return 0;
	return (uint32_t) (r->promised_until - at);
}

/* ---- candidate, and the new leader's wait for old promises ---- */

void raft__lease_heard(Raft *r, uint32_t left_us)
{
	if (left_us > 0 && r->cfg.lease_us > 0)
		r->held_until = raft__max(r->held_until, clock_now_us(r) + left_us);
}

void raft__lease_elected(Raft *r)
{
	raft__lease_end(r);
	/*
	 * A sole voter need not wait, because its predecessor's lease ended with the configuration
	 * change.
	 */
	if (r->n_voters > 1)
		raft__lease_heard(r, raft__lease_left(r));
}

bool raft__lease_holds_back(Raft *r)
{
	if (r->held_until == 0)
		return false;
	if (clock_now_us(r) < r->held_until)
		return true;
	r->held_until = 0;
	return false;
}

/* ---- leader ---- */

/* Return the length of the promise to request in the heartbeat round that starts now. */
uint32_t raft__lease_ask(Raft *r)
{
	uint64_t at;

	if (!r->lease_wanted || r->cfg.lease_us == 0)
		return 0;
	at = clock_now_us(r);
	r->questions[r->round % RAFT_LEASE_QUESTIONS] = (RaftLeaseQuestion){r->round, at};
	if (!MUTANT(RAFT_LEASE_NOT_OWN))
		extend_promise(r, at);
	return r->cfg.lease_us;
}

static uint64_t get_promised_round(const RaftPeer *p)
{
	return p->promised_round;
}

void raft__lease_answered(Raft *r, RaftPeer *p, const RaftMessage *m)
{
	uint64_t round;

	if (m->lease_us == 0 || m->context > r->round || r->cfg.lease_us == 0)
		return;
	p->promised_round = raft__max(p->promised_round, m->context);
	round = raft__quorum_value(r, r->round, get_promised_round);
	for (int i = 0; i < RAFT_LEASE_QUESTIONS; i++)
	{
		const RaftLeaseQuestion *q = &r->questions[i];
		uint64_t from = MUTANT(RAFT_LEASE_FROM_ANSWER) ? clock_now_us(r) : q->asked_at;

		if (q->round > 0 && q->round <= round)
			r->lease_until =
				raft__max(r->lease_until, from + r->cfg.lease_us - r->cfg.lease_us / 10);
	}
}

void raft_want_lease(Raft *r, bool wanted)
{
	if (wanted && !r->lease_wanted && r->state == RAFT_LEADER)
		r->heartbeat_wanted = true;
	r->lease_wanted = wanted;
}

uint64_t raft_leads(const Raft *r)
{
	return r->state == RAFT_LEADER && r->frozen == NULL && r->commit >= r->term_start ? r->term : 0;
}

uint64_t raft_lease(const Raft *r)
{
	bool settled = r->config->index <= r->commit && r->self_new;

	if (raft_leads(r) == 0 || !settled ||
		(r->offered > r->commit && !MUTANT(RAFT_LEASE_IGNORES_OFFER)))
		return 0;
	return r->lease_until;
}
