/*
 * adopt.c: nodedb.adopt_cluster(), which makes a server that has a former cluster's tables the
 * first node of a new cluster.
 *
 * The tables come from a restored backup, or from a server whose cluster is lost. They are not
 * changed. Their ledgers record how far each data group's log was applied, and the new logs begin
 * after that point (src/node/adopt.c). raft_worker/adopt.c describes what a crash leaves on disk.
 */
#include "admin/command.h"
#include "witness.h"

#include "databases.h"
#include "internal.h"
#include "membership.h"
#include "replica_status.h"
#include "shared/node_properties.h"

#include "access/xlog.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/builtins.h"

PG_FUNCTION_INFO_V1(nodedb_adopt_cluster);

/* The last applied entry of each group, over the ledgers that have been read. */
typedef struct Applied
{
	uint32 data_groups; /* 0 if the ledgers are empty */
	uint64 indexes[ENTRY_GROUPS_MAX + 1];
} Applied;

static void read_ledger(void *arg)
{
	Applied *applied = arg;
	bool isnull;
	uint64 n;
	Rights caller;

	/* A database that was just created may not have the extension yet. */
	if (!OidIsValid(nodedb_am_oid()))
		return;
	session_internal_begin(&caller);
	if (SPI_execute("SELECT group_id, pg_catalog.max(index) FROM nodedb.ledger WHERE group_id > 0 "
					"GROUP BY 1",
					true, 0) != SPI_OK_SELECT)
		elog(ERROR, "could not read nodedb.ledger");
	n = SPI_processed;
	for (uint64 i = 0; i < n; i++)
	{
		HeapTuple row = SPI_tuptable->vals[i];
		int32 group = DatumGetInt32(SPI_getbinval(row, SPI_tuptable->tupdesc, 1, &isnull));
		uint64 index = DatumGetInt64(SPI_getbinval(row, SPI_tuptable->tupdesc, 2, &isnull));

		if (group > ENTRY_GROUPS_MAX || group >= (int32) nodedb_shared->max_groups)
			ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
							errmsg("the restored tables use %d data groups, but "
								   "nodedb.max_groups is %u",
								   group, nodedb_shared->max_groups),
							errhint("Increase nodedb.max_groups and restart the server.")));
		applied->indexes[group] = Max(applied->indexes[group], index);
		applied->data_groups = Max(applied->data_groups, (uint32) group);
	}
	session_internal_end(&caller);
}

static void read_ledgers(Applied *applied)
{
	List *databases = databases_list();
	ListCell *cell;

	foreach (cell, databases)
		if (lfirst_oid(cell) == MyDatabaseId)
			read_ledger(applied);
		else
			databases_run(lfirst_oid(cell), read_ledger, applied, sizeof(*applied));
}

static void refuse_member(void)
{
	MemberState state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);

	if (state != MEMBER_RUNNING && state != MEMBER_QUARANTINED)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this server is node %u of a cluster", nodedb_shared->self),
			 errdetail("Adopting its tables would end its membership in that cluster."),
			 errhint("If that cluster is permanently lost, stop this server, remove its log "
					 "directory (nodedb.directory, by default \"nodedb\" in the data directory), "
					 "start the server, and call nodedb.adopt_cluster() again.")));
}

static void refuse_partial_backup(void)
{
	NdGroupId missing = replica_status_missing_group();

	if (missing != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot create a cluster from a server that lacks data groups"),
				 errdetail("This server does not have the rows of group %u.", missing),
				 errhint("Restore the backup of a node with nodedb.keep_all_data, or a dump.")));
}

/* adopt_cluster(name text) returns text: the token that other nodes join with. */
Datum nodedb_adopt_cluster(PG_FUNCTION_ARGS)
{
	Applied applied = {0};
	NodedbCommand *c;

	if (RecoveryInProgress())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("recovery is in progress"),
						errhint("If recovery has paused at its target, call "
								"pg_wal_replay_resume() to finish it.")));
	witness_refuse();
	refuse_member();
	refuse_partial_backup();
	/* This waits for other processes, so it must precede the lock that command_begin() takes. */
	read_ledgers(&applied);
	c = command_begin();
	refuse_member();
	if (applied.data_groups == 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this database has never been part of a nodedb cluster"),
						errhint("Use nodedb.init_cluster() to create a new cluster.")));
	/* A member whose log disk is not mounted looks the same, but its cluster is still running. */
	if (!membership_is_restored())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot create a new cluster from a server that is not a restored backup"),
				 errdetail("This server may be a member of a running cluster."),
				 errhint("If that cluster is lost, create the file \"" NODEDB_RESTORED_FILE
						 "\" in the data directory and restart the server.")));
	memcpy(c->shown, applied.indexes, sizeof(applied.indexes));
	c->data_groups = applied.data_groups;
	command_fill_name(c, fcinfo, 0);
	node_properties_read(c->traits);
	PG_RETURN_TEXT_P(cstring_to_text(command_wait(c, COMMAND_ADOPT)));
}
