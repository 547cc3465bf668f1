/*
 * findings.c: records the ranges that differ (nodedb.differences) and, at a roll call, the ranges
 * that a node has compared (nodedb.compared).
 */
#include "operate/compare/compare.h"

#include "state/worker/background.h"
#include "shmem.h"

#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/array.h"
#include "utils/builtins.h"

#define WRITE_TRIES 10
#define WRITE_AGAIN_MS 100

typedef struct Statement
{
	const char *sql;
	int n;
	Oid *types;
	Datum *values;
	const char *nulls;
} Statement;

/* Returns the number of rows processed. */
static uint64 run_statement(const Statement *s)
{
	if (SPI_execute_with_args(s->sql, s->n, s->types, s->values, s->nulls, false, 0) < 0)
		elog(ERROR, "nodedb: could not run \"%s\"", s->sql);
	return SPI_processed;
}

static void run_statement_callback(void *statement)
{
	(void) run_statement(statement);
}

static void write_with_retries(Statement *s, MemoryContext context)
{
	for (int tries = 0;
		 tries < WRITE_TRIES && !background_try_queries(run_statement_callback, s, context);
		 tries++)
		background_sleep(WRITE_AGAIN_MS);
}

void findings_write(const char *sql, int n, Oid *types, Datum *values, const char *nulls,
					MemoryContext context)
{
	write_with_retries(&(Statement){sql, n, types, values, nulls}, context);
}

/* ---- differences ---- */

bool findings_is_damage(const ErrorData *edata)
{
	int category = ERRCODE_TO_CATEGORY(edata->sqlerrcode);

	return category == ERRCODE_TO_CATEGORY(ERRCODE_INTERNAL_ERROR) ||
		   category == ERRCODE_TO_CATEGORY(ERRCODE_IO_ERROR);
}

void findings_difference(const CompareFinding *found, uint64 other_rows, MemoryContext context)
{
	const CompareRange *range = &found->range;
	Oid types[] = {INT4OID,		 INT8OID, INT8OID, TEXTOID, TEXTOID, TEXTARRAYOID,
				   TEXTARRAYOID, INT4OID, INT8OID, INT8OID, INT8OID, TEXTOID};
	Datum values[] = {Int32GetDatum((int32) nodedb_shared->self),
					  Int64GetDatum(found->content.number),
					  Int64GetDatum(found->round),
					  CStringGetTextDatum(range->schema),
					  CStringGetTextDatum(range->table),
					  range->after,
					  range->up_to,
					  Int32GetDatum(found->asked_by),
					  Int64GetDatum(found->content.rows & ~COMPARE_ROWS_BINARY),
					  Int64GetDatum(other_rows & ~COMPARE_ROWS_BINARY),
					  Int64GetDatum(found->content.digest),
					  found->damage != NULL ? CStringGetTextDatum(found->damage) : (Datum) 0};
	char nulls[] = "            ";

	nulls[5] = range->has_after ? ' ' : 'n';
	nulls[6] = range->has_up_to ? ' ' : 'n';
	nulls[11] = found->damage != NULL ? ' ' : 'n';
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
	write_with_retries(
		&(Statement){"INSERT INTO nodedb.differences VALUES ($1, $2, $3, $4, $5, $6, $7, $8,"
					 " $9, $10, $11, $12, pg_catalog.now()) ON CONFLICT DO NOTHING",
					 lengthof(types), types, values, nulls},
		context);
	compare_note_difference();
}

/*
 * The deviating node can be identified only from results that all nodes read at the same step. If that
 * step found no difference, the earlier reports stay, because they are the record of a repaired table.
 */
void findings_supersede(const CompareRange *range, uint64 number)
{
	Oid types[] = {TEXTOID, TEXTOID, TEXTARRAYOID, INT8OID};
	Datum values[] = {CStringGetTextDatum(range->schema), CStringGetTextDatum(range->table),
					  range->after, Int64GetDatum(number)};

	(void) run_statement(
		&(Statement){"DELETE FROM nodedb.differences WHERE schema = $1 AND table_name = $2"
					 " AND after IS NOT DISTINCT FROM $3 AND number < $4"
					 " AND round = (SELECT round FROM nodedb.comparison)"
					 " AND EXISTS (SELECT FROM nodedb.differences WHERE number = $4)",
					 lengthof(types), types, values, range->has_after ? NULL : "  n "});
}

/* ---- roll calls ---- */

void findings_answer(uint64 roll_call, const uint64 *ranges, int n, MemoryContext context)
{
	Datum *numbers = palloc(n * sizeof(Datum));
	Oid types[] = {INT4OID, INT8OID, INT8ARRAYOID};
	Datum values[] = {Int32GetDatum((int32) nodedb_shared->self), Int64GetDatum(roll_call), 0};

	for (int i = 0; i < n; i++)
		numbers[i] = Int64GetDatum(ranges[i]);
	values[2] = PointerGetDatum(
		construct_array(numbers, n, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
	write_with_retries(
		&(Statement){"INSERT INTO nodedb.compared VALUES ($1, $2, $3) ON CONFLICT (node_id)"
					 " DO UPDATE SET roll_call = $2, ranges = $3",
					 lengthof(types), types, values, NULL},
		context);
}

bool findings_all_answered(uint64 roll_call)
{
	return run_statement(
			   &(Statement){"SELECT FROM nodedb.nodes n WHERE connected AND NOT EXISTS (SELECT FROM"
							" nodedb.compared WHERE node_id = n.node_id AND roll_call = $1)",
							1, (Oid[]){INT8OID}, (Datum[]){Int64GetDatum(roll_call)}, NULL}) == 0;
}

bool findings_all_compared(uint64 roll_call, uint64 number)
{
	return run_statement(&(Statement){
			   "SELECT FROM nodedb.compared WHERE roll_call = $1 AND $2 <> ALL (ranges)", 2,
			   (Oid[]){INT8OID, INT8OID},
			   (Datum[]){Int64GetDatum(roll_call), Int64GetDatum(number)}, NULL}) == 0;
}
