/*
 * read_locks.h: locks the relations that a schema change only reads or refers to.
 */
#ifndef NODEDB_READ_LOCKS_H
#define NODEDB_READ_LOCKS_H

#include "nodedb.h"

#include "nodes/primnodes.h"

typedef struct ReadLocks
{
	List *names;		/* RangeVar * */
	Node *query;		/* an analyzed query that the command will run, or NULL */
	bool expands_views; /* the command also locks what the named views read */
	Node *grant;		/* the statement, if it changes privileges (grant_locks.h) */
} ReadLocks;

/* Find them in the statement. This looks up no relation. */
extern ReadLocks read_locks_find(Node *stmt);
extern bool read_locks_any(const ReadLocks *locks);
/* Whether the name can be looked up without an error. */
extern bool read_locks_may_look_up(const RangeVar *name);
/* Take this node's ACCESS SHARE locks, as the command is going to. Missing relations are skipped. */
extern void read_locks_take(const ReadLocks *locks);

#endif
