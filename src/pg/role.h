/*
 * role.h: what this process does with the log at the moment: a session's work, or the replay of others'.
 *
 * Set by the applier and the bulk appliers (apply/); asked by whatever must not happen while entries
 * are replayed.
 */
#ifndef NODEDB_ROLE_H
#define NODEDB_ROLE_H

#include "compat.h"

#include "executor/tuptable.h"
#include "nodes/lockoptions.h"
#include "utils/relcache.h"

extern bool apply_active; /* this process replays: the access method captures nothing */
/*
 * Before its turn, by a bulk applier: rows of nodedb's own tables are refused, and schema changes
 * where there are several data groups.
 */
extern bool apply_ahead;
/*
 * This process runs statements of another node's client (branch/): it is a session, though
 * PostgreSQL takes it for a worker.
 */
extern bool branch_serves;
/* ... and the last one has failed, for it needs the client's own session. */
extern bool branch_is_wrong_place;
/* The transaction has done there what no write set tells: it cannot go on in another process. */
extern LocalTransactionId branch_bound;
/* A statement is being started whose rows another node reads and changes: here it does nothing. */
extern bool runs_elsewhere;
/*
 * Before this process changes a distributed table: has another node the transaction? Then it comes back,
 * or an error is raised. NULL: the module is not there.
 */
extern void (*role_come_home)(Relation rel);
/*
 * Before heap changes or locks a row: waits for who has it on other nodes. False: there is one, and
 * nobody was to wait. NULL: the module is not there.
 *
 * tid   the row as it is; NULL: it is inserted
 * next  as it will be; NULL: it is deleted or locked, in that mode
 */
extern bool (*role_keep_row)(Relation rel, ItemPointer tid, TupleTableSlot *next,
							 LockTupleMode mode, bool waits);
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
