/*
 * stored.c: moves sequences past the values in their columns, on a server that replaces its cluster.
 *
 * A lease commits in group 1, and a commit in another group does not depend on it. So a node whose
 * group 1 was behind can have rows without the leases of their values.
 *
 * Invariants:
 * 1. Only values that consecutive leases could have reached count, so a distant one that a user has
 *    chosen, such as the type's maximum, does not exhaust the sequence.
 * 2. No user code runs. The changes affect only this node, and can be repeated.
 * 3. A table that is locked or unreadable only causes a warning, so it cannot prevent a recovery.
 */
#include "sequence_internal.h"

#include "internal.h"
#include "placement.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/subtransaction.h"

#include "access/table.h"
#include "access/tableam.h"
#include "catalog/dependency.h"
#include "catalog/partition.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_sequence.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/numeric.h"
#include "utils/snapmgr.h"

#define LEASES_MAX 4096

/* The stored values that the sequence would still return, by their distance from the next one. */
typedef struct Survey
{
	const SequenceInfo *info;
	StoredValuesResult *result;
	int128 next;
	int128 lease_width;
	bool is_used[LEASES_MAX];
	int64 last[LEASES_MAX];
} Survey;

static int128 distance_of(const Survey *survey, int64 value)
{
	return survey->info->increment > 0 ? value - survey->next : survey->next - value;
}

static void note_value(Survey *survey, int64 value)
{
	int128 distance = distance_of(survey, value);
	int128 lease = distance / survey->lease_width;

	if (distance < 0 || lease >= LEASES_MAX || value < survey->info->min ||
		value > survey->info->max)
		return;
	if (!survey->is_used[lease] || distance > distance_of(survey, survey->last[lease]))
		survey->last[lease] = value;
	survey->is_used[lease] = true;
}

/* Fractions are rounded. Returns false if the number is not finite, or too large for a sequence. */
static bool read_numeric(Datum datum, int64 *value)
{
	Datum low = NumericGetDatum(int64_to_numeric(PG_INT64_MIN));
	Datum high = NumericGetDatum(int64_to_numeric(PG_INT64_MAX));

	if (!DatumGetBool(DirectFunctionCall2(numeric_ge, datum, low)) ||
		!DatumGetBool(DirectFunctionCall2(numeric_le, datum, high)))
		return false;
	*value = DatumGetInt64(DirectFunctionCall1(numeric_int8, datum));
	return true;
}

static bool read_value(Datum datum, Oid type, int64 *value)
{
	if (type == NUMERICOID)
		return read_numeric(datum, value);
	*value = type == INT8OID   ? DatumGetInt64(datum)
			 : type == INT4OID ? DatumGetInt32(datum)
							   : DatumGetInt16(datum);
	return true;
}

typedef struct ColumnScan
{
	Survey *survey;
	Oid relid;
	AttrNumber column;
} ColumnScan;

static void scan_column(void *arg)
{
	const ColumnScan *job = arg;
	Oid type = getBaseType(get_atttype(job->relid, job->column));
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext row_memory;
	Relation rel;
	TupleTableSlot *row;
	TableScanDesc scan;

	if (type != INT2OID && type != INT4OID && type != INT8OID && type != NUMERICOID)
		return;
	if (!ConditionalLockRelationOid(job->relid, AccessShareLock))
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						errmsg("table \"%s\" is locked", get_rel_name(job->relid))));
	row_memory = AllocSetContextCreate(caller, "nodedb stored value", ALLOCSET_DEFAULT_SIZES);
	rel = table_open(job->relid, NoLock);
	row = table_slot_create(rel, NULL);
	scan = table_beginscan(rel, GetActiveSnapshot(), 0, NULL);
	while (table_scan_getnextslot(scan, ForwardScanDirection, row))
	{
		bool is_null;
		Datum datum = slot_getattr(row, job->column, &is_null);
		int64 value;

		CHECK_FOR_INTERRUPTS();
		MemoryContextSwitchTo(row_memory);
		if (!is_null && read_value(datum, type, &value))
			note_value(job->survey, value);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(row_memory);
	}
	table_endscan(scan);
	ExecDropSingleTupleTableSlot(row);
	table_close(rel, AccessShareLock);
	MemoryContextDelete(row_memory);
}

/* Invariant 3. */
static bool note_failure(void *arg, const ErrorData *error)
{
	const Survey *survey = ((ColumnScan *) arg)->survey;

	if (ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION)
		return false;
	survey->result->unchecked_count++;
	ereport(WARNING, (errmsg("nodedb: could not check sequence \"%s.%s\" against its column: %s",
							 survey->info->schema, survey->info->name, error->message)));
	return true;
}

static void scan_partitions(Survey *survey, Oid root, AttrNumber column)
{
	const char *name = get_attname(root, column, false);
	ListCell *cell;

	foreach (cell, find_all_inheritors(root, NoLock, NULL))
	{
		Oid relid = lfirst_oid(cell);
		ColumnScan job = {survey, relid, get_attnum(relid, name)};

		if (get_rel_relkind(relid) != RELKIND_RELATION || !nodedb_relid_is_distributed(relid) ||
			placement_group(relid) == PLACEMENT_DEFAULT)
			continue;
		(void) subtransaction_try(scan_column, note_failure, &job);
	}
}

/* A partition normally has the default of its parent, whose scan includes it. */
static bool parent_has_default(const ObjectAddress *column)
{
	Oid parent;

	if (!get_rel_relispartition(column->objectId))
		return false;
	parent = get_partition_parent(column->objectId, true);
	return OidIsValid(GetAttrDefaultOid(
		parent, get_attnum(parent, get_attname(column->objectId, (AttrNumber) column->objectSubId,
											   false))));
}

/* Scan the column that owns the sequence, and those whose default calls it. */
static void scan_users(Survey *survey)
{
	Oid sequence = survey->info->oid;
	Oid owner = InvalidOid;
	int32 owner_column = 0;
	SysScanDesc scan;
	HeapTuple tuple;

	if (sequenceIsOwned(sequence, DEPENDENCY_AUTO, &owner, &owner_column) ||
		sequenceIsOwned(sequence, DEPENDENCY_INTERNAL, &owner, &owner_column))
		scan_partitions(survey, owner, (AttrNumber) owner_column);
	scan = catalog_scan_dependents(RelationRelationId, sequence);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend user = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress column;

		if (user->classid != AttrDefaultRelationId)
			continue;
		column = GetAttrDefaultColumnAddress(user->objid);
		if (!parent_has_default(&column) &&
			(column.objectId != owner || column.objectSubId != owner_column))
			scan_partitions(survey, column.objectId, (AttrNumber) column.objectSubId);
	}
	catalog_scan_end(scan);
}

static void move_sequence(const SequenceInfo *info, int64 value)
{
	Rights caller;

	row_set_local(info->oid, (SequencePosition){.last = value, .called = true});
	session_internal_begin(&caller);
	internal_run(
		"UPDATE nodedb.sequences SET last_value = $3, is_called = true,"
		" generation = generation + 1 WHERE schema = $1 AND name = $2",
		ARGUMENTS(ARGUMENT_TEXT(info->schema), ARGUMENT_TEXT(info->name), ARGUMENT_INT8(value)));
	session_internal_end(&caller);
	ereport(LOG, (errmsg("nodedb: advanced sequence %s to " INT64_FORMAT ", which a row uses",
						 quote_qualified_identifier(info->schema, info->name), value)));
}

static void pass_values(const SequenceInfo *info, Survey *survey, StoredValuesResult *result)
{
	SequencePosition position;
	int used_count = 0;

	if (!row_position(info->schema, info->name, &position, NULL))
		row_local_position(info, &position.last, &position.called);
	memset(survey, 0, sizeof(Survey));
	survey->info = info;
	survey->result = result;
	survey->next = (int128) position.last + (position.called ? info->increment : 0);
	survey->lease_width =
		row_lease_size(info, survey->next, (uint64) nodedb_sequence_block * BLOCK_GROWTH) *
		(info->increment > 0 ? info->increment : -(int128) info->increment);
	scan_users(survey);
	while (used_count < LEASES_MAX && survey->is_used[used_count])
		used_count++;
	if (used_count > 0)
		move_sequence(info, survey->last[used_count - 1]);
	result->moved_count += used_count > 0;
}

void sequence_pass_stored_values(void *result)
{
	Survey *survey = palloc(sizeof(Survey));
	SysScanDesc scan;
	HeapTuple tuple;

	if (!OidIsValid(row_table()))
		return;
	apply_active = true;
	scan = catalog_scan_all(SequenceRelationId);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		const SequenceInfo *info = info_get(((Form_pg_sequence) GETSTRUCT(tuple))->seqrelid);

		if (info != NULL && info->replicated && !info->cycle)
			pass_values(info, survey, result);
	}
	catalog_scan_end(scan);
	ForceSyncCommit();
}
