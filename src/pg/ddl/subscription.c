/*
 * subscription.c: cleans up after CREATE and ALTER SUBSCRIPTION, which are node-local commands.
 *
 * A FOR ALL TABLES publication in a cluster of version 0.3 includes nodedb's own tables.
 * Subscribing to them would write the publisher's ledger into this node's, so they are removed from
 * pg_subscription_rel. PostgreSQL ignores changes to tables that have no row there.
 *
 * The progress that session/subscription.c records is valid only for one publisher and one initial
 * copy. It is deleted when the publisher changes or a table is copied again.
 */
#include "ddl_internal.h"

#include "internal.h"
#include "shmem.h"

#include "access/xact.h"
#include "catalog/pg_type_d.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

typedef struct Change
{
	const char *name;
	bool other_publisher;
} Change;

#define SUBSCRIPTION_OID                                                                           \
	"(SELECT oid FROM pg_catalog.pg_subscription WHERE subname = $1 AND subdbid = $2)"

static void clean_up_subscription(void *arg)
{
	const Change *change = arg;
	const Argument *arguments = ARGUMENTS(
		ARGUMENT_TEXT(change->name), ARGUMENT_OID(MyDatabaseId), ARGUMENT_OID(nodedb_schema_oid()),
		{BOOLOID, BoolGetDatum(change->other_publisher)}, ARGUMENT_INT8(nodedb_shared->self));

	internal_run("DELETE FROM pg_catalog.pg_subscription_rel r USING pg_catalog.pg_class c"
				 " WHERE srsubid = " SUBSCRIPTION_OID " AND c.oid = srrelid AND relnamespace = $3",
				 arguments);
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING ||
		!OidIsValid(get_relname_relid("subscription_progress", nodedb_schema_oid())))
		return;
	internal_run("DELETE FROM nodedb.subscription_progress WHERE node = $5 AND subscription "
				 "= " SUBSCRIPTION_OID " AND (relation = 0 AND $4 OR relation IN (SELECT srrelid"
				 " FROM pg_catalog.pg_subscription_rel WHERE srsubid = subscription"
				 " AND xmin = pg_catalog.pg_current_xact_id()::pg_catalog.xid))",
				 arguments);
}

/* slot_name = NONE is excluded. It prepares DROP SUBSCRIPTION, and must work without a quorum. */
static bool names_slot(List *options)
{
	ListCell *lc;

	foreach (lc, options)
	{
		DefElem *option = lfirst_node(DefElem, lc);

		if (strcmp(option->defname, "slot_name") == 0)
			return strcmp(defGetString(option), "none") != 0;
	}
	return false;
}

void ddl_subscription_changed(Node *stmt)
{
	Change change = {0};

	if (IsA(stmt, CreateSubscriptionStmt))
		change = (Change){((CreateSubscriptionStmt *) stmt)->subname, true};
	else if (IsA(stmt, AlterSubscriptionStmt))
	{
		AlterSubscriptionStmt *alter = (AlterSubscriptionStmt *) stmt;

		change.name = alter->subname;
		change.other_publisher =
			alter->kind == ALTER_SUBSCRIPTION_CONNECTION || names_slot(alter->options);
	}
	else
		return;
	CommandCounterIncrement();
	session_internal(clean_up_subscription, &change);
}
