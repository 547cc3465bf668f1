/*
 * probe.h: looks up many rows in one request, by unique key or by tuple ID.
 *
 * A probe only reads, and waits for no row. The rows that it finds go into the row cache. Its caller
 * locks each of them later, when PostgreSQL would, so the order of waits stays the same.
 *
 * On the wire, probes are a snapshot, a 32-bit limit for the bytes of the reply, and for each probe a
 * table, the name of an index or "", and the keys after their 32-bit length. They are the body of
 * STORAGE_PROBE, or follow the rows of STORAGE_INSERT. For each probe, the reply has a 64-bit
 * watermark and ProbeMarks.
 */
#ifndef NODEDB_REMOTE_PROBE_H
#define NODEDB_REMOTE_PROBE_H

#include "storage_internal.h"

#include "capture/writeset_internal.h"

typedef enum ProbeMark
{
	PROBE_END = 0,	 /* the remaining keys were not looked up */
	PROBE_FOUND = 1, /* the row follows */
	PROBE_ABSENT = 2,
	PROBE_BUSY = 3 /* under a dirty snapshot: another transaction is changing the row */
} ProbeMark;

/* Names a value of an index in a hash table. */
typedef struct ProbeValueName
{
	uint64 hash;
	uint64 index;
} ProbeValueName;

typedef struct ProbeAnswer
{
	ProbeMark mark;
	ItemPointerData tid;
	uint64 applied; /* the replica had applied the log up to here before it looked */
	uint64 epoch;	/* of the tuple ID */
} ProbeAnswer;

/* Whether this transaction may send probes now. */
extern bool probe_is_possible(void);
/* The OID may be invalid, and the table need not be locked. */
extern bool probe_table_is_remote(Oid relid);

/*
 * Add a lookup to a list of probes, in the current memory context. The table must be locked. The
 * values are those of the index's columns, which must be plain ones. None may be null.
 */
extern void probe_add_key(List **probes, Relation rel, const KeyIndex *index, const Datum *values,
						  ProbeAnswer *answer);
extern void probe_add_tid(List **probes, Relation rel, ItemPointer tid, ProbeAnswer *answer);

/* Send one request to each group, and fill in the answers. */
extern void probe_send(List *probes, Snapshot snapshot);
/* The same as part of another request, for the probes of its group. */
extern void probe_put(Request *request, List *probes, Snapshot snapshot);
extern void probe_get(const Request *request, List *probes, StringInfo reply);

/* The row that was found, if it is still in the row cache and is not known to be replaced. */
extern HeapTuple probe_found_row(Relation rel, ProbeAnswer *answer);

/* ---- keys ---- */

/* The KeyIndexes of the table's unique indexes. */
extern List *probe_unique_indexes(Relation rel);
/* The number that a shard's column has in the whole table. */
extern AttrNumber probe_table_column(Relation table, Relation shard, AttrNumber column);
/* The columns of a key on the wire. */
extern TupleDesc probe_key_descriptor(Relation rel, Relation index);
/*
 * The shard of a row with these values, or the table itself if it is not partitioned. Returns
 * InvalidOid unless the partitions are by the hash of plain columns.
 */
extern Oid probe_shard_of(Relation table, const Datum *values, const bool *nulls);

#endif
