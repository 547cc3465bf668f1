/*
 * held_rows.c: whether this node stores the rows of a table (held_rows.h).
 */
#include "held_rows.h"

#include "move_state.h"
#include "util/lock_tags.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/pg_database.h"
#include "catalog/pg_seclabel.h"
#include "commands/seclabel.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

#define MARK_PROVIDER "nodedb"
#define CACHED_TABLES 64
#define POLL_US 500

/* Valid while this transaction shares the table's hand-over lock. */
typedef struct CachedTable
{
	Oid relid;
	NdGroupId group;
	bool held;
} CachedTable;

Oid held_rows_loading = InvalidOid;
bool held_rows_ignore_marks = false;

static CachedTable cached_tables[CACHED_TABLES];

/* ---- locks ---- */

LOCKTAG held_rows_schema_gate(void)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, InvalidOid, SUBOBJECT_SCHEMA_GATE);
	return tag;
}

/* PostgreSQL never locks a relation as an object. */
LOCKTAG held_rows_hand_over_lock(Oid relid)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, RelationRelationId, relid, 0);
	return tag;
}

/*
 * The mover holds these locks only briefly. If an applier waited in the lock's queue, the guard
 * would cancel the mover at once, and the table would have to be loaded again.
 */
static void share_without_queuing(const LOCKTAG *tag)
{
	while (LockAcquire(tag, ShareLock, false, true) == LOCKACQUIRE_NOT_AVAIL)
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(POLL_US);
	}
}

/* ---- marks ---- */

/* Dumps ignore labels of this class. */
static ObjectAddress mark_address(Oid relid)
{
	return (ObjectAddress){.classId = SecLabelRelationId, .objectId = relid};
}

static char *mark_prefix(NdGroupId group)
{
	return psprintf("loaded %u ", group);
}

static char *mark_label(NdGroupId group, uint64 attempt)
{
	return psprintf("%s" UINT64_FORMAT, mark_prefix(group), attempt);
}

bool held_rows_is_marked(Oid relid, NdGroupId group)
{
	ObjectAddress address = mark_address(relid);
	const char *label;

	if (move_phase(group) != MOVE_LOADING)
		return false;
	InvalidateCatalogSnapshot();
	label = GetSecurityLabel(&address, MARK_PROVIDER);
	return label != NULL &&
		   strcmp(label,
				  mark_label(group, pg_atomic_read_u64(&move_shared->groups[group].attempt))) == 0;
}

void held_rows_mark(Oid relid, NdGroupId group, uint64 attempt)
{
	ObjectAddress address = mark_address(relid);

	SetSecurityLabel(&address, MARK_PROVIDER, mark_label(group, attempt));
}

/* Only the mover and the split of a group set marks, and neither outdates one before it commits. */
static bool is_new_mark(HeapTuple row)
{
	return TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
}

static void remove_marks(bool (*is_outdated)(Oid relid, const char *label, const void *arg),
						 const void *arg)
{
	Relation catalog = table_open(SecLabelRelationId, RowExclusiveLock);
	SysScanDesc scan;
	HeapTuple row;

	InvalidateCatalogSnapshot();
	scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_seclabel *form = (const FormData_pg_seclabel *) GETSTRUCT(row);
		bool isnull;
		Datum label = heap_getattr(row, Anum_pg_seclabel_label, RelationGetDescr(catalog), &isnull);

		if (form->classoid == SecLabelRelationId && !is_new_mark(row) &&
			is_outdated(form->objoid, TextDatumGetCString(label), arg))
			CatalogTupleDelete(catalog, &row->t_self);
	}
	systable_endscan(scan);
	table_close(catalog, RowExclusiveLock);
	CommandCounterIncrement();
	memset(cached_tables, 0, sizeof(cached_tables));
}

static bool has_prefix(Oid relid, const char *label, const void *prefix)
{
	return strncmp(label, prefix, strlen(prefix)) == 0;
}

void held_rows_unmark_group(NdGroupId group)
{
	remove_marks(has_prefix, mark_prefix(group));
}

/* ---- appliers ---- */

bool held_rows_exist(Relation rel)
{
	Oid relid = RelationGetRelid(rel);
	CachedTable *cached = &cached_tables[relid % CACHED_TABLES];
	NdGroupId group;
	LOCKTAG tag;
	bool held;

	if (!replicas_table_is_remote(rel) || relid == held_rows_loading)
		return true;
	if (held_rows_ignore_marks)
		return false;
	group = replicas_table_group(rel);
	tag = held_rows_hand_over_lock(relid);
	if (!pg_holds_lock(&tag, ShareLock))
	{
		cached->relid = InvalidOid;
		share_without_queuing(&tag);
	}
	if (cached->relid == relid && cached->group == group)
		return cached->held;
	/* The marks are removed once the group is ready. */
	held = held_rows_is_marked(relid, group) || !replicas_group_is_remote(group);
	*cached = (CachedTable){relid, group, held};
	return held;
}

/* ---- schema changes ---- */

void held_rows_begin_schema_change(void)
{
	LOCKTAG gate = held_rows_schema_gate();

	if (move_shared == NULL || pg_holds_lock(&gate, ShareLock))
		return;
	share_without_queuing(&gate);
	pg_atomic_fetch_add_u32(&move_shared->schema_changes, 1);
}

/*
 * A command that locks a table exclusively may have treated it as empty. The origin has also sent
 * its row changes to another node, and its own applier will not replay them.
 */
static bool is_changed_by_transaction(Oid relid, const char *label, const void *at_origin)
{
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	return pg_holds_lock(&tag, AccessExclusiveLock) ||
		   (*(const bool *) at_origin && pg_holds_lock(&tag, RowExclusiveLock));
}

void held_rows_end_schema_change(bool at_origin)
{
	if (move_shared != NULL && pg_atomic_read_u32(&move_shared->loading_groups) > 0)
		remove_marks(is_changed_by_transaction, &at_origin);
}
