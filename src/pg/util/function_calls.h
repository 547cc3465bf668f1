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

/* Outermost first. */
typedef enum CallWatcher
{
	WATCHER_SCRIPT,		   /* ddl/extension_script.c leaves a script during an event trigger */
	WATCHER_RESULTS,	   /* ddl/results.c completes a command before an event trigger */
	WATCHER_CATALOG_GUARD, /* ddl/catalog_guard.c leaves a command during a call */
	WATCHER_FOLDING,	   /* ddl/folding.c replaces a replayed command's failing call with NULL */
	WATCHER_READ_VIEW,	   /* session/read_stable.c gives a STABLE function one view */
	WATCHER_REPLAYED_CODE, /* tableam/replayed_code.c refuses writes in an applier's calls */
	WATCHER_SEQUENCES,	   /* sequence/rewrite.c only prevents inlining */
	WATCHER_RIGHTS,		   /* util/rights_check.c keeps nodedb's privileges from user code */
	WATCHER_COUNT
} CallWatcher;

typedef struct WatchedCall
{
	FunctionCallInfo fcinfo;
	Oid function;
	PGFunction address;
	CallWatcher next;
} WatchedCall;

/* The number of reported calls that are running. */
extern int function_call_depth;
/* The number of calls that this process's expressions have prepared, including built-in ones. */
extern uint64 function_calls_prepared;

/*
 * For _PG_init(). PostgreSQL asks `wants` when it looks a function up, and may keep the answer for
 * later calls. It does not inline a wanted SQL function. `wrap` may be NULL. It runs with the
 * function's role and settings, and makes the call with function_calls_continue().
 */
extern void function_calls_watch(CallWatcher watcher, bool (*wants)(Oid function),
								 Datum (*wrap)(WatchedCall *call));
extern Datum function_calls_continue(WatchedCall *call);
/* For `wants`: whether an expression asks in order to call it, unlike the planner or an index. */
extern bool function_calls_is_next(Oid function);

/* Whether an object in this catalog, such as pg_amproc, depends on the function. */
extern bool function_is_used_by(Oid function, Oid catalog);

#endif
