/*
 * findings.c: records the ranges that differ (nodedb.differences) and, at a roll call, the ranges
 * that a node has compared (nodedb.compared).
 */
#include "operate/compare/compare.h"

#include "state/worker/background.h"
#include "shmem.h"
#include "internal.h"

#include "access/table.h"
#include "catalog/pg_type.h"
#include "storage/smgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#define WRITE_TRIES 10
#define WRITE_AGAIN_MS 100

typedef struct Statement
{
	const char *sql;
	const Argument *arguments;
} Statement;

static void run_statement(void *arg)
{
	const Statement *statement = arg;

	internal_run(statement->sql, statement->arguments);
}

void findings_write(const char *sql, const Argument *arguments, MemoryContext context)
{
	Statement statement = {sql, arguments};

	for (int tries = 0;
		 tries < WRITE_TRIES && !background_try_queries(run_statement, &statement, context);
		 tries++)
		background_sleep(WRITE_AGAIN_MS);
}

/* ---- differences ---- */

bool findings_may_exist(void)
{
	Oid schema = nodedb_schema_oid();
	Relation differences;
	bool has_pages;

	if (!OidIsValid(get_relname_relid("repairs", schema)))
		return false;
	differences = table_open(get_relname_relid("differences", schema), AccessShareLock);
	has_pages = smgrnblocks(RelationGetSmgr(differences), MAIN_FORKNUM) > 0;
	table_close(differences, AccessShareLock);
	return has_pages;
}

bool findings_is_damage(const ErrorData *edata)
{
	int category = ERRCODE_TO_CATEGORY(edata->sqlerrcode);

	return category == ERRCODE_TO_CATEGORY(ERRCODE_INTERNAL_ERROR) ||
		   category == ERRCODE_TO_CATEGORY(ERRCODE_IO_ERROR);
}

void findings_difference(const CompareFinding *found, uint64 other_rows, MemoryContext context)
{
	const CompareRange *range = &found->range;

	pg_atomic_fetch_add_u64(&compare_shared->differences, 1);
	if (found->damage != NULL)
		ereport(LOG, (errmsg("nodedb: table %s.%s cannot be read on this node: %s", range->schema,
							 range->table, found->damage),
					  errhint("See nodedb.differences.")));
	else
		ereport(LOG, (errmsg("nodedb: table %s.%s differs from that of node %d", range->schema,
							 range->table, found->asked_by),
					  errdetail("One key range has " UINT64_FORMAT
								" rows on this node and " UINT64_FORMAT " on the other node.",
								found->content.rows & ~COMPARE_ROWS_BINARY,
								other_rows & ~COMPARE_ROWS_BINARY),
					  errhint("See nodedb.differences.")));
	findings_write(
		"INSERT INTO nodedb.differences VALUES ($1, $2, $3, $4, $5, $6, $7, $8,"
		" $9, $10, $11, $12, pg_catalog.now()) ON CONFLICT DO NOTHING",
		ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self), ARGUMENT_INT8(found->content.number),
				  ARGUMENT_INT8(found->round), ARGUMENT_TEXT(range->schema),
				  ARGUMENT_TEXT(range->table), {TEXTARRAYOID, range->after, !range->has_after},
				  {TEXTARRAYOID, range->up_to, !range->has_up_to}, ARGUMENT_INT4(found->asked_by),
				  ARGUMENT_INT8(found->content.rows & ~COMPARE_ROWS_BINARY),
				  ARGUMENT_INT8(other_rows & ~COMPARE_ROWS_BINARY),
				  ARGUMENT_INT8(found->content.digest), ARGUMENT_TEXT_OR_NULL(found->damage)),
		context);
	compare_note_difference();
}

/*
 * The deviating node can be identified only from results that all nodes read at the same step. If that
 * step found no difference, the earlier reports stay, because they are the record of a repaired table.
 */
void findings_supersede(const CompareRange *range, uint64 number)
{
	internal_run("DELETE FROM nodedb.differences WHERE schema = $1 AND table_name = $2"
				 " AND after IS NOT DISTINCT FROM $3 AND number < $4"
				 " AND round = (SELECT round FROM nodedb.comparison)"
				 " AND EXISTS (SELECT FROM nodedb.differences WHERE number = $4)",
				 ARGUMENTS(ARGUMENT_TEXT(range->schema), ARGUMENT_TEXT(range->table),
						   {TEXTARRAYOID, range->after, !range->has_after}, ARGUMENT_INT8(number)));
}

/* ---- roll calls ---- */

void findings_answer(uint64 roll_call, const uint64 *ranges, int n, MemoryContext context)
{
	Datum *numbers = palloc(n * sizeof(Datum));

	for (int i = 0; i < n; i++)
		numbers[i] = Int64GetDatum(ranges[i]);
	findings_write("INSERT INTO nodedb.compared VALUES ($1, $2, $3) ON CONFLICT (node_id)"
				   " DO UPDATE SET roll_call = $2, ranges = $3",
				   ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self), ARGUMENT_INT8(roll_call),
							 {INT8ARRAYOID,
							  PointerGetDatum(construct_array(numbers, n, INT8OID, sizeof(int64),
															  FLOAT8PASSBYVAL, TYPALIGN_DOUBLE))}),
				   context);
}

bool findings_all_answered(uint64 roll_call)
{
	return internal_run("SELECT FROM nodedb.nodes n WHERE connected AND NOT EXISTS (SELECT FROM"
						" nodedb.compared WHERE node_id = n.node_id AND roll_call = $1)",
						ARGUMENTS(ARGUMENT_INT8(roll_call))) == 0;
}

bool findings_all_compared(uint64 roll_call, uint64 number)
{
	return internal_run("SELECT FROM nodedb.compared WHERE roll_call = $1 AND $2 <> ALL (ranges)",
						ARGUMENTS(ARGUMENT_INT8(roll_call), ARGUMENT_INT8(number))) == 0;
}
