/*
 * tid_marks.h: records which copies of a table's rows clients have taken ctids from.
 *
 * A ctid does not say which copy it came from, and a client can carry it to any node. So a session
 * *marks* its copy before a ctid enters or leaves one of its statements. While only one copy of a
 * table is marked, every ctid that any client has must be from that copy.
 *
 * Invariants:
 * 1. A mark is a row of the replicated table nodedb.ctid_marks. A worker commits it before the
 *    statement runs, so it survives a rollback, a crash and the loss of its node. If that commit
 *    fails, so does the statement.
 * 2. Only nodedb.reset_ctids() removes the marks of an existing table.
 * 3. A remote table's copy is never the only one. Each transaction chooses its own replica, and the
 *    rows that it writes there get other ctids when it commits.
 * 4. Nothing is marked until the extension is at version 0.7, or by a node that has stopped applying
 *    the log. Such a node gets no clients, and its repair may need ctids.
 * 5. A shard is marked together with its table's layout, because the table outlives its shards.
 */
#ifndef NODEDB_SESSION_TID_MARKS_H
#define NODEDB_SESSION_TID_MARKS_H

#include "postgres.h"

#include "nodes/pg_list.h"

/* Invariant 4. */
extern bool tid_marks_are_kept(void);
/* Whether the relation has rows, and other nodes may have a copy of them. */
extern bool tid_marks_apply_to(Oid relid);
/* Mark the copies of such relations that this session reads. */
extern void tid_marks_set(const List *relids);
/* Mark them likewise, but raise 55000 unless each is the only marked copy of its table. */
extern void tid_marks_claim(const List *relids);

#endif
