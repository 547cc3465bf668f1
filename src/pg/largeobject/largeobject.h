/*
 * largeobject.h: replicated large objects (README.md).
 */
#ifndef NODEDB_LARGEOBJECT_H
#define NODEDB_LARGEOBJECT_H

#include "compat.h"

#include "executor/tuptable.h"
#include "fmgr.h"
#include "utils/rel.h"

/*
 * The kind of change in a row of nodedb.large_object_changes. These rows exist only in the log, so
 * the table is always empty.
 */
typedef enum LargeObjectChange
{
	LO_CREATED = 'c',	/* note: its owner */
	LO_WRITTEN = 'w',	/* position, data */
	LO_TRUNCATED = 't', /* position: its length */
	LO_DROPPED = 'd',
	LO_RIGHTS = 'r',   /* data: owner and ACL (owner.c); position: 0 for the default ACL */
	LO_COMMENTED = 'm' /* note: the comment, or NULL to remove it */
} LargeObjectChange;

/* ---- capture.c, owner.c: at the origin ---- */

/* Whether this session's changes to large objects are currently replicated. */
extern bool largeobject_is_shared(void);
/*
 * Lock the object's row in nodedb.large_objects, which excludes writers on all nodes. Returns false
 * if there is no row, which means that the object is node-local.
 */
extern bool largeobject_lock(Oid object);
extern void largeobject_capture(LargeObjectChange change, Oid object, int64 position,
								const char *data, Size len, const char *note);

/* ---- unseen.c: at the origin ---- */

/*
 * Call one of PostgreSQL's functions that create or write a large object, on behalf of a caller
 * that captures the change. Unused arguments are 0. A write by any other route fails with 0A000.
 */
extern Datum largeobject_call(PGFunction function, Datum first, Datum second, Datum third);

/* ---- replay.c: on a replica ---- */

/* Replay the changes in these rows. Returns false, and does nothing, if `rel` is another table. */
extern bool largeobject_replay(Relation rel, TupleTableSlot **slots, int n);
extern void largeobject_set_rights(Oid object, char *data, Size len, bool has_acl);

/* The name of a role for a captured change. If the role loses it, the commit fails with 40001. */
extern const char *largeobject_role_name(Oid role);

#endif
