/*
 * replayed_code.c: counts the running calls of user code that can write (replayed_code.h).
 *
 * PostgreSQL lets only VOLATILE functions change rows. Watching no others leaves the inlining of
 * index expressions as it is at the origin.
 */
#include "replayed_code.h"

#include "util/process_mode.h"
#include "util/user_code.h"

#include "fmgr.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

static int depth;
static needs_fmgr_hook_type previous_needs_fmgr;
static fmgr_hook_type previous_fmgr;

static bool needs_counting(Oid function)
{
	return (apply_active && function_is_user_code(function) &&
			func_volatile(function) == PROVOLATILE_VOLATILE) ||
		   (previous_needs_fmgr != NULL && previous_needs_fmgr(function));
}

/* A call for which the previous hook raises an error gets no further event. */
static void count_call(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (apply_active && event != FHET_START && depth > 0)
		depth--;
	if (previous_fmgr != NULL)
		previous_fmgr(event, function, private);
	if (apply_active && event == FHET_START)
		depth++;
}

void replayed_code_check_write(Relation rel)
{
	if (unlikely(depth > 0))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("a function of an index cannot write to replicated table \"%s\"",
							   RelationGetRelationName(rel)),
						errdetail("Every node calls the function, and would add its own changes."),
						errhint("Change the table in a trigger instead.")));
}

void replayed_code_init(void)
{
	previous_needs_fmgr = needs_fmgr_hook;
	needs_fmgr_hook = needs_counting;
	previous_fmgr = fmgr_hook;
	fmgr_hook = count_call;
}
