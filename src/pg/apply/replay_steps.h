/*
 * replay_steps.h: the steps that the applier and its helper processes have in common: replaying one
 * part of a ticket, and rolling back after an error.
 */
#ifndef NODEDB_REPLAY_STEPS_H
#define NODEDB_REPLAY_STEPS_H

#include "apply.h"
#include "shmem.h"

/* Returns false if the entry should be skipped. It may also raise an error. */
typedef bool (*ReplayCheck)(const NodedbPart *part, const EntryHeader *header);

/*
 * Read a part's entry from the log. If `check` accepts it, replay its chunks and its body in the
 * current transaction. After an error, the caller must roll back.
 *
 * The raft worker locates chunks only for the holder of `replaying_applier` and for the mover, so
 * other processes must not pass an entry that has chunks.
 */
extern void replay_part(const NodedbPart *part, ApplyTables *tables, ReplayCheck check);

/* Call this in PG_CATCH(). It rolls back, switches to `context`, and copies the error there. */
extern ErrorData *replay_roll_back(MemoryContext context);

/*
 * Call a function that runs one transaction. Returns NULL, or the result of replay_roll_back().
 *
 * The caller holds cancel interrupts before and after the call, because a cancel between two
 * transactions would end the process. Only a cancel that arrives during the call has an effect.
 */
extern ErrorData *replay_try(void (*transaction)(void), MemoryContext context);

#endif
