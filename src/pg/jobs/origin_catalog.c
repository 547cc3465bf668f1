/*
 * origin_catalog.c: lists the cluster's replication origins in this node's pg_replication_origin.
 *
 * Programs look for an origin there, and a session needs its ID to mark its WAL.
 *
 * Invariants:
 * 1. These origins have IDs from FIRST_CLUSTER_ORIGIN on. PostgreSQL takes the lowest free ID.
 * 2. An applier neither fails nor waits for a transaction here, and keeps no lock that another
 *    applier needs. A row can therefore be missing until a session uses the origin here, or
 *    outlast its origin.
 */
#include "origin_catalog.h"

#include "nodedb.h"
#include "util/subtransaction.h"

#include "access/genam.h"
#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_replication_origin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

/* The catalog's rows, including those of open transactions. */
typedef struct Listing
{
	Relation catalog;
	Bitmapset *used_ids;
	RepOriginId id;		  /* of the name that was asked for, or InvalidRepOriginId */
	TransactionId writer; /* another transaction that is adding or removing that row */
} Listing;

static Listing open_listing(const char *name)
{
	Listing listing = {.catalog = table_open(ReplicationOriginRelationId, RowExclusiveLock)};
	SnapshotData dirty;
	SysScanDesc scan;
	HeapTuple tuple;

	LockSharedObject(ReplicationOriginRelationId, InvalidOid, 0, ExclusiveLock);
	InitDirtySnapshot(dirty);
	scan = systable_beginscan(listing.catalog, ReplicationOriginIdentIndex, true, &dirty, 0, NULL);
	while ((tuple = systable_getnext(scan)) != NULL)
	{
		RepOriginId id = ((Form_pg_replication_origin) GETSTRUCT(tuple))->roident;
		TransactionId writer = TransactionIdIsValid(dirty.xmin) ? dirty.xmin : dirty.xmax;
		bool is_null;
		Datum listed = heap_getattr(tuple, Anum_pg_replication_origin_roname,
									RelationGetDescr(listing.catalog), &is_null);

		listing.used_ids = bms_add_member(listing.used_ids, id);
		if (strcmp(TextDatumGetCString(listed), name) != 0)
			continue;
		listing.id = id;
		listing.writer = writer;
	}
	systable_endscan(scan);
	return listing;
}

static void close_listing(const Listing *listing)
{
	UnlockSharedObject(ReplicationOriginRelationId, InvalidOid, 0, ExclusiveLock);
	table_close(listing->catalog, RowExclusiveLock);
	bms_free(listing->used_ids);
	CommandCounterIncrement();
}

/* Returns InvalidRepOriginId if all IDs are used. */
static RepOriginId insert_origin(const Listing *listing, const char *name)
{
	for (int id = FIRST_CLUSTER_ORIGIN; id < DoNotReplicateId; id++)
		if (!bms_is_member(id, listing->used_ids))
		{
			Datum values[] = {ObjectIdGetDatum(id), CStringGetTextDatum(name)};
			bool nulls[lengthof(values)] = {false};

			CatalogTupleInsert(listing->catalog,
							   heap_form_tuple(RelationGetDescr(listing->catalog), values, nulls));
			return id;
		}
	return InvalidRepOriginId;
}

RepOriginId origin_catalog_add(const char *name, bool waits)
{
	for (;;)
	{
		Listing listing = open_listing(name);

		if (listing.id == InvalidRepOriginId)
			listing.id = insert_origin(&listing, name);
		close_listing(&listing);
		if (listing.id == InvalidRepOriginId && waits)
			ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
							errmsg("could not find free replication origin ID")));
		if (!TransactionIdIsValid(listing.writer))
			return listing.id;
		if (!waits)
			return InvalidRepOriginId;
		XactLockTableWait(listing.writer, NULL, NULL, XLTW_None);
	}
}

/* PostgreSQL 15 would keep an exclusive lock on the catalog, which blocks the appliers. */
static void drop_origin(void *name)
{
	Relation catalog = table_open(ReplicationOriginRelationId, AccessShareLock);

	replorigin_drop_by_name(name, true, true);
	if (CheckRelationLockedByMe(catalog, ExclusiveLock, false))
		UnlockRelation(catalog, ExclusiveLock);
	table_close(catalog, AccessShareLock);
}

void origin_catalog_drop(const char *name)
{
	drop_origin(unconstify(char *, name));
}

static bool is_in_use(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_OBJECT_IN_USE;
}

void origin_catalog_drop_if_unused(const char *name)
{
	(void) subtransaction_try(drop_origin, is_in_use, unconstify(char *, name));
}

/* PostgreSQL's drop also frees the origin's place among max_replication_slots. */
void origin_catalog_remove(const char *name)
{
	Listing listing = open_listing(name);

	close_listing(&listing);
	if (listing.id >= FIRST_CLUSTER_ORIGIN && !TransactionIdIsValid(listing.writer))
		origin_catalog_drop_if_unused(name);
}

void origin_catalog_set_progress(RepOriginId id, XLogRecPtr lsn)
{
	LockRelationOid(ReplicationOriginRelationId, RowExclusiveLock);
	replorigin_advance(id, lsn, InvalidXLogRecPtr, true, true);
	UnlockRelationOid(ReplicationOriginRelationId, RowExclusiveLock);
}
