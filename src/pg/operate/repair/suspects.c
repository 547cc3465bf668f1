/*
 * suspects.c: which tables this node has to examine, and what it records about them.
 *
 * A table is a suspect if it is out of service, or if nodedb.differences attributes a range to this
 * node that is newer than the table's last repair. The attribution can be wrong while reports are
 * still arriving, so only a vote takes a table out of service.
 */
#include "operate/repair/repair.h"

#include "state/worker/background.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "internal.h"
#include "operate/compare/ties.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "state/member/node_properties.h"

#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

/* The applier announces a difference before it commits the row, so look again for this long. */
#define COMMIT_DELAY_MS 3000

#define OWN_RANGES UNREPAIRED_RANGES " AND node_id = $1"

typedef struct SuspectList
{
	List *repairs;
	MemoryContext context;
} SuspectList;

static void query_for_this_node(const char *sql)
{
	internal_run(sql, ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self)));
}

/* ---- listing ---- */

static ReplicaState state_of_rows(Oid relid)
{
	return OidIsValid(relid) ? replicas_local_state(placement_group(relid)) : REPLICA_ABSENT;
}

/*
 * A table that has moved away needs no repair, like one that was dropped. A group that is being
 * copied may have kept its rows, so its tables remain suspects.
 */
static Oid if_held(Oid relid)
{
	return state_of_rows(relid) == REPLICA_ABSENT ? InvalidOid : relid;
}

static Repair *find_or_add_repair(SuspectList *list, Oid relid, const char *schema,
								  const char *table)
{
	Repair *repair;
	ListCell *cell;

	foreach (cell, list->repairs)
	{
		repair = lfirst(cell);
		if (strcmp(repair->whole.schema, schema) == 0 && strcmp(repair->whole.table, table) == 0)
			return repair;
	}
	repair = palloc0(sizeof(Repair));
	repair->relid = relid;
	repair->is_copying = state_of_rows(relid) == REPLICA_COPYING;
	repair->context = list->context;
	strlcpy(repair->whole.schema, schema, NAMEDATALEN);
	strlcpy(repair->whole.table, table, NAMEDATALEN);
	list->repairs = lappend(list->repairs, repair);
	return repair;
}

static Datum copy_bound(HeapTuple row, int column, bool *has_bound)
{
	bool isnull;
	Datum value = SPI_getbinval(row, SPI_tuptable->tupdesc, column, &isnull);

	*has_bound = !isnull;
	return isnull ? (Datum) 0 : PointerGetDatum(DatumGetArrayTypePCopy(value));
}

static void add_range(SuspectList *list, HeapTuple row)
{
	CompareRange *range = palloc0(sizeof(CompareRange));
	bool isnull;
	int64 number = DatumGetInt64(SPI_getbinval(row, SPI_tuptable->tupdesc, 5, &isnull));
	Repair *repair;

	strlcpy(range->schema, SPI_getvalue(row, SPI_tuptable->tupdesc, 1), NAMEDATALEN);
	strlcpy(range->table, SPI_getvalue(row, SPI_tuptable->tupdesc, 2), NAMEDATALEN);
	range->after = copy_bound(row, 3, &range->has_after);
	range->up_to = copy_bound(row, 4, &range->has_up_to);
	repair = find_or_add_repair(list, if_held(range_table(range)), range->schema, range->table);
	repair->ranges = lappend(repair->ranges, range);
	repair->difference_number = Max(repair->difference_number, number);
}

static void add_listed_table(SuspectList *list, Oid relid)
{
	char *name;
	char *schema;

	/* A transaction that is still creating the table holds a lock on it. */
	if (!range_is_comparable(relid) && !ConditionalLockRelationOid(relid, AccessShareLock))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("a damaged table is being created or dropped")));
	name = get_rel_name(relid);
	schema = get_namespace_name(get_rel_namespace(relid));
	if (name == NULL || schema == NULL || !range_is_comparable(if_held(relid)))
		(void) damage_remove(relid, damage_mismatch_count(relid));
	else if (relid == range_table(&range_of_large_objects))
		(void) find_or_add_repair(list, relid, range_of_large_objects.schema,
								  range_of_large_objects.table);
	else
		(void) find_or_add_repair(list, relid, schema, name);
}

static void query_suspects(void *arg)
{
	SuspectList *list = arg;
	MemoryContext old;
	ListCell *cell;

	query_for_this_node("SELECT schema, table_name, after, up_to, max(d.number)" OWN_RANGES
						" GROUP BY 1, 2, 3, 4 ORDER BY 1, 2, 5");
	old = MemoryContextSwitchTo(list->context);
	for (uint64 i = 0; i < SPI_processed; i++)
		add_range(list, SPI_tuptable->vals[i]);
	foreach (cell, damage_tables())
		add_listed_table(list, lfirst_oid(cell));
	MemoryContextSwitchTo(old);
}

bool repair__list(List **repairs)
{
	SuspectList list = {NIL, CurrentMemoryContext};
	bool listed = background_try_queries(query_suspects, &list, list.context);

	*repairs = list.repairs;
	return listed;
}

/* ---- recording ---- */

void repair__record(Repair *repair)
{
	bool failed = repair->error != NULL;

	/* The answers hold copies of the table's rows, which should not stay around. */
	findings_write(
		"WITH cleared AS (DELETE FROM nodedb.vote_answers WHERE asked_by = $1 AND list IS NOT NULL)"
		" INSERT INTO nodedb.repairs AS r VALUES ($1, $2, $3, $4,"
		" CASE WHEN $5 IS NULL THEN pg_catalog.now() END, $5)"
		" ON CONFLICT (node_id, schema, table_name) DO UPDATE SET number = greatest(r.number, $4),"
		" repaired_at = excluded.repaired_at, error = $5",
		ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self), ARGUMENT_TEXT(repair->whole.schema),
				  ARGUMENT_TEXT(repair->whole.table),
				  ARGUMENT_INT8(failed ? 0 : repair->difference_number),
				  ARGUMENT_TEXT_OR_NULL(repair->error)),
		CurrentMemoryContext);
	compare_note_difference(); /* for the gauge */
}

/* ---- the lease worker ---- */

static void count_differing_tables(void *arg)
{
	bool *can_repair = arg;

	query_for_this_node(*can_repair ? "SELECT DISTINCT schema, table_name" OWN_RANGES
									: "SELECT FROM nodedb.differing_tables WHERE node_id = $1");
	pg_atomic_write_u32(&damage_repair_state()->differing_tables, (uint32) SPI_processed);
}

static uint32 count_tied_tables(void)
{
	uint32 count = (uint32) list_length(ties_list_tables(nodedb_shared->self));

	pg_atomic_write_u32(&damage_repair_state()->tied_tables, count);
	return count;
}

/* A database can get damaged tables while it is idle, from its template. */
static void wake_damaged_databases(void)
{
	List *ids;
	ListCell *cell;

	damage_forget_dropped_databases();
	ids = damage_databases();
	foreach (cell, ids)
		if (lfirst_oid(cell) != DATABASE_ID_HOME)
			database_workers_wake(WORKER_LEASES, lfirst_oid(cell), DATABASE_WORK_BUILDS);
}

bool repair_start_if_needed(void)
{
	Oid schema = nodedb_schema_oid();
	bool can_repair = OidIsValid(get_relname_relid("repairs", schema));
	bool settled = TimestampDifferenceExceeds(
		(TimestampTz) pg_atomic_read_u64(&compare_state()->difference_at), GetCurrentTimestamp(),
		COMMIT_DELAY_MS);

	if (databases_current_is_home())
		wake_damaged_databases();
	if (!OidIsValid(get_relname_relid("differing_tables", schema)))
		return true;
	session_internal(count_differing_tables, &can_repair);
	/* Nothing announces the end of a tie on the other node. */
	if (count_tied_tables() > 0)
		settled = false;
	/* The gauge and a successor of the repair worker need this lease worker. */
	if (damage_repair_state()->repair_pid != 0)
		return settled && databases_current_is_home();
	if (!can_repair || (pg_atomic_read_u32(&damage_repair_state()->differing_tables) == 0 &&
						damage_tables() == NIL))
		return settled;
	/* A node with an older version of the extension could not apply the rows of a vote. */
	return node_properties_agree(PROPERTY_EXTENSION) &&
		   worker_start(WORKER_REPAIR, databases_current_id(), NULL) && settled &&
		   databases_current_is_home();
}
