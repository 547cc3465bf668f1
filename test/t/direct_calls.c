/*
 * direct_calls.c: calls built-in functions as an extension would, for 018_redirection.py.
 */
#include "postgres.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

PG_MODULE_MAGIC;

#define CALLS(name, builtin)                                                                       \
	PG_FUNCTION_INFO_V1(name);                                                                     \
	Datum name(PG_FUNCTION_ARGS)                                                                   \
	{                                                                                              \
		return builtin(fcinfo);                                                                    \
	}

CALLS(c_nextval, nextval_oid)
CALLS(c_lo_create, be_lo_create)
CALLS(c_lo_open, be_lo_open)
CALLS(c_lo_put, be_lo_put)
CALLS(c_notify, pg_notify)
CALLS(c_cancel, pg_cancel_backend)
CALLS(c_advisory_lock, pg_advisory_xact_lock_int8)

static char *late_statement;

static void run_late_statement(XactEvent event, void *arg)
{
	const char *statement = late_statement;

	late_statement = NULL;
	if (event != XACT_EVENT_PRE_COMMIT || statement == NULL)
		return;
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_connect();
	SPI_execute(statement, false, 0);
	SPI_finish();
	PopActiveSnapshot();
}

/* Runs a statement in the pre-commit callback. */
PG_FUNCTION_INFO_V1(c_before_commit);
Datum c_before_commit(PG_FUNCTION_ARGS)
{
	late_statement = MemoryContextStrdup(TopTransactionContext, PG_GETARG_CSTRING(0));
	PG_RETURN_VOID();
}

PGDLLEXPORT void _PG_init(void);
void _PG_init(void)
{
	RegisterXactCallback(run_late_statement, NULL);
}
