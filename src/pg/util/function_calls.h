/*
 * function_calls.h: lets parts of nodedb run code around the calls of functions that are not built in.
 *
 * PostgreSQL reports only the calls of functions for which some watcher has asked, and of those with
 * a SECURITY DEFINER or SET clause. Every watcher sees all these calls, so it must decide again.
 */
#ifndef NODEDB_FUNCTION_CALLS_H
#define NODEDB_FUNCTION_CALLS_H

#include "compat.h"

#include "fmgr.h"

typedef struct WatchedCall
{
	FunctionCallInfo fcinfo;
	Oid function;
	PGFunction address;
	const struct CallWatcher *next;
} WatchedCall;

/*
 * PostgreSQL asks the filter when it looks a function up, and may keep the answer for later calls.
 * It does not inline a wanted SQL function. The wrapper runs with the function's role and settings,
 * and makes the call with function_calls_continue().
 */
typedef bool CallFilter(Oid function);
typedef Datum CallWrapper(WatchedCall *call);

/* A row of the table in hooks.c, which ends with a row that has no filter. */
typedef struct CallWatcher
{
	CallFilter *wants;
	CallWrapper *wrap; /* may be NULL */
} CallWatcher;

/* The number of reported calls that are running. */
extern int function_call_depth;
/* The number of calls that this process's expressions have prepared, including built-in ones. */
extern uint64 function_calls_prepared;

/* For the hooks of the function manager. */
extern bool function_calls_are_wanted(const CallWatcher *watchers, Oid function);
extern void function_calls_divert(const CallWatcher *watchers, FmgrInfo *function);
extern void function_calls_end(FmgrInfo *function);

extern Datum function_calls_continue(WatchedCall *call);
/* For `wants`: whether an expression asks in order to call it, unlike the planner or an index. */
extern bool function_calls_is_next(Oid function);

/*
 * For a function that replaces the built-in function `original` (redirect/). If it was called under
 * its own name in the schema nodedb, require the EXECUTE privilege on the original.
 */
extern void function_check_original(FunctionCallInfo fcinfo, Oid original);

/* Whether an object in this catalog, such as pg_amproc, depends on the function. */
extern bool function_is_used_by(Oid function, Oid catalog);

#endif
