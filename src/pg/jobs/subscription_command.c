/*
 * subscription_command.c: makes the commands on a subscription take effect on all nodes.
 *
 * A command runs on the client's node alone, and its result is replicated (subscription_catalog.c).
 * This file also turns node-local subscriptions into the cluster's, and back.
 *
 * Invariants:
 * 1. A command holds the database's schema lock and the subscription's row. So it sees current
 *    catalogs, and no conflict aborts it after it has created or dropped a slot on the publisher.
 * 2. After ALTER SUBSCRIPTION, no apply worker commits under the old definition.
 * 3. A subscription of the cluster writes only to replicated tables.
 */
#include "subscription_internal.h"

#include "ddl/ddl.h"
#include "ddl/role/role_local.h"
#include "hooks.h"
#include "scope.h"
#include "session/session.h"
#include "shmem.h"
#include "standby.h"
#include "util/commit_action.h"
#include "state/member/major_upgrade.h"
#include "state/member/runner.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_subscription.h"
#include "commands/defrem.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "replication/logicallauncher.h"
#include "replication/worker_internal.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

PG_FUNCTION_INFO_V1(nodedb_share_subscription);

#define ORIGIN_LSN(subid)                                                                          \
	"(SELECT remote_lsn FROM pg_catalog.pg_replication_origin_status WHERE external_id = 'pg_' "   \
	"|| " subid ")"

typedef struct Command
{
	Node *stmt;
	const char *name;
	PublisherSlots slots; /* the ID is 0 unless the subscription is the cluster's */
	char *before;
} Command;

/* The disabled subscriptions, in a transaction that calls pg_replication_origin_advance(). */
static List *advancing = NIL;
static LocalTransactionId advancing_lxid = InvalidLocalTransactionId;

static List *query_oids(const char *sql, const Argument *arguments)
{
	uint64 count = internal_run(sql, arguments);
	List *oids = NIL;

	for (uint64 i = 0; i < count; i++)
		oids = lappend_oid(oids, (Oid) subscription__number(i, 1));
	return oids;
}

/* Returns why other nodes could not run the subscription, or NULL. */
static char *find_local_object(Oid subid)
{
	const Subscription *subscription = GetSubscription(subid, true);
	List *tables =
		query_oids("SELECT srrelid FROM pg_catalog.pg_subscription_rel WHERE srsubid = $1",
				   ARGUMENTS(ARGUMENT_OID(subid)));
	ListCell *cell;

	if (subscription != NULL && role_local_is_marked(subscription->owner))
		return "Its owner exists on this node only.";
	foreach (cell, tables)
		if (ddl_object_scope(&(ObjectAddress){RelationRelationId, lfirst_oid(cell)}) != DDL_CLUSTER)
			return psprintf("Table \"%s\" is not replicated.", get_rel_name(lfirst_oid(cell)));
	return NULL;
}

/* Each table that awaits its copy gets a stream whose number has never been used. */
static void update_streams(int64 id, Oid subid)
{
	const Argument *arguments = ARGUMENTS(ARGUMENT_INT8(id), ARGUMENT_OID(subid));

	internal_run("DELETE FROM nodedb.subscription_streams WHERE subscription = $1 AND stream > 0"
				 " AND relation NOT IN (SELECT srrelid FROM pg_catalog.pg_subscription_rel WHERE "
				 "srsubid = $2)",
				 arguments);
	internal_run("WITH added AS (INSERT INTO nodedb.subscription_streams"
				 "  SELECT id, last_stream + row_number() OVER (), srrelid"
				 "  FROM nodedb.subscriptions, (SELECT srrelid FROM pg_catalog.pg_subscription_rel"
				 "   WHERE srsubid = $2 AND srsubstate = 'i' EXCEPT"
				 "   SELECT relation FROM nodedb.subscription_streams WHERE subscription = $1) t"
				 "  WHERE id = $1 RETURNING 1)"
				 " UPDATE nodedb.subscriptions SET change = NULL,"
				 " last_stream = last_stream + (SELECT count(*) FROM added) WHERE id = $1",
				 arguments);
}

static void delete_rows(int64 id)
{
	internal_run("DELETE FROM nodedb.runner_terms USING nodedb.subscriptions"
				 " WHERE id = $1 AND work = '" SUBSCRIPTION_WORK "' || name;"
				 "DELETE FROM nodedb.subscription_streams WHERE subscription = $1;"
				 "DELETE FROM nodedb.subscriptions WHERE id = $1",
				 ARGUMENTS(ARGUMENT_INT8(id)));
}

static void do_nothing(void *arg)
{
}

void subscription__finish_change(int64 id, Oid subid, const char *before)
{
	/* Reads of catalogs do not wait, so COMMIT waits for the other nodes, as for a schema change. */
	if (!commit_action_is_set())
		commit_action_set(do_nothing, NULL, true);
	internal_run(
		"UPDATE nodedb.runner_terms SET work = '" SUBSCRIPTION_WORK "' || subname"
		" FROM nodedb.subscriptions, pg_catalog.pg_subscription s WHERE id = $1 AND s.oid = $2"
		" AND name <> subname AND work = '" SUBSCRIPTION_WORK "' || name",
		ARGUMENTS(ARGUMENT_INT8(id), ARGUMENT_OID(subid)));
	subscription__send(id, subscription__change_since(subid, before));
	if (get_subscription_name(subid, true) == NULL)
		delete_rows(id);
	else
		update_streams(id, subid);
}

/* ---- from this node to the cluster, and back ---- */

/* The lock keeps new workers from starting until the transaction ends. */
static void stop_workers(Oid subid)
{
	List *tables;
	ListCell *cell;

	LockSharedObject(SubscriptionRelationId, subid, 0, AccessExclusiveLock);
	logicalrep_worker_stop(subid, InvalidOid);
	tables =
		query_oids("SELECT relid FROM pg_catalog.pg_stat_get_subscription(NULL) WHERE subid = $1",
				   ARGUMENTS(ARGUMENT_OID(subid)));
	foreach (cell, tables)
		logicalrep_worker_stop(subid, lfirst_oid(cell));
	ApplyLauncherWakeupAtCommit();
}

/* The slot of such a table has a name that only one kind of subscription knows. */
static bool is_copying(Oid subid)
{
	return internal_run("SELECT FROM pg_catalog.pg_subscription_rel"
						" WHERE srsubid = $1 AND srsubstate IN ('d', 'f')",
						ARGUMENTS(ARGUMENT_OID(subid))) > 0;
}

/* The caller holds the schema lock. `level` is that of the message if it stays node-local. */
static void share_subscription(Oid subid, int level)
{
	const char *obstacle = find_local_object(subid);
	int64 id;

	if (subscription__id(subid) != 0)
		return;
	if (obstacle == NULL && !is_copying(subid))
		stop_workers(subid);
	if (obstacle == NULL && is_copying(subid))
		obstacle = "It is still copying tables.";
	if (obstacle != NULL)
	{
		ereport(level, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("subscription \"%s\" remains on this node only",
							   get_subscription_name(subid, false)),
						errdetail("%s", obstacle),
						errhint("When that has changed, call nodedb.share_subscription().")));
		return;
	}
	if (!pg_strong_random(&id, sizeof(id)))
		elog(ERROR, "nodedb: could not generate a subscription ID");
	id = (id & PG_INT64_MAX) | 1;
	/* Writing the old progress row settles a last commit whose outcome is still unknown. */
	internal_run(
		"INSERT INTO nodedb.subscriptions VALUES ($1, $3, $5, 0);"
		"INSERT INTO nodedb.runner_terms VALUES ('" SUBSCRIPTION_WORK "' || $3, $4, 1, now(),"
		" nodedb.show_cluster_id());"
		"INSERT INTO nodedb.subscription_progress VALUES ($4, $2, 0, '0/0') ON CONFLICT DO NOTHING;"
		"WITH gone AS (DELETE FROM nodedb.subscription_progress"
		"  WHERE node = $4 AND subscription = $2 RETURNING *)"
		" INSERT INTO nodedb.subscription_streams"
		" SELECT $1, 0, NULL, greatest(lsn, " ORIGIN_LSN("$2") ") FROM gone WHERE relation = 0",
		ARGUMENTS(ARGUMENT_INT8(id), ARGUMENT_OID(subid),
				  ARGUMENT_TEXT(get_subscription_name(subid, false)),
				  ARGUMENT_INT8(nodedb_shared->self), ARGUMENT_INT8(nodedb_shared->cluster_id)));
	subscription__finish_change(id, subid, "{}");
}

Datum nodedb_share_subscription(PG_FUNCTION_ARGS)
{
	Rights caller;

	session_check_node();
	ddl_reserve_schema();
	major_upgrade_refuse_schema_change();
	session_internal_begin(&caller);
	share_subscription(get_subscription_oid(NameStr(*PG_GETARG_NAME(0)), false), ERROR);
	session_internal_end(&caller);
	PG_RETURN_VOID();
}

static void adopt_subscriptions(void *arg)
{
	List *subids =
		query_oids("SELECT oid FROM pg_catalog.pg_subscription WHERE " IS_OF_THIS_DATABASE, NULL);
	ListCell *cell;

	foreach (cell, subids)
		share_subscription(lfirst_oid(cell), WARNING);
}

void subscriptions_adopt(void *unused)
{
	if (!subscription__has_tables() || CountDBSubscriptions(MyDatabaseId) == 0)
		return;
	ddl_reserve_schema();
	session_internal(adopt_subscriptions, NULL);
}

void subscription__detach(Oid subid)
{
	if (internal_run("UPDATE pg_catalog.pg_subscription SET subenabled = false, subslotname = NULL"
					 " WHERE oid = $1 AND subslotname IS NOT NULL RETURNING subname",
					 ARGUMENTS(ARGUMENT_OID(subid))) > 0)
		ereport(WARNING,
				(errmsg("subscription \"%s\" was disabled", internal_text(0, 1)),
				 errdetail("Its replication slot belongs to the cluster that this server's data "
						   "came from."),
				 errhint("If that cluster is gone and had no later data, set slot_name and enable "
						 "the subscription. Otherwise, drop it.")));
}

static void release_subscription(Oid subid, bool is_last_member)
{
	int64 id = subscription__id(subid);

	if (!is_last_member || !is_copying(subid))
		stop_workers(subid);
	if (is_last_member && is_copying(subid))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot leave the cluster while subscription \"%s\" copies tables",
							   get_subscription_name(subid, false)),
						errhint("Wait for the copy or drop the subscription, and try again.")));
	if (internal_run(psprintf("SELECT lsn FROM nodedb.subscription_streams"
							  " WHERE subscription = $1 AND stream = 0 %s",
							  is_last_member ? "FOR UPDATE" : ""),
					 ARGUMENTS(ARGUMENT_INT8(id))) > 0)
		subscription__set_origin(subid, InvalidOid, (XLogRecPtr) subscription__number(0, 1));
	XLogFlush(XactLastRecEnd);
	if (is_last_member)
		delete_rows(id);
	else
		subscription__detach(subid);
}

static void release_subscriptions(void *is_last_member)
{
	List *subids = query_oids("SELECT s.oid FROM " SHARED_SUBSCRIPTIONS, NULL);
	ListCell *cell;

	foreach (cell, subids)
		release_subscription(lfirst_oid(cell), *(bool *) is_last_member);
}

void subscriptions_leave(void *is_last_member)
{
	if (subscription__has_tables() && CountDBSubscriptions(MyDatabaseId) > 0)
		session_internal(release_subscriptions, is_last_member);
}

/* ---- commands ---- */

static const char *name_if_subscription(ObjectType type, Node *object)
{
	return type == OBJECT_SUBSCRIPTION ? strVal(object) : NULL;
}

static const char *subscription_named_by(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateSubscriptionStmt:
			return nodedb_replicate_ddl ? ((CreateSubscriptionStmt *) stmt)->subname : NULL;
		case T_AlterSubscriptionStmt:
			return ((AlterSubscriptionStmt *) stmt)->subname;
		case T_DropSubscriptionStmt:
			return ((DropSubscriptionStmt *) stmt)->subname;
		case T_RenameStmt:
			return name_if_subscription(((RenameStmt *) stmt)->renameType,
										((RenameStmt *) stmt)->object);
		case T_AlterOwnerStmt:
			return name_if_subscription(((AlterOwnerStmt *) stmt)->objectType,
										((AlterOwnerStmt *) stmt)->object);
		case T_CommentStmt:
			return name_if_subscription(((CommentStmt *) stmt)->objtype,
										((CommentStmt *) stmt)->object);
		default:
			return NULL;
	}
}

static void find_subscription(void *arg)
{
	Command *command = arg;

	command->slots.subid = get_subscription_oid(command->name, true);
	command->slots.id = subscription__id(command->slots.subid);
}

static bool option_is(List *options, const char *name, bool value)
{
	ListCell *cell;

	foreach (cell, options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, name) == 0)
			return defGetBoolean(lfirst(cell)) == value;
	return false;
}

/* The definition alone is harmless, and a dump can contain it. */
static bool starts_two_phase(const Command *command)
{
	const CreateSubscriptionStmt *create = (CreateSubscriptionStmt *) command->stmt;
	const AlterSubscriptionStmt *alter = (AlterSubscriptionStmt *) command->stmt;

	if (IsA(command->stmt, CreateSubscriptionStmt))
		return option_is(create->options, "two_phase", true) &&
			   !option_is(create->options, "connect", false);
	return IsA(command->stmt, AlterSubscriptionStmt) && command->slots.id != 0 &&
		   option_is(alter->options, "enabled", true) &&
		   GetSubscription(command->slots.subid, false)->twophasestate ==
			   LOGICALREP_TWOPHASE_STATE_PENDING;
}

static void begin_command(void *arg)
{
	Command *command = arg;

	/* The applier may not have sent the invalidations of the commit that was awaited. */
	InvalidateSystemCaches();
	find_subscription(command);
	if (starts_two_phase(command))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("subscription \"%s\" cannot use two_phase", command->name),
						errdetail("PREPARE TRANSACTION is not supported for replicated tables."),
						errhint("Create the subscription without two_phase. If all its tables are "
								"local, create it with nodedb.replicate_ddl = off.")));
	if (command->slots.id == 0)
		return;
	/* A local worker takes these locks in the same order. */
	LockSharedObject(SubscriptionRelationId, command->slots.subid, 0, AccessExclusiveLock);
	(void) subscription__lock(command->slots.id);
	InvalidateSystemCaches();
	command->before = subscription__describe(command->slots.subid);
}

static void finish_command(void *arg)
{
	const Command *command = arg;
	const char *obstacle;

	if (IsA(command->stmt, CreateSubscriptionStmt))
		share_subscription(get_subscription_oid(command->name, false), WARNING);
	if (command->slots.id == 0)
		return;
	obstacle = find_local_object(command->slots.subid);
	if (obstacle != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("subscription \"%s\" cannot use a node-local object", command->name),
				 errdetail("%s", obstacle),
				 errhint("Create a separate subscription with nodedb.replicate_ddl = off.")));
	subscription__finish_change(command->slots.id, command->slots.subid, command->before);
	if (IsA(command->stmt, AlterSubscriptionStmt))
		internal_run("UPDATE nodedb.subscription_streams SET attempt = attempt + 1"
					 " WHERE subscription = $1 AND stream = 0",
					 ARGUMENTS(ARGUMENT_INT8(command->slots.id)));
}

void subscription_utility(UtilityCall *call)
{
	Command command = {call->pstmt->utilityStmt, subscription_named_by(call->pstmt->utilityStmt)};
	bool is_shared = command.name != NULL && !apply_active && !XactReadOnly &&
					 runners_are_available() && subscription__has_tables();

	/* An older snapshot would conflict with the worker's progress after a slot has been dropped. */
	if (is_shared && !IsInTransactionBlock(call->context == PROCESS_UTILITY_TOPLEVEL))
		XactIsoLevel = XACT_READ_COMMITTED;
	/* A command on a node-local subscription needs no quorum. */
	if (is_shared)
		session_internal(find_subscription, &command);
	if (!is_shared || (OidIsValid(command.slots.subid) && command.slots.id == 0))
	{
		utility_next(call);
		return;
	}
	ddl_reserve_schema();
	/* The columns of pg_subscription differ between versions, so an upgrade begins with no rows. */
	if (IsA(command.stmt, CreateSubscriptionStmt))
		major_upgrade_refuse_schema_change();
	session_internal(begin_command, &command);
	subscription__manage_slots(command.slots.id != 0 ? &command.slots : NULL);
	PG_TRY();
	{
		utility_next(call);
	}
	PG_FINALLY();
	{
		subscription__manage_slots(NULL);
	}
	PG_END_TRY();
	CommandCounterIncrement();
	session_internal(finish_command, &command);
}

/* ---- pg_replication_origin_advance() ---- */

/* The origins first get the cluster's positions, so that any other position is the caller's. */
static void note_origins(void *arg)
{
	List *subids =
		query_oids("SELECT s.oid FROM " SHARED_SUBSCRIPTIONS " WHERE NOT subenabled", NULL);
	ListCell *cell;

	foreach (cell, subids)
	{
		int64 id = subscription__id(lfirst_oid(cell));

		stop_workers(lfirst_oid(cell));
		if (internal_run("SELECT lsn FROM nodedb.subscription_streams"
						 " WHERE subscription = $1 AND stream = 0 FOR UPDATE",
						 ARGUMENTS(ARGUMENT_INT8(id))) > 0)
			subscription__set_origin(lfirst_oid(cell), InvalidOid,
									 (XLogRecPtr) subscription__number(0, 1));
	}
	MemoryContextSwitchTo(TopTransactionContext);
	advancing = list_copy(subids);
	advancing_lxid = pg_lxid(MyProc);
}

void subscription_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
								void *arg)
{
	if (access == OAT_FUNCTION_EXECUTE && object == F_PG_REPLICATION_ORIGIN_ADVANCE &&
		advancing_lxid != pg_lxid(MyProc) && runners_are_available() && subscription__has_tables())
		session_internal(note_origins, NULL);
}

static void send_origins(void *arg)
{
	ListCell *cell;

	foreach (cell, advancing)
		internal_run("UPDATE nodedb.subscription_streams SET attempt = attempt + 1,"
					 " lsn = " ORIGIN_LSN("$2") " WHERE subscription = $1 AND stream = 0",
					 ARGUMENTS(ARGUMENT_INT8(subscription__id(lfirst_oid(cell))),
							   ARGUMENT_OID(lfirst_oid(cell))));
}

void subscription__send_advanced_origins(void)
{
	if (advancing != NIL && advancing_lxid == pg_lxid(MyProc))
		standby_run_queries(send_origins, NULL);
	advancing = NIL;
}
