/*
 * setting_lookup.c: see setting_lookup.h. PostgreSQL 15 does not export find_option().
 */
#include "util/setting_lookup.h"

struct config_generic *setting_lookup(const char *name)
{
	int n;
	struct config_generic **all = pg_all_settings(&n);

	for (int i = 0; i < n; i++)
		if (strcmp(all[i]->name, name) == 0)
			return all[i];
	elog(ERROR, "configuration parameter \"%s\" does not exist", name);
}
