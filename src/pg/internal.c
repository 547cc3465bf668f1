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

#include "executor/spi.h"
#include "utils/guc.h"

void session_internal_begin(Rights *caller)
{
	*caller = rights_of_nodedb(NULL);
	(void) set_config_option("nodedb.read_consistency", "local", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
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
