/*
 * process_mode.h: what this process does with the log at the moment: a session's work, or the replay of others'.
 *
 * Set by the applier and the bulk appliers (apply/); asked by whatever must not happen while entries
 * are replayed.
 */
#ifndef NODEDB_PROCESS_MODE_H
#define NODEDB_PROCESS_MODE_H

#include "compat.h"

extern bool apply_active; /* this process replays: the access method captures nothing */
/*
 * Before its turn, by a bulk applier: rows of nodedb's own tables are refused, and schema changes
 * where there are several data groups.
 */
extern bool apply_ahead;
/* The applier: this is the only ticket of the transaction, and it is its turn. */
extern bool apply_alone;

/*
 * For what must not be begun again once it has gone far: raises an error; the applier begins again,
 * with apply_alone.
 */
pg_noreturn extern void apply_ask_alone(void);
extern bool apply_can_ask_alone; /* the applier, not a bulk applier */
extern bool apply_asked_alone;	 /* the applier puts it back */

#endif
