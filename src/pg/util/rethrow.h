/*
 * rethrow.h: passes on an error from a PG_CATCH block that has switched the memory context.
 */
#ifndef NODEDB_RETHROW_H
#define NODEDB_RETHROW_H

#include "compat.h"

#include "utils/memutils.h"

/* An outer handler may delete the context of the failed call, so that must not be the current one. */
pg_noreturn static inline void rethrow_error(void)
{
	MemoryContextSwitchTo(ErrorContext);
	PG_RE_THROW();
}

#endif
