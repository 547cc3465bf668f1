/*
 * leader_reads.c: checks the reads that a leader's sessions make without a round (NodeLease.covers).
 *
 * A session could make such a read at any moment, so the checker runs whenever a client learns of an
 * entry and whenever a host publishes its state. Such a read may be stale only if a successor has
 * been elected, because validation then fails. A term with a stale read must not count as handed
 * over.
 */
#include "sim.h"

#include <inttypes.h>

static bool has_successor(const Ledger *ledger, uint64_t term)
{
	for (uint32_t i = 0; i < ledger->n_leaders; i++)
		if (ledger->leaders[i].term > term)
			return true;
	return false;
}

void leader_reads_check(Host *h, NdGroupId group)
{
	const Ledger *ledger = &h->sim->ledgers[group];
	const NodeLease *lease = &h->groups[group].lease;
	uint64_t *stale_term = &h->groups[group].stale_term;

	if (!h->up)
		return;
	if (lease->covers && lease->commit < ledger->read_floor)
	{
		*stale_term = lease->leads;
		if (!has_successor(ledger, lease->leads))
			sim_fail(h->sim, "leader reads",
					 "node %u group %u: a read without a round sees entries up to %" PRIu64
					 ", but %" PRIu64 " is known to a client",
					 h->id, group, lease->commit, ledger->read_floor);
	}
	if (*stale_term != 0 && lease->handed_over == *stale_term)
		sim_fail(h->sim, "leader reads",
				 "node %u group %u: term %" PRIu64
				 " counts as handed over, but a read in it was stale",
				 h->id, group, *stale_term);
}
