/*
 * tid_marks.h: remembers, on all nodes, which copies of a table's rows clients have taken ctids from.
 *
 * A ctid does not say which copy it came from, and a connection pool can carry it to any node. So a
 * session *marks* its copy on all nodes before it shows a ctid. As long as only one copy is marked,
 * every ctid that a client has must be from that copy.
 *
 * Invariants:
 * 1. Tables can share a slot. That causes a needless refusal, never a missing one.
 * 2. A mark lasts for a day, and is not stored. A node that is disconnected, stalled or restarted
 *    lacks it until the next session marks that copy. No statement fails because of such a node.
 */
#ifndef NODEDB_TID_MARKS_H
#define NODEDB_TID_MARKS_H

#include "state/member/mailbox.h"

typedef struct TidMark
{
	uint32 subject; /* a hash, equal on all nodes, of the table's name and the data group */
	uint64 copy;	/* identifies the copy */
	bool replaces;	/* the earlier marks end */
} TidMark;

extern Size tid_marks_shmem_size(void);
extern void tid_marks_shmem_init(void *at, bool found);

/*
 * Whether another copy is marked. For a mark that replaces the others, only one of the last few
 * seconds counts, because it may belong to a parallel connection of the same client.
 */
extern bool tid_marks_conflict(const TidMark *mark);
/* Set these marks on all connected nodes, and wait for that. */
extern void tid_marks_set(const List *marks);
/* The handler of CALL_TID_MARKS. */
extern CallStatus tid_marks_serve(CallRequest *request, NdBuf *reply);

#endif
