/*
 * lending.h: lets bulk appliers pass the table locks that the applier holds for other nodes.
 */
#ifndef NODEDB_APPLY_LENDING_H
#define NODEDB_APPLY_LENDING_H

#include "nodedb.h"

#include "storage/lock.h"

/* Whether some bulk applier is replaying a transaction. */
extern bool lending_is_wanted(void);
/*
 * Grants the lock to each bulk applier that waits for it in this mode or a weaker one, unless a
 * process other than the caller holds a conflicting mode. The caller holds only session locks on
 * the table. Returns true if it has granted one.
 */
extern bool lending_admit(const LOCKTAG *tag, LOCKMODE strongest);
/* Waits until no admitted bulk applier holds a lock that conflicts with the mode. */
extern void lending_await_return(const LOCKTAG *tag, LOCKMODE mode);

#endif
