/*
 * home.h: a transaction leaves its branch, with what it has changed, and goes on at its origin.
 */
#ifndef NODEDB_BRANCH_HOME_H
#define NODEDB_BRANCH_HOME_H

#include "branch/link.h"

typedef enum Homecoming
{
	HOME_DONE,	/* this transaction has the changes and locks, and the branch still has them, too */
	HOME_BOUND, /* the branch has done what its write set does not tell; nothing has changed here */
	HOME_LOST	/* the connection is gone: the caller raises an error */
} Homecoming;

/*
 * Origin. request: the body of a request T. *why: of HOME_BOUND, a sentence. Raises 40001 when
 * another transaction was faster. Snapshots that were taken before must not read these tables.
 */
extern Homecoming home_fetch(Link *branch, StringInfo request, const char **why);

/* Branch: the answers to T and V. */
extern void home_give(void);
extern void home_confirm(void);

#endif
