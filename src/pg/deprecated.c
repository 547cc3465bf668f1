/*
 * deprecated.c: checks the values of the settings of removed features.
 *
 * Invariant: each setting accepts exactly the values that it accepted before. Otherwise a
 * server might not start after an upgrade, or nodes of two versions might disagree on whether a
 * replicated ALTER DATABASE ... SET succeeds.
 */
#include "deprecated.h"

#include "nodes/pg_list.h"
#include "utils/guc.h"
#include "utils/varlena.h"

/* The length of the text up to the first comma outside double quotes, or up to its end. */
static size_t list_item_length(const char *list)
{
	bool quoted = false;
	size_t length = 0;

	for (; list[length] != '\0' && (quoted || list[length] != ','); length++)
		quoted ^= list[length] == '"';
	return length;
}

bool deprecated_check_table_names(char **value, void **extra, GucSource source)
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
