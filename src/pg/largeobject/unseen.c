/*
 * unseen.c: refuse writes to large objects that did not pass through capture.c.
 *
 * C code can create and write large objects by calling PostgreSQL's functions directly, and no hook
 * sees that. PostgreSQL's statistics do count the catalog rows that such a call writes, so the
 * transaction fails if it has written more rows than the captured calls account for.
 *
 * Invariants:
 * 1. A captured call starts only when all earlier rows are accounted for. Unaccounted rows are
 *    therefore always the newest ones, and one counter is enough for all subtransactions.
 * 2. Every change of an object's content inserts or updates a row. Deleted rows need not be
 *    counted, because the object access hook captures every drop.
 */
#include "largeobject.h"

#include "transaction_end.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "pgstat.h"
#include "utils/pgstat_internal.h"

static int64 accounted_rows = 0;

/* Count the rows that the transaction has written at nesting levels up to level_max. */
static int64 written_rows(int level_max)
{
	int64 rows = 0;

	for (PgStat_SubXactStatus *level =
			 pgstat_get_xact_stack_level(GetCurrentTransactionNestLevel());
		 level != NULL; level = level->prev)
		for (PgStat_TableXactStatus *table = level->first;
			 table != NULL && level->nest_level <= level_max; table = table->next)
			if (pg_stat_relid(table->parent) == LargeObjectRelationId)
				rows += table->tuples_inserted + table->tuples_updated;
			else if (pg_stat_relid(table->parent) == LargeObjectMetadataRelationId)
				rows += table->tuples_inserted; /* updates come from commands (owner.c) */
	return rows;
}

static void refuse_unaccounted_rows(void)
{
	if (written_rows(INT_MAX) > accounted_rows && largeobject_is_shared())
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replicate a change of a large object"),
				 errdetail("The transaction wrote to a large object from C code."),
				 errhint("Call the large object functions in a query, for example through SPI.")));
}

Datum largeobject_call(PGFunction function, Datum first, Datum second, Datum third)
{
	Datum result;

	refuse_unaccounted_rows();
	result = DirectFunctionCall3(function, first, second, third);
	accounted_rows = written_rows(INT_MAX);
	return result;
}

void largeobject_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		accounted_rows = 0;
	else if (!apply_active && TransactionIdIsValid(GetTopTransactionIdIfAny()))
		refuse_unaccounted_rows();
}

void largeobject_at_subxact(SubXactEvent event)
{
	if (event == SUBXACT_EVENT_ABORT_SUB && accounted_rows > 0)
	{
		int64 surviving = written_rows(GetCurrentTransactionNestLevel() - 1);

		accounted_rows = Min(accounted_rows, surviving);
	}
}
