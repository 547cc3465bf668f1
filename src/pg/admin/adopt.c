/*
 * adopt.c: nodedb.adopt_cluster(), which makes a server that has a former cluster's tables the
 * first node of a new cluster.
 *
 * The tables come from a restored backup, or from a server whose cluster is lost. They are not
 * changed. Their ledgers record how far each data group's log was applied, and the new logs begin
 * after that point (src/node/adopt.c). raft_worker/adopt.c describes what a crash leaves on disk.
 */
#include "admin/command.h"
#include "state/member/adoption_state.h"
#include "state/member/listen_address.h"
#include "state/member/witness.h"

#include "ddl/ddl.h"
#include "operate/adoption/adoption.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "internal.h"
#include "state/member/membership.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"
#include "state/member/node_properties.h"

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

static void check_room_for_groups(int count)
{
	if (count > ENTRY_GROUPS_MAX || count >= (int) nodedb_shared->max_groups)
		ereport(ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("the restored tables use %d data groups, but nodedb.max_groups is %u",
						count, nodedb_shared->max_groups),
				 errhint("Increase nodedb.max_groups and restart the server.")));
}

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
	internal_read("SELECT group_id, pg_catalog.max(index) FROM nodedb.ledger WHERE group_id > 0 "
				  "GROUP BY 1",
				  NULL, 0);
	n = SPI_processed;
	for (uint64 i = 0; i < n; i++)
	{
		HeapTuple row = SPI_tuptable->vals[i];
		int32 group = DatumGetInt32(SPI_getbinval(row, SPI_tuptable->tupdesc, 1, &isnull));
		uint64 index = DatumGetInt64(SPI_getbinval(row, SPI_tuptable->tupdesc, 2, &isnull));

		check_room_for_groups(group);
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
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("this server is node %u of a cluster", nodedb_shared->self),
					errdetail("Adopting its tables would end its membership in that cluster."),
					errhint("If that cluster is permanently lost, call nodedb.abandon_cluster(), "
							"restart the server, and call nodedb.adopt_cluster() again.")));
}

/* Only a restore point gives the servers of several nodes the same transactions. */
static char *find_restore_point(const Applied *applied)
{
	char *point = restored_part_point(applied->indexes[1]);
	NdGroupId missing = replica_status_missing_group();

	if (point == NULL)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot adopt a part of the data groups without a restore point"),
			 missing != 0 ? errdetail("This server does not have the rows of group %u, and its "
									  "recovery did not stop at a restore point.",
									  missing)
						  : errdetail("This server's recovery did not stop at a restore point."),
			 errhint("Recover to a point that nodedb.restore_point() has created, or restore the "
					 "backup of a node with nodedb.keep_all_data, or a dump.")));
	return point;
}

/* Check that this is a restored backup, and read its ledgers. */
static void examine_backup(Applied *applied)
{
	if (RecoveryInProgress())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("recovery is in progress"),
						errhint("If recovery has paused at its target, call "
								"pg_wal_replay_resume() to finish it.")));
	witness_refuse();
	refuse_member();
	if (adoption_is_abandoned())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server has not restarted since it abandoned its cluster"),
						errhint(ABANDONED_HINT)));
	damage_refuse_if_discarded();
	read_ledgers(applied);
	if (applied->data_groups == 0)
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
	/* The ledgers need not mention a group that this server lacks. */
	for (NdGroupId group = applied->data_groups + 1; group <= ENTRY_GROUPS_MAX; group++)
		if (replicas_group_is_remote(group))
			applied->data_groups = group;
	check_room_for_groups((int) applied->data_groups);
}

static NodedbCommand *begin_adoption(bool is_part)
{
	Applied applied = {0};
	const char *point;
	NodedbCommand *c;

	/* This waits for other processes, so it must precede the lock that command_begin() takes. */
	examine_backup(&applied);
	listen_address_check_restored();
	point = is_part ? find_restore_point(&applied) : NULL;
	if (!is_part && applied.data_groups > 1)
		adoption_advance_sequences();
	databases_run_in_each(ddl_abandon_builds, NULL, 0);
	c = command_begin();
	refuse_member();
	c->data_groups = applied.data_groups;
	node_properties_read(c->traits);
	if (is_part)
		restored_part_fill(c, point, applied.indexes);
	else
		memcpy(c->shown, applied.indexes, sizeof(applied.indexes));
	return c;
}

NodedbCommand *restored_part_begin_join(void)
{
	return begin_adoption(true);
}

/* adopt_cluster(name text) returns text: the token that other nodes join with. */
Datum nodedb_adopt_cluster(PG_FUNCTION_ARGS)
{
	bool is_part = replica_status_missing_group() != 0;
	NodedbCommand *c;
	char *token;

	listen_address_check_first_node();
	c = begin_adoption(is_part);
	command_fill_name(c, fcinfo, 0);
	token = command_wait(c, COMMAND_ADOPT)->text;
	if (is_part)
		restored_part_await_groups();
	PG_RETURN_TEXT_P(cstring_to_text(token));
}
