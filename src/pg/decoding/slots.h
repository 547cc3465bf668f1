/*
 * slots.h: replication slots of the cluster: each node has one of the name, and a consumer may go on at any.
 *
 * nodedb.slots has a row for each, and nodedb.slot_nodes one for each node that has it: `begins` is the
 * entry behind which that node's WAL has all changes. A new cluster that begins with the tables of another
 * one (adopt_cluster()) has other entries of the same numbers: its slots are none of the old ones. `made` tells
 * slots of one name apart that were made one after the other.
 */
#ifndef NODEDB_STREAM_SLOTS_H
#define NODEDB_STREAM_SLOTS_H

#include "nodedb.h"

typedef struct StreamSlot
{
	bool known;		  /* it is one of the cluster */
	bool is_here;	  /* ... and ready on this node */
	uint64 confirmed; /* by its consumer, wherever that was */
	uint64 begins;
} StreamSlot;

/* Raises an error where entries have no order of their own. */
extern void slots_check_groups(void);
/* In a transaction: older scripts of the extension do not have the tables. */
extern bool slots_exist(void);

/* In a walsender, which may be in a transaction or not. */
extern void slots_find(const char *name, StreamSlot *slot);
/* The slot of this node, which its consumer is about to use for the first time, becomes one of the cluster. */
extern void slots_adopt(const char *name, const char *plugin, uint64 done);
/* All nodes drop it; is_gone: here it is dropped already. */
extern void slots_drop(const char *name, bool is_gone);
/* Does a node that is connected still have a slot of this name? */
extern bool slots_remain(const char *name);
/* The highest entry whose effects the transaction's snapshot has. */
extern uint64 slots_entry_of_snapshot(void);

/* The consumer of this process's slot has everything up to an entry; the last one of interest that it was sent. */
extern void slots_confirm(uint64 entry, uint64 sent);
/* What it has, of a slot of this node. False: nobody has said anything since the start. */
extern bool slots_confirmed(const char *name, uint64 *entry, uint64 *sent);

#endif
