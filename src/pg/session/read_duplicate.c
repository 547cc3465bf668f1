/*
 * read_duplicate.c: is a duplicate one?
 *
 * A plain INSERT and COPY FROM wait for nothing. Where this node lags they may find a row with their
 * key that another node has deleted, which their client may know. So before he is told of a duplicate
 * this node catches up, and looks whether the row is still there.
 *
 * Invariant: an error of a duplicate names a row that was there when its statement was sent, or later.
 */
#include "read_internal.h"

#include "read.h"
#include "capture/writeset.h"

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
	ItemPointerData root; /* of its versions that have the same key */
} found;

void read_duplicate_forget(void)
{
	found.relid = InvalidOid;
}

void read_duplicate_found(Relation rel, ItemPointer root)
{
	found.relid = RelationGetRelid(rel);
	found.root = *root;
}

bool read_duplicate_failed(NdGroupId *group)
{
	int error = geterrcode();

	if ((error != ERRCODE_UNIQUE_VIOLATION && error != ERRCODE_EXCLUSION_VIOLATION) ||
		!OidIsValid(found.relid) || nodedb_read_consistency < READ_STRONG)
		return false;
	*group = writeset_group(found.relid);
	return true;
}

static bool is_there(void)
{
	Relation rel = RelationIdGetRelation(found.relid);
	ItemPointerData at = found.root;
	bool again = false;
	IndexFetchTableData *fetch;
	TupleTableSlot *slot;
	bool there;

	if (!RelationIsValid(rel))
		return true;
	slot = table_slot_create(rel, NULL);
	fetch = table_index_fetch_begin(rel);
	there = table_index_fetch_tuple(fetch, &at, SnapshotSelf, slot, &again, NULL);
	table_index_fetch_end(fetch);
	ExecDropSingleTupleTableSlot(slot);
	RelationClose(rel);
	return there;
}

void read_duplicate_confirm(NdGroupId group)
{
	bool there;

	LWLockReleaseAll(); /* as the rollback begins: others must not wait for us meanwhile */
	read_know(group);
	there = is_there();
	read_duplicate_forget(); /* who called the statement need not look again */
	if (!there)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent delete on another node"),
				 errdetail(
					 "This node still had a row that another node had already deleted or changed."),
				 errhint("Retry the transaction.")));
}
