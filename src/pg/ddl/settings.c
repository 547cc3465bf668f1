/*
 * settings.c: refuses to store a setting for a role, database or function until all nodes know it.
 *
 * Such settings are stored on all nodes. A node that runs an older version cannot store an unknown
 * setting, so it would stop applying the log. If most nodes were old, the others would stop
 * instead. The list ends with release 0.6, because later releases run each command before its commit
 * (preparation.h).
 */
#include "settings.h"

#include "ddl_internal.h"

#include "state/member/cluster_version.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "core/wire/entry.h"
#include "core/wire/wire.h"
#include "miscadmin.h"
#include "utils/guc.h"

#define POLL_MS 20
#define FORMAT_WAIT_MS 2000

/* For each setting, the format that was introduced by the same version. */
static const struct
{
	const char *name;
	const char *value; /* NULL: any */
	WireFormat kind;
	uint32 format;
} since[] = {
	{"nodedb.advisory_locks", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_LOCKS},
	{"nodedb.log_min_commit_duration", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_LOCKS},
	{"nodedb.notify", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_LOCKS},
	{"nodedb.read_consistency", "leased", WIRE_FORMAT_ENTRY, ENTRY_FORMAT_LOCKS},
	{"nodedb.read_consistency", "bounded", WIRE_FORMAT_SCHEMA, WIRE_SCHEMA_FORMAT_BOUNDED},
	{"nodedb.max_staleness", NULL, WIRE_FORMAT_SCHEMA, WIRE_SCHEMA_FORMAT_BOUNDED},
	{"nodedb.staleness_wait", NULL, WIRE_FORMAT_SCHEMA, WIRE_SCHEMA_FORMAT_BOUNDED},
	{"nodedb.forward_tables", NULL, WIRE_FORMAT_SCHEMA, WIRE_SCHEMA_FORMAT_LISTED},
	{"nodedb.row_locks", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_DATABASE},
	{"nodedb.debug_skip_locks", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_DATABASE},
	{"nodedb.debug_read_bug", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_DATABASE},
	{"nodedb.read_consistency", "transaction", WIRE_FORMAT_ENTRY, ENTRY_FORMAT_DATABASE},
	{"nodedb.scope", NULL, WIRE_FORMAT_ENTRY, ENTRY_FORMAT_DATABASE},
};

static const char *value_of(VariableSetStmt *set)
{
	if (set->kind == VAR_SET_VALUE)
		return ExtractSetVariableArgs(set);
	return set->kind == VAR_SET_CURRENT ? GetConfigOption(set->name, true, false) : NULL;
}

bool ddl_await_format(WireFormat kind, uint32 format, int timeout_ms)
{
	uint64 until_ms = monotonic_ms() + timeout_ms;

	while (pg_atomic_read_u32(&nodedb_shared->formats[kind]) < format)
	{
		if (monotonic_ms() >= until_ms)
			return false;
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
	return true;
}

static void check_setting(VariableSetStmt *set)
{
	const char *value = set->name != NULL ? value_of(set) : NULL;

	for (int i = 0; set->name != NULL && i < lengthof(since); i++)
	{
		if (pg_strcasecmp(set->name, since[i].name) != 0 ||
			(since[i].value != NULL &&
			 (value == NULL || pg_strcasecmp(value, since[i].value) != 0)) ||
			ddl_await_format(since[i].kind, since[i].format, FORMAT_WAIT_MS))
			continue;
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("not all nodes of the cluster support %s%s%s", since[i].name,
							   since[i].value != NULL ? " = " : "",
							   since[i].value != NULL ? since[i].value : ""),
						errhint("Upgrade nodedb on all nodes first.")));
	}
}

static void check_options(List *options)
{
	ListCell *lc;

	foreach (lc, options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "set") == 0)
			check_setting(castNode(VariableSetStmt, lfirst_node(DefElem, lc)->arg));
}

void ddl_settings_check(Node *stmt)
{
	if (cluster_runs_0_7())
		return;
	if (IsA(stmt, AlterRoleSetStmt))
		check_setting(((AlterRoleSetStmt *) stmt)->setstmt);
	else if (IsA(stmt, AlterDatabaseSetStmt))
		check_setting(((AlterDatabaseSetStmt *) stmt)->setstmt);
	else if (IsA(stmt, CreateFunctionStmt))
		check_options(((CreateFunctionStmt *) stmt)->options);
	else if (IsA(stmt, AlterFunctionStmt))
		check_options(((AlterFunctionStmt *) stmt)->actions);
}
