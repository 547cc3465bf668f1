/*
 * internal.c: queries of nodedb itself on its own tables, inside of a user's transaction.
 *
 * Invariants:
 * 1. They run as util/rights.h says: as the superuser that initdb made, and nothing that the user made is called with those rights.
 * 2. They read what this node has applied, without waiting, and do not settle the snapshot of the transaction around them: what they decide by is
 *    certified, or this transaction's own.
 * 3. After an error the (sub)transaction's abort puts role and settings back.
 */
#include "internal.h"

#include "util/setting_save.h"

#include "executor/spi.h"

void session_internal_begin(Rights *caller)
{
	*caller = rights_of_nodedb(NULL);
	setting_save("nodedb.read_consistency", "local");
	if (SPI_connect() != SPI_OK_CONNECT)
		elog(ERROR, "nodedb: SPI_connect failed");
}

void session_internal_end(const Rights *caller)
{
	SPI_finish();
	rights_back(caller);
}

void session_internal(void (*run)(void *arg), void *arg)
{
	Rights caller;

	session_internal_begin(&caller);
	run(arg);
	session_internal_end(&caller);
}

#define ARGUMENTS_MAX 16

static uint64 execute_statement(const char *sql, const Argument *arguments, bool read_only,
								long rows_max)
{
	Oid types[ARGUMENTS_MAX];
	Datum values[ARGUMENTS_MAX];
	char nulls[ARGUMENTS_MAX] = {0};
	int count = 0;

	for (; arguments != NULL && OidIsValid(arguments[count].type); count++)
	{
		if (count == ARGUMENTS_MAX)
			elog(ERROR, "nodedb: too many arguments for query: %s", sql);
		types[count] = arguments[count].type;
		values[count] = arguments[count].value;
		nulls[count] = arguments[count].is_null ? 'n' : ' ';
	}
	if (SPI_execute_with_args(sql, count, types, values, nulls, read_only, rows_max) < 0)
		elog(ERROR, "nodedb: could not run query: %s", sql);
	return SPI_processed;
}

uint64 internal_run(const char *sql, const Argument *arguments)
{
	return execute_statement(sql, arguments, false, 0);
}

uint64 internal_read(const char *sql, const Argument *arguments, long rows_max)
{
	return execute_statement(sql, arguments, true, rows_max);
}

Datum internal_value(uint64 row, int column, bool *is_null)
{
	return SPI_getbinval(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, column, is_null);
}

char *internal_text(uint64 row, int column)
{
	return SPI_getvalue(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, column);
}
