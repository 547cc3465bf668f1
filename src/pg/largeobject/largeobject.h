/*
 * largeobject.h: large objects that every node has. README.md says how.
 */
#ifndef NODEDB_LARGEOBJECT_H
#define NODEDB_LARGEOBJECT_H

#include "compat.h"

#include "executor/tuptable.h"
#include "fmgr.h"
#include "utils/rel.h"

/*
 * A row of nodedb.large_object_changes: something happens to an object. The table is always
 * empty; the rows are in the log alone.
 */
typedef enum LargeObjectChange
{
	LO_CREATED = 'c',	/* note: its owner */
	LO_WRITTEN = 'w',	/* position, data */
	LO_TRUNCATED = 't', /* position: its length */
	LO_DROPPED = 'd',
	LO_RIGHTS =
		'r', /* data: owner and privileges (owner.c); position: 0 if these are PostgreSQL's default */
	LO_COMMENTED = 'm' /* note: the comment; null: none */
} LargeObjectChange;

/* ---- capture.c, owner.c: at the origin ---- */

/* When all libraries are loaded (shmem_startup). */
extern void largeobject_init(void);
extern void largeobject_capture_init(void);
/* Does what this session does to large objects now go to every node? */
extern bool largeobject_is_shared(void);
/*
 * Lock the object's row in nodedb.large_objects: whoever changes it on another node conflicts.
 * false: it has none, for it is an object of this node alone.
 */
extern bool largeobject_lock(Oid object);
extern void largeobject_capture(LargeObjectChange change, Oid object, int64 position,
								const char *data, Size len, const char *note);

/* ---- unseen.c: at the origin ---- */

extern void largeobject_unseen_init(void);
/*
 * Call one of PostgreSQL's functions that create or write a large object, on behalf of a caller
 * that captures the change. Unused arguments are 0. A write by any other route fails with 0A000.
 */
extern Datum largeobject_call(PGFunction function, Datum first, Datum second, Datum third);

/* ---- replay.c: on a replica ---- */

/* Rows to be inserted. false: they are of another table, the caller's business. */
extern bool largeobject_replay(Relation rel, TupleTableSlot **slots, int n);
extern void largeobject_set_rights(Oid object, char *data, Size len, bool has_acl);

#endif
