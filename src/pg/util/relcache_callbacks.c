/*
 * relcache_callbacks.c: passes each relcache invalidation to the modules (relcache_callbacks.h).
 */
#include "relcache_callbacks.h"

#include "nodes/pg_list.h"
#include "storage/ipc.h"
#include "utils/memutils.h"

static List *functions;

static void call_functions(Datum arg, Oid relid)
{
	/* A FATAL error skips PG_FINALLY, so a module may still point to a closed relation. */
	if (proc_exit_inprogress)
		return;
	for (int i = 0; i < list_length(functions); i++)
		((RelcacheCallbackFunction) list_nth(functions, i))(arg, relid);
}

void relcache_callbacks_add(RelcacheCallbackFunction function)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	functions = lappend(functions, (void *) function);
	MemoryContextSwitchTo(caller);
	if (list_length(functions) == 1)
		CacheRegisterRelcacheCallback(call_functions, (Datum) 0);
}
