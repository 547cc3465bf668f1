/*
 * worker_slots.h: adds nodedb's own background worker slots to max_worker_processes.
 *
 * The configured value keeps the meaning that it has without nodedb: the slots for parallel queries
 * and other extensions. A user therefore never has to calculate a new value.
 *
 * Invariant: the same configuration gives the same value at startup and at every reload, so a
 * reload does not report a pending restart.
 */
#ifndef NODEDB_WORKER_SLOTS_H
#define NODEDB_WORKER_SLOTS_H

/* Add the slots. Call this before any worker is registered. */
extern void worker_slots_reserve(void);

/*
 * How many more optional workers may start. They leave some slots free for the workers that a
 * statement needs. The result is negative if fewer than those are free.
 */
extern int worker_slots_for_optional(void);

/* How many branches may run on this node at once. */
extern int worker_slots_branches_max(void);
/* How many of max_worker_processes were added for branches. */
extern int worker_slots_for_branches(void);

#endif
