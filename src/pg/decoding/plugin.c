/*
 * plugin.c: checks an output plugin before a slot is created with it.
 *
 * PostgreSQL checks the plugin while it creates a slot. A cluster slot is created later, by a
 * background worker, so create_slot() makes the same checks first and the client gets the error.
 *
 * Invariant: a library that output_plugin_libraries does not allow is never loaded.
 */
#include "nodedb.h"

#include "plugin.h"

#include "fmgr.h"
#include "utils/guc.h"
#include "utils/varlena.h"

#define ALLOWED_SETTING "output_plugin_libraries"

static bool is_allowed(const char *plugin)
{
	const char *setting = GetConfigOption(ALLOWED_SETTING, true, false);
	List *names = NIL;
	ListCell *lc;

	if (setting == NULL)
		return true; /* minor releases without the setting allow any library */
	if (!SplitGUCList(pstrdup(setting), ',', &names))
		return false;
	foreach (lc, names)
		if (strcmp(lfirst(lc), plugin) == 0)
			return true;
	return false;
}

void plugin_check(const char *plugin)
{
	if (strlen(plugin) >= NAMEDATALEN)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("output plugin name \"%s\" is too long", plugin)));
	if (!is_allowed(plugin))
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("output plugin \"%s\" is not listed in " ALLOWED_SETTING, plugin),
				 errhint("Check the spelling, or add the plugin to that setting on every node.")));
	if (load_external_function(plugin, "_PG_output_plugin_init", false, NULL) == NULL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("library \"%s\" is not an output plugin", plugin)));
}
