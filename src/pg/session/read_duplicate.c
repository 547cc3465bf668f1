/*
 * read_duplicate.c: confirms a duplicate key before it is reported.
 *
 * A plain INSERT or COPY FROM does not wait for a read index. On a lagging node it can collide with
 * a row that another node has deleted, and the client may know of that deletion. So before the
 * error is reported, this node catches up and checks that the row still exists.
 *
 * Invariant: a duplicate key error refers to a row that existed when the statement was sent, or
 * later.
 */
#include "read_internal.h"

#include "read.h"
#include "capture/writeset.h"
#include "read_partial.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"

#include "access/tableam.h"
#include "executor/tuptable.h"
#include "storage/lwlock.h"
#include "utils/rel.h"
#include "utils/relcache.h"
#include "utils/snapmgr.h"

/* The last row that the check of a unique index or of an exclusion constraint has found. */
static struct
{
	Oid relid;
	ItemPointerData root; /* the root of its HOT chain */
	/* In a remote table, the check finds two rows, of which either can be the new one. */
	ItemPointerData previous_root;
	bool is_remote;
	bool is_pair;
} found;

void read_duplicate_forget(void)
{
	found.relid = InvalidOid;
}

void read_duplicate_found(Relation rel, ItemPointer root)
{
	found.relid = RelationGetRelid(rel);
	found.is_remote = row_storage_is_remote(rel);
	found.previous_root = found.root;
	found.root = *root;
}

bool read_duplicate_failed(NdGroupId *group)
{
	int error = geterrcode();

	if ((error != ERRCODE_UNIQUE_VIOLATION && error != ERRCODE_EXCLUSION_VIOLATION) ||
		!OidIsValid(found.relid) || nodedb_read_consistency < READ_STRONG)
		return false;
	*group = writeset_group(found.relid);
	found.is_pair = error == ERRCODE_UNIQUE_VIOLATION && found.is_remote;
	return true;
}

static bool found_row_exists(ItemPointerData at)
{
	Relation rel = RelationIdGetRelation(found.relid);
	bool again = false;
	IndexFetchTableData *fetch;
	TupleTableSlot *slot;
	bool exists;

	if (!RelationIsValid(rel))
		return true;
	slot = table_slot_create(rel, NULL);
	fetch = table_index_fetch_begin(rel);
	exists = table_index_fetch_tuple(fetch, &at, SnapshotSelf, slot, &again, NULL);
	table_index_fetch_end(fetch);
	ExecDropSingleTupleTableSlot(slot);
	RelationClose(rel);
	return exists;
}

void read_duplicate_confirm(NdGroupId group)
{
	bool exists;

	LWLockReleaseAll(); /* as abort would, so that the wait blocks no other process */
	if (replicas_group_is_remote(group))
		read_remote_wait(group, (ReadDemand){.level = READ_STRONG});
	else
		read_know(group);
	exists =
		found_row_exists(found.root) && (!found.is_pair || found_row_exists(found.previous_root));
	read_duplicate_forget(); /* an outer statement need not check again */
	if (!exists)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent delete on another node"),
				 errdetail(
					 "This node still had a row that another node had already deleted or changed."),
				 errhint("Retry the transaction.")));
}
