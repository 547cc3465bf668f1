/*
 * read_duplicate.c: confirms a duplicate key before it is reported.
 *
 * A plain INSERT or COPY FROM does not wait for a read index. On a lagging node it can collide with
 * a row that another node has deleted, and the client may know of that deletion. So before the
 * error is reported, this node catches up and checks that the row still exists. An update
 * may have replaced its version, as long as it has kept the value.
 *
 * Invariant: a duplicate key error refers to a row that existed when the statement was sent, or
 * later.
 */
#include "read_internal.h"

#include "read.h"
#include "capture/old_values.h"
#include "capture/writeset.h"
#include "capture/writeset_internal.h"
#include "locks/rows.h"
#include "read_partial.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"
#include "stop_event.h"

#include "access/tableam.h"
#include "executor/tuptable.h"
#include "storage/lwlock.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/relcache.h"
#include "utils/snapmgr.h"

typedef struct FoundRow
{
	ItemPointerData root; /* of its HOT chain */
	ItemPointerData version;
} FoundRow;

/* The last row that the check of a unique index or of an exclusion constraint has found. */
static struct
{
	Oid relid;
	FoundRow row;
	/* In a remote table, the check can find two rows, of which either can be the new one. */
	FoundRow previous_row;
	bool has_previous_row;
	int rows_in_scan;
	NameData index; /* that the error names */
	bool is_remote;
	bool is_pair;
} found;

void read_duplicate_forget(void)
{
	found.relid = InvalidOid;
}

void read_duplicate_begin_scan(void)
{
	found.rows_in_scan = 0;
}

void read_duplicate_found(Relation rel, ItemPointer root, ItemPointer version)
{
	found.has_previous_row = found.rows_in_scan++ > 0;
	found.relid = RelationGetRelid(rel);
	found.is_remote = row_storage_is_remote(rel);
	found.previous_row = found.row;
	found.row = (FoundRow){*root, *version};
}

bool read_duplicate_failed(NdGroupId *group)
{
	int error = geterrcode();
	ErrorData *edata;

	if ((error != ERRCODE_UNIQUE_VIOLATION && error != ERRCODE_EXCLUSION_VIOLATION) ||
		!OidIsValid(found.relid) || nodedb_read_consistency < READ_STRONG)
		return false;
	*group = writeset_group(found.relid);
	found.is_pair = error == ERRCODE_UNIQUE_VIOLATION && found.is_remote && found.has_previous_row;
	edata = CopyErrorData();
	namestrcpy(&found.index, edata->constraint_name != NULL ? edata->constraint_name : "");
	FreeErrorData(edata);
	return true;
}

static bool have_same_key(Relation rel, KeyIndex *key, TupleTableSlot *old, TupleTableSlot *new)
{
	uint64 old_hash;
	uint64 new_hash;

	slot_getallattrs(old);
	slot_getallattrs(new);
	if (!old_values_differ(rel, key->atts, old->tts_values, old->tts_isnull, new->tts_values,
						   new->tts_isnull))
		return true;
	return keys_unique(rel, key, old->tts_values, old->tts_isnull, &old_hash) &&
		   keys_unique(rel, key, new->tts_values, new->tts_isnull, &new_hash) &&
		   old_hash == new_hash;
}

static bool latest_version_keeps_key(Relation rel, ItemPointerData version, TupleTableSlot *old)
{
	KeyIndex *key = relation_find_key_index(
		rel, get_relname_relid(NameStr(found.index), RelationGetNamespace(rel)));
	TupleTableSlot *new = table_slot_create(rel, NULL);
	bool keeps = key != NULL && table_tuple_fetch_row_version(rel, &version, SnapshotAny, old) &&
				 row_locks_find_latest(rel, &version) &&
				 table_tuple_fetch_row_version(rel, &version, SnapshotAny, new) &&
				 have_same_key(rel, key, old, new);

	ExecDropSingleTupleTableSlot(new);
	return keeps;
}

static bool found_row_exists(FoundRow row)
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
	exists = table_index_fetch_tuple(fetch, &row.root, SnapshotSelf, slot, &again, NULL);
	table_index_fetch_end(fetch);
	exists = exists || latest_version_keeps_key(rel, row.version, slot);
	ExecDropSingleTupleTableSlot(slot);
	RelationClose(rel);
	return exists;
}

void read_duplicate_confirm(NdGroupId group)
{
	ErrorData *duplicate = CopyErrorData();
	bool exists;

	FlushErrorState();	/* an index's function may handle errors of its own */
	LWLockReleaseAll(); /* as abort would, so that the wait blocks no other process */
	STOP_EVENT("duplicate-found");
	if (replicas_group_is_remote(group))
		read_remote_wait(group, (ReadDemand){.level = READ_STRONG});
	else
		read_know(group);
	exists =
		found_row_exists(found.row) && (!found.is_pair || found_row_exists(found.previous_row));
	read_duplicate_forget(); /* an outer statement need not check again */
	if (!exists)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent delete on another node"),
				 errdetail(
					 "This node still had a row that another node had already deleted or changed."),
				 errhint("Retry the transaction.")));
	ReThrowError(duplicate);
}
