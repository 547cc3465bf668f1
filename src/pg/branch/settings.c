/*
 * settings.c: the settings of a session go with its statements (settings.h).
 */
#include "branch/settings.h"

#include "nodedb.h"

#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

/* What the origin sees to, what is of a process, and what the transaction's beginning says. */
static const char *const stay[] = {"client_encoding",
								   "client_connection_check_interval",
								   "idle_in_transaction_session_timeout",
								   "idle_session_timeout",
								   "is_superuser",
								   "nodedb.forward",
								   "nodedb.forward_tables",
								   "nodedb.max_staleness",
								   "nodedb.staleness_wait",
								   "session_authorization",
								   "statement_timeout",
								   "transaction_deferrable",
								   "transaction_isolation",
								   "transaction_read_only",
								   "transaction_timeout",
								   NULL};

static bool stays(const char *name)
{
	for (int i = 0; stay[i] != NULL; i++)
		if (pg_strcasecmp(name, stay[i]) == 0)
			return true;
	return false;
}

/* Weaker levels of reads are of this node: of its clock, and of what it has shown. */
static const char *value_there(const char *name)
{
	if (pg_strcasecmp(name, "nodedb.read_consistency") == 0 &&
		(nodedb_read_consistency == READ_BOUNDED || nodedb_read_consistency == READ_LEASED))
		return "strong";
	return GetConfigOption(name, true, false);
}

void settings_collect(StringInfo out)
{
	int n;
	struct config_generic **all = pg_all_settings(&n);

	for (int i = 0; i < n; i++)
	{
		const char *value;

		if (all[i]->source < PGC_S_CLIENT || all[i]->source == PGC_S_OVERRIDE ||
			all[i]->context < PGC_SUSET || stays(all[i]->name))
			continue;
		value = value_there(all[i]->name);
		if (value == NULL)
			continue;
		appendBinaryStringInfo(out, all[i]->name, (int) strlen(all[i]->name) + 1);
		appendBinaryStringInfo(out, value, (int) strlen(value) + 1);
	}
	appendStringInfoCharMacro(out, '\0');
}

static bool among(const char *name, const char *list)
{
	while (*list != '\0')
	{
		if (strcmp(name, list) == 0)
			return true;
		list += strlen(list) + 1;
		list += strlen(list) + 1;
	}
	return false;
}

static void set(const char *name, const char *value)
{
	(void) set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, ERROR,
							 false);
}

void settings_apply(StringInfo message, StringInfo before)
{
	const char *first = message->data + message->cursor;
	const char *name;

	for (const char *old = before->data; before->len > 0 && *old != '\0';)
	{
		const char *value = old + strlen(old) + 1;

		if (!among(old, first))
			set(old, NULL);
		old = value + strlen(value) + 1;
	}
	resetStringInfo(before);
	while (*(name = pq_getmsgrawstring(message)) != '\0')
		set(name, pq_getmsgrawstring(message));
	appendBinaryStringInfo(before, first, (int) (message->data + message->cursor - first));
}
