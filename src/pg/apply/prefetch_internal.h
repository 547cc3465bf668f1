/*
 * prefetch_internal.h: what the files of the prefetcher share.
 */
#ifndef NODEDB_PREFETCH_INTERNAL_H
#define NODEDB_PREFETCH_INTERNAL_H

#include "shmem.h"

#include "access/nbtree.h"

/* ---- prefetch.c ---- */

/* The state that one database's appliers share with its prefetcher. */
typedef struct Prefetcher
{
	/* Protected by the lock in prefetch.c. Appliers also read the first two without it. */
	Latch *latch;			/* NULL: no worker has this entry */
	Oid database;			/* database ID */
	TimestampTz slow_until; /* appliers: prefetching is needed until then */

	/* Hints. A stale value only delays a prefetch. */
	pg_atomic_uint64 reached; /* appliers: the highest ticket whose replay has begun */
	pg_atomic_uint64 next;	  /* worker: the first ticket that it has not begun */
	pg_atomic_uint64 wake_at; /* worker: wake it when this ticket is reached; 0: do not wake it */
} Prefetcher;

/* Claim an entry until the process exits. Returns NULL if the database has one, or none is free. */
extern Prefetcher *prefetch__attach(Oid database);
extern TimestampTz prefetch__slow_until(const Prefetcher *prefetcher);
/* Whether more important workers may need the slot of a prefetcher. */
extern bool prefetch__slots_are_scarce(void);
extern void prefetch__count_pages(uint64 count);

/* ---- prefetch_rows.c ---- */

typedef enum PrefetchStep
{
	PREFETCH_RECORD,	   /* one record was handled */
	PREFETCH_END,		   /* the body has no more records */
	PREFETCH_SCHEMA_CHANGE /* the rest of the body follows a schema change or a table lock */
} PrefetchStep;

/* Begin to decode a body, which must stay in place until the next call. */
extern void prefetch__begin_body(const uint8 *bytes, Size len);
/* Start the lookups for the next record. Needs a transaction, and raises an error on bad input. */
extern PrefetchStep prefetch__decode_record(void);
/* Close all tables, before the transaction commits. After an abort, pass false. */
extern void prefetch__end_tables(bool close);

/* ---- prefetch_lookup.c ---- */

/*
 * Descend a btree as far as shared buffers allow, and request the first missing page. With a table,
 * the lookup ends with the heap pages of the key's rows. Without one, it ends with the leaf into
 * which the key would be inserted. The lookup frees `key`, which is a single allocation.
 */
extern void prefetch__start_lookup(Relation index, BlockNumber root, BTScanInsert key,
								   Relation table);
/* Wait for the oldest requested page, and continue its lookup. Returns false if there is none. */
extern bool prefetch__continue_lookup(void);
/* Whether so many reads are in flight that no lookup should be started. */
extern bool prefetch__lookups_are_full(void);
extern void prefetch__forget_lookups(void);
/* The number of pages that this process has requested. */
extern uint64 prefetch__requested_pages(void);

#endif
