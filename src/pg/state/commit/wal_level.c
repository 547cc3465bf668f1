/*
 * wal_level.c: makes wal_level at least "replica" (wal_level.h).
 *
 * Invariant: a reload sees the raised value too, so it reports no pending restart.
 */
#include "compat.h"

#include "wal_level.h"

#include "util/setting_lookup.h"

#include "access/xlog.h"
#include "utils/guc_tables.h"

static GucEnumCheckHook previous_check;

static bool raise_minimal(int *value, void **extra, GucSource source)
{
	*value = Max(*value, WAL_LEVEL_REPLICA);
	return previous_check == NULL || previous_check(value, extra, source);
}

void wal_level_raise(void)
{
	struct config_enum *setting = (struct config_enum *) setting_lookup("wal_level");

	if (wal_level != WAL_LEVEL_MINIMAL)
		return;
	previous_check = setting->check_hook;
	setting->check_hook = raise_minimal;
	SetConfigOption("wal_level", "replica", PGC_POSTMASTER, setting->gen.source);
	ereport(LOG, (errmsg("nodedb: using wal_level \"replica\" instead of \"minimal\""),
				  errdetail("Otherwise all commits would wait while one syncs its new files.")));
}
