/*
 * read_bugs.c: planted bugs in the read shortcuts, to show that the tests would detect real ones.
 *
 * The server tests run the ordinary library, so a developer setting selects the bug instead of
 * core/base/mutant.h. No bug makes a read weaker than level "local", which every user may choose.
 */
#include "read_internal.h"

#include "utils/guc.h"

int read_bug = READ_BUG_NONE;

static const struct config_enum_entry bug_options[] = {
	{"none", READ_BUG_NONE, false},
	{"no_first_round", READ_BUG_NO_FIRST_ROUND, false},
	{"no_wait", READ_BUG_NO_WAIT, false},
	{"no_confirmation", READ_BUG_NO_CONFIRMATION, false},
	{"any_term", READ_BUG_ANY_TERM, false},
	{"no_expiry", READ_BUG_NO_EXPIRY, false},
	{NULL, 0, false}};

void read_bugs_init(void)
{
	DefineCustomEnumVariable(
		"nodedb.debug_read_bug", "Disables one safeguard of consistent reads (for developers).",
		"Tests use this setting to show that they detect stale reads. Never set it in production.",
		&read_bug, READ_BUG_NONE, bug_options, PGC_SUSET, GUC_NOT_IN_SAMPLE, NULL, NULL, NULL);
}
