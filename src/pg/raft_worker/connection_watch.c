/*
 * connection_watch.c: watches the free connection slots of ordinary roles (connection_watch.h).
 *
 * Invariants:
 * 1. A full node is healthy. Only the HTTP checks and status() use the result.
 * 2. A node diverts clients only while another member is ready and has not reported being full.
 */
#include "connection_watch.h"

#include "changes.h"
#include "worker.h"

#include "state/member/health.h"
#include "state/member/serving.h"

#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "storage/proc.h"

#define SPARE_SLOTS_PERCENT 10
#define SPARE_SLOTS_MS 1000 /* a full node returns after it has had that many slots for so long */
#define ANY_SLOT_MS 10000	/* or at least one slot for so long */
#define REPORT_DELAY_MS 300 /* nodes that fill up together must first learn that of each other */

static bool has_free_slots(int count)
{
	return pg_have_free_procs(pg_reserved_connections() + count);
}

/* Without the delays, every client that leaves would attract a burst of new ones. */
static bool node_is_full(uint64 now_ms)
{
	static bool full = false;
	static uint64 exhausted_ms = 0;
	static uint64 scarce_ms = 0;
	int slots = MaxConnections - pg_reserved_connections();

	if (!has_free_slots(1))
	{
		full = true;
		exhausted_ms = scarce_ms = now_ms;
	}
	else if (full && !has_free_slots(Max(slots * SPARE_SLOTS_PERCENT / 100, 1)))
		scarce_ms = now_ms;
	full &= now_ms < scarce_ms + SPARE_SLOTS_MS && now_ms < exhausted_ms + ANY_SLOT_MS;
	return full;
}

static bool other_member_has_room(void)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (serving_watch_peer_is_ready(i) &&
			!nodedb_shared->member_health[i].seen.said.connections_full)
			return true;
	return false;
}

bool connection_watch_turn(void)
{
	static uint64 had_room_ms = 0;
	uint64 now_ms = serving_clock_ms();
	bool full = node_is_full(now_ms);

	if (!full)
		had_room_ms = now_ms;
	pg_atomic_write_u32(&nodedb_health->connections_full, full);
	pg_atomic_write_u32(&nodedb_health->diverts_clients,
						now_ms >= had_room_ms + REPORT_DELAY_MS && other_member_has_room());
	return full;
}
