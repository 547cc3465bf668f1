/*
 * listed.c: the setting nodedb.forward_tables (listed.h).
 *
 * It holds names, as search_path does: a table need not be there when it is set. A name without a
 * schema stands for the tables of that name in all schemas, as with a schema for each tenant.
 */
#include "branch/listed.h"

#include "catalog/partition.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"

static char *forward_tables = NULL;

/* The last answer: a statement asks for each of its rows. */
static struct
{
	LocalTransactionId lxid;
	Oid relid;
	bool listed;
} last;

/* A copy of the text up to the next comma that no quotes hide. *rest: behind it; NULL at the end. */
static char *next_item(const char **rest)
{
	const char *begin = *rest;
	const char *at = begin;
	bool quoted = false;

	for (; *at != '\0' && (quoted || *at != ','); at++)
		quoted ^= *at == '"';
	*rest = *at == ',' ? at + 1 : NULL;
	return pnstrdup(begin, at - begin);
}

/* One or two parts. NIL: it is no name of a table. */
static List *next_name(const char **rest)
{
	List *parts;

	return SplitIdentifierString(next_item(rest), '.', &parts) && list_length(parts) <= 2 ? parts
																						  : NIL;
}

static bool check_names(char **value, void **extra, GucSource source)
{
	for (const char *rest = *value; rest != NULL && **value != '\0';)
	{
		const char *item = rest;

		if (next_name(&rest) != NIL)
			continue;
		GUC_check_errdetail("\"%s\" is not the name of a table.", next_item(&item));
		GUC_check_errhint("Write names as in SQL, with commas between: 'stock, shop.orders'.");
		return false;
	}
	return true;
}

static void forget_last(const char *value, void *extra)
{
	last.relid = InvalidOid;
}

void listed_guc_init(void)
{
	DefineCustomStringVariable(
		"nodedb.forward_tables",
		"Tables whose writers run on the node that leads their data before any has lost a "
		"conflict.",
		"Names with commas between. Counts where nodedb.forward is auto.", &forward_tables, "",
		PGC_USERSET, GUC_LIST_INPUT, check_names, forget_last, NULL);
}

static bool is_named(Oid relid)
{
	const char *table = get_rel_name(relid);

	for (const char *rest = forward_tables; table != NULL && rest != NULL;)
	{
		List *name = next_name(&rest);

		if (strcmp(llast(name), table) == 0 &&
			(list_length(name) == 1 ||
			 strcmp(linitial(name), get_namespace_name(get_rel_namespace(relid))) == 0))
			return true;
	}
	return false;
}

bool listed_is(Oid relid)
{
	ListCell *lc;
	bool listed;

	if (forward_tables[0] == '\0')
		return false;
	if (last.relid == relid && last.lxid == pg_lxid(MyProc))
		return last.listed;
	listed = is_named(relid);
	if (!listed && get_rel_relispartition(relid))
		foreach (lc, get_partition_ancestors(relid))
			listed |= is_named(lfirst_oid(lc));
	last.lxid = pg_lxid(MyProc);
	last.relid = relid;
	last.listed = listed;
	return listed;
}
