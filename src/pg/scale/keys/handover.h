/*
 * handover.h: handles a value of a global key that passes to a row of another shard.
 */
#ifndef NODEDB_KEYS_HANDOVER_H
#define NODEDB_KEYS_HANDOVER_H

#include "search.h"

#include "fmgr.h"

extern void handover_note_claim(uint64 hash);
/* Call this when all claims so far have been checked. */
extern void handover_note_checked(void);
extern void handover_forget(void);

/*
 * Call this when a row has given up its value. Returns a search for that value if another shard
 * has got it first and that order would do harm, and otherwise NULL.
 */
extern KeySearch *handover_find_overlap(Relation shard, const ShardKey *part, HeapTuple old,
										uint64 hash);

/* Replaces RI_FKey_noaction_del() and RI_FKey_noaction_upd(). */
extern Datum handover_no_action(PG_FUNCTION_ARGS);

#endif
