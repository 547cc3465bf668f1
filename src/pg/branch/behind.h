/*
 * behind.h: a session has committed in a branch, and its own node need not show that yet.
 */
#ifndef NODEDB_BRANCH_BEHIND_H
#define NODEDB_BRANCH_BEHIND_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* Branch, behind its commit: the body of a message m. */
extern void behind_put(StringInfo m);

/* Origin, before it asks for the commit. Then, raising nothing: that message; it is committed. */
extern void behind_begin(void);
extern void behind_take(StringInfo m);
extern void behind_committed(void);
extern bool behind_is(void);
/* Before the session does something on this node that would not wait as a strong read does. */
extern void behind_catch_up(void);

#endif
