/*
 * fetched_rows.h: the last two row versions that this process has fetched by tuple ID.
 *
 * PostgreSQL fetches OLD and NEW just before it calls an AFTER UPDATE trigger. If the row has changed
 * partitions, it passes copies without system columns, which shards/triggers.c restores from here.
 */
#ifndef NODEDB_FETCHED_ROWS_H
#define NODEDB_FETCHED_ROWS_H

#include "postgres.h"

#include "access/htup_details.h"

typedef struct FetchedRow
{
	Oid relid;
	ItemPointerData tid;
	HeapTupleFields transactions;
} FetchedRow;

extern FetchedRow fetched_rows[2]; /* the older one is first */

#endif
