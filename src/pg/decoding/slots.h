/*
 * slots.h: cluster-wide replication slots. Every node has a local slot with the same name, so a
 * consumer can continue on any node.
 *
 * nodedb.slots has a row for each slot, and nodedb.slot_nodes has a row for each node that has the
 * slot. The node's WAL contains all changes after the entry `begins`. `made` distinguishes
 * successive slots with the same name. A node's row is inserted before its slot is created, and is
 * deleted only after the slot is gone, because a slot without a row counts as a user's.
 *
 * A cluster created by adopt_cluster() reuses entry indexes for different entries, so it does not
 * inherit the old cluster's slots.
 */
#ifndef NODEDB_DECODING_SLOTS_H
#define NODEDB_DECODING_SLOTS_H

#include "nodedb.h"

typedef struct ClusterSlot
{
	bool known;			/* the slot is cluster-wide */
	bool uses_barriers; /* it was created in a cluster with several data groups */
	bool is_here;		/* it is ready on this node */
	bool is_being_made; /* a local slot with its name has no known start yet */
	bool is_dropped;	/* it is not known, but this node has yet to drop its local slot */
	uint64 made;
	uint64 confirmed; /* last entry that the consumer confirmed, on any node */
	uint64 begins;
} ClusterSlot;

/* Wait until this node has the commits that a read would see, which a new slot must not send. */
extern void slots_await_earlier_commits(void);
/* Whether a slot that is created now uses barriers, because there are several data groups. */
extern bool slots_need_barriers(void);
/* Whether they are needed, but the extension's version lacks them. This works like slots_find(). */
extern bool slots_lack_barriers(void);
pg_noreturn extern void slots_refuse_old_version(void);
/* Raise the error for a slot without barriers in a cluster that has several data groups by now. */
pg_noreturn extern void slots_refuse_added_groups(const char *name);
/* An SQL expression for whether the row `s` of nodedb.slots uses barriers. */
extern const char *slots_barriers_column(void);
/* Insert the row of a new slot, and return its `made`. Requires an SPI connection. */
extern int64 slots_insert(const char *name, const char *plugin, uint64 confirmed);
/* Whether the slot tables exist, which older extension versions lack. Call in a transaction. */
extern bool slots_exist(void);

/* Call the function with an SPI connection, in the current transaction or in a new one. */
extern void slots_run(void (*what)(void *arg), void *arg);
/* Look up a slot's latest state. This works inside or outside a transaction, also in a walsender. */
extern void slots_find(const char *name, ClusterSlot *slot);
/* The same for a consumer. Raises 42704 for a dropped slot, which could repeat its changes. */
extern void slots_find_for_consumer(const char *name, ClusterSlot *slot);
/* Make a local slot cluster-wide. Its consumer has the entries up to `done`. Returns `made`. */
extern int64 slots_adopt(const char *name, const char *plugin, uint64 done);
/* Drop the slot on all nodes. is_gone says that this node has already dropped it. */
extern void slots_drop(const char *name, bool is_gone);
/*
 * Wait a few seconds at most, until no connected node has a slot with this name. Call this after the
 * drop has committed, outside a transaction or at READ COMMITTED.
 */
extern void slots_await_drop(const char *name);
/* Raise an error if a new local slot with this name would be taken for a cluster-wide one. */
extern void slots_check_new_name(const char *name);
/* The highest entry that is visible in the transaction's snapshot. */
extern uint64 slots_entry_of_snapshot(void);

/* Temporary slots and table synchronization slots are short-lived, so they stay node-local. */
extern bool slots_mine_is_transient(void);
/* Whether a consumer has ever streamed from this node's slot. Release 0.6 did not record that. */
extern bool slots_has_streamed(const char *name);
extern void slots_mark_as_streamed(const char *name);

#endif
