/*
 * deprecated.c: the settings of removed features: statement forwarding (version 0.6), and the vote
 * that discarded an entry (version 0.7).
 *
 * Invariant: each setting accepts exactly the values that it accepted before. Otherwise a
 * server might not start after an upgrade, or nodes of two versions might disagree on whether a
 * replicated ALTER DATABASE ... SET succeeds.
 */
#include "deprecated.h"

#include <limits.h>

#include "nodes/pg_list.h"
#include "utils/guc.h"
#include "utils/varlena.h"

typedef enum ForwardMode
{
	FORWARD_OFF,
	FORWARD_AUTO,
	FORWARD_ON
} ForwardMode;

static const struct config_enum_entry forward_options[] = {
	{"off", FORWARD_OFF, false}, {"auto", FORWARD_AUTO, false}, {"on", FORWARD_ON, false},
	{"true", FORWARD_ON, true},	 {"false", FORWARD_OFF, true},	{NULL, 0, false}};

static int forward = FORWARD_AUTO;
static char *forward_tables = NULL;
static int mend_wait_ms = 60000;

/* The length of the text up to the first comma outside double quotes, or up to its end. */
static size_t list_item_length(const char *list)
{
	bool quoted = false;
	size_t length = 0;

	for (; list[length] != '\0' && (quoted || list[length] != ','); length++)
		quoted ^= list[length] == '"';
	return length;
}

static bool check_table_names(char **value, void **extra, GucSource source)
{
	const char *item = *value;

	if (*item == '\0')
		return true;
	for (;;)
	{
		size_t length = list_item_length(item);
		List *parts;

		if (!SplitIdentifierString(pnstrdup(item, length), '.', &parts) || parts == NIL ||
			list_length(parts) > 2)
		{
			GUC_check_errdetail("\"%.*s\" is not a valid table name.", (int) length, item);
			return false;
		}
		if (item[length] == '\0')
			return true;
		item += length + 1;
	}
}

void deprecated_guc_init(void)
{
	DefineCustomEnumVariable("nodedb.forward",
							 "Deprecated. The value \"off\" has the same effect as "
							 "nodedb.row_locks = off, and other values have no effect.",
							 NULL, &forward, FORWARD_AUTO, forward_options, PGC_USERSET, 0, NULL,
							 NULL, NULL);
	DefineCustomStringVariable("nodedb.forward_tables", "Deprecated. Has no effect.", NULL,
							   &forward_tables, "", PGC_USERSET, GUC_LIST_INPUT, check_table_names,
							   NULL, NULL);
	DefineCustomIntVariable("nodedb.mend_wait", "Deprecated. Has no effect.", NULL, &mend_wait_ms,
							60000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
}

bool deprecated_forward_is_off(void)
{
	return forward == FORWARD_OFF;
}
