/*
 * process_mode.h: whether this process is running a session's work or applying other nodes' log
 * entries.
 *
 * The applier and the bulk appliers set these flags (apply/). Code that must not run while entries
 * are being applied checks them.
 */
#ifndef NODEDB_PROCESS_MODE_H
#define NODEDB_PROCESS_MODE_H

#include "compat.h"

extern bool apply_active; /* applying entries, so the access method captures nothing */
/*
 * A bulk applier is applying a transaction speculatively. Without apply_prepares, changes to nodedb's
 * internal tables are refused, and so are schema changes if there are several data groups.
 */
extern bool apply_ahead;
/* ... and the origin waits for the result of its schema change, so its client will see an error. */
extern bool apply_prepares;
/* The applier's transaction contains only this ticket, and the ticket is at the turnstile. */
extern bool apply_alone;

/* Set apply_active for one call in any process. Pass the result to apply_mode_end(). */
extern bool apply_mode_begin(void);
extern void apply_mode_end(bool was_active);
/* End such a call after a FATAL error, so that a session's abort is not taken for an applier's. */
extern void apply_mode_at_exit(void);

/*
 * Raise an error that makes the applier retry the entry with apply_alone set. Call this before work
 * that must not be repeated or batched.
 */
pg_noreturn extern void apply_ask_alone(void);
extern bool apply_can_ask_alone; /* the applier, or a bulk applier that prepares */
extern bool apply_asked_alone;	 /* the applier resets it */

#endif
