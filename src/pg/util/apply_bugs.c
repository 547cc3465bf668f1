/*
 * apply_bugs.c: the setting that selects a planted bug (apply_bugs.h).
 *
 * The server tests run the ordinary library, so they cannot use core/base/mutant.h. These bugs
 * corrupt data, so only the server's configuration can enable them, and a session cannot.
 */
#include "postgres.h"

#include "apply_bugs.h"

#include "utils/guc.h"

int apply_bug = APPLY_BUG_NONE;
int apply_failing_insertion = 0;

static const struct config_enum_entry bug_options[] = {
	{"none", APPLY_BUG_NONE, false},
	{"stale_chunks", APPLY_BUG_STALE_CHUNKS, false},
	{"weak_lock", APPLY_BUG_WEAK_LOCK, false},
	{"unprepared_schema_change", APPLY_BUG_UNPREPARED_SCHEMA_CHANGE, false},
	{NULL, 0, false}};

void apply_bugs_init(void)
{
	DefineCustomEnumVariable(
		"nodedb.debug_apply_bug", "Disables one safeguard of replication (for developers).",
		"Tests use this setting to show that they detect wrong results. It corrupts data, so "
		"never set it in production.",
		&apply_bug, APPLY_BUG_NONE, bug_options, PGC_SIGHUP, GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.debug_fail_index_insertion",
							"Makes one index insertion fail (for developers).",
							"The insertion with this number in each replayed transaction raises an "
							"error. 0 means none.",
							&apply_failing_insertion, 0, 0, PG_INT32_MAX, PGC_SIGHUP,
							GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
}
