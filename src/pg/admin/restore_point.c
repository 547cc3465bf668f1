/*
 * restore_point.c: nodedb.restore_point(name). restore_point.h explains why it is
 * consistent.
 *
 * LOCK TABLE gives the transaction a part in every data group (capture/parts.h). Nothing else uses
 * the table, so the lock blocks no other work.
 */
#include "state/replica/restore_point.h"

#include "state/member/databases.h"
#include "internal.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "session/session.h"
#include "state/worker/background.h"
#include "state/member/node_properties.h"
#include "shmem.h"
#include "wait.h"

#include "access/xact.h"
#include "access/xlog_internal.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_restore_point);

#define CONFIRM_MS 5000
#define POLL_MS 10

static void insert_row(void *arg)
{
	const char *name = arg;
	const Argument *arguments = ARGUMENTS(ARGUMENT_TEXT(name));

	internal_run("LOCK TABLE nodedb.restore_points IN SHARE ROW EXCLUSIVE MODE", NULL);
	internal_run("SELECT FROM nodedb.restore_points WHERE name = $1 LIMIT 1", arguments);
	if (SPI_processed > 0)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("restore point \"%s\" already exists", name),
						errdetail("Recovery would stop at the older restore point."),
						errhint("Choose another name.")));
	internal_run("INSERT INTO nodedb.restore_points VALUES ($1, pg_catalog.now())", arguments);
}

static void create_point(void *name)
{
	session_internal(insert_row, name);
	restore_point_set(name);
}

/* Lists the data nodes that have not applied this entry of group 1. Returns whether one still may. */
static bool list_missing_nodes(uint64 index, StringInfo names)
{
	const NodedbShared *s = nodedb_shared;
	bool is_any_connected = false;

	resetStringInfo(names);
	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *member = &s->members[i];

		if (member->node == s->self || member->witness || s->member_shown[i] >= index)
			continue;
		appendStringInfo(names, "%s\"%s\"", names->len > 0 ? ", " : "", member->name);
		is_any_connected |= s->member_connected[i];
	}
	LWLockRelease(s->status_lock);
	return is_any_connected;
}

/*
 * With a replication factor, a late node's backup may be needed, and is useless if the node loses its
 * replicas before it reaches the restore point. Call this after the commit.
 */
static void warn_about_missing_nodes(const char *name)
{
	uint64 index = nodedb_watermark(PLACEMENT_DEFAULT);
	TimestampTz deadline = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), CONFIRM_MS);
	StringInfoData names;

	initStringInfo(&names);
	(void) wait_shown(PLACEMENT_DEFAULT, index, 0); /* asks the nodes to report */
	while (list_missing_nodes(index, &names) && GetCurrentTimestamp() < deadline)
		background_sleep(POLL_MS);
	if (names.len > 0)
		ereport(WARNING,
				(errmsg("not all nodes have written restore point \"%s\"", name),
				 errdetail("These nodes have not confirmed it: %s.", names.data),
				 errhint("Do not rely on the backups of these nodes for this restore point. Check "
						 "that your other backups hold all groups (docs/backup.md).")));
}

/* restore_point(name text) returns void */
Datum nodedb_restore_point(PG_FUNCTION_ARGS)
{
	char *name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	bool is_partial = replicas_are_partial();

	session_check_node();
	/* The changes of a transaction block would commit after the restore point that it sets. */
	PreventInTransactionBlock(true, "nodedb.restore_point()");
	if (name[0] == '\0' || strlen(name) >= MAXFNAMELEN)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("a restore point name must be 1 to %d bytes long", MAXFNAMELEN - 1)));
	if (!node_properties_extension_everywhere())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("not all nodes have the same version of extension nodedb"),
				 errhint("Finish the upgrade, then try again. See nodedb.status() on each node.")));
	/*
	 * A restore point covers the server, so the home database keeps all names. The
	 * warning must follow the commit, so it needs a separate transaction too.
	 */
	if (databases_current_is_home() && !is_partial)
		create_point(name);
	else
		databases_run(databases_home_oid(), create_point, name, strlen(name) + 1);
	if (is_partial)
		warn_about_missing_nodes(name);
	PG_RETURN_VOID();
}
