/*
 * cluster.c: SQL functions that change the cluster. Each leaves a command for the raft worker in shared memory and waits for its answer.
 */
#include "admin/assembler.h"
#include "admin/command.h"
#include "admin/diagnose.h"
#include "admin/replica_moves.h"

#include "operate/adoption/adoption.h"
#include "state/member/adoption_state.h"
#include "operate/copy/copy.h"
#include "operate/settings/settings.h"
#include "state/member/databases.h"
#include "ddl/ddl.h"
#include "ddl/dump_mark.h"
#include "ddl/preexisting.h"
#include "ddl/reserve.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"
#include "session/read.h"
#include "session/session.h"
#include "internal.h"
#include "state/member/listen_address.h"
#include "state/member/membership.h"
#include "shmem.h"
#include "state/member/witness.h"
#include "state/worker/background.h"
#include "state/member/node_properties.h"
#include "util/latch_sleep.h"
#include "util/setting_save.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "replication/syncrep.h"
#include "tcop/tcopprot.h"
#include "utils/backend_status.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_init_cluster);
PG_FUNCTION_INFO_V1(nodedb_join_cluster);
PG_FUNCTION_INFO_V1(nodedb_add_data_groups);

#define START_POLL_MS 10

extern PGDLLEXPORT Datum nodedb_rotate_token(PG_FUNCTION_ARGS); /* change.c */

static void copy_text(char *to, Size size, text *from, const char *what)
{
	char *s = text_to_cstring(from);

	if (strlen(s) >= size)
		ereport(ERROR, (errcode(ERRCODE_STRING_DATA_RIGHT_TRUNCATION),
						errmsg("%s is longer than %d bytes", what, (int) size - 1)));
	strlcpy(to, s, size);
}

/* The postmaster admits clients before it has started its background workers. */
static bool await_raft_worker(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);

	while (nodedb_shared->raft_latch == NULL && !RecoveryInProgress() &&
		   GetCurrentTimestamp() < end)
		background_sleep(START_POLL_MS);
	return nodedb_shared->raft_latch != NULL;
}

/* Begin a command: lock, clear. The caller fills it in and calls command_wait(). */
NodedbCommand *command_begin(void)
{
	NodedbCommand *c;

	if (nodedb_shared == NULL || !await_raft_worker())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("nodedb's raft worker is not running"),
						errhint("Add nodedb to shared_preload_libraries, restart the server, and "
								"check the server log.")));
	/* The home database's properties become the cluster's, or are compared with them. */
	if (!databases_current_is_replicated() ||
		(!databases_current_is_home() &&
		 pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot call this function in the current database"),
						errhint("Connect to the home database \"%s\", which nodedb.database names.",
								nodedb_database)));
	if (!LWLockConditionalAcquire(nodedb_shared->command_lock, LW_EXCLUSIVE))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("another session is changing the cluster from this node"),
						errhint("Try again when it has finished.")));
	c = &nodedb_shared->command;
	if (c->kind != COMMAND_NONE)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("a cluster command from a disconnected session is still in progress"),
				 errhint("Try again in 30 seconds.")));
	pg_atomic_write_u32(&c->done, 0);
	c->detail[0] = '\0';
	c->is_deferred = false;
	strlcpy(c->token, assembler_token_secret(), sizeof(c->token));
	c->pid = MyProcPid;
	c->pgprocno = pg_procno(MyProc);
	return c;
}

/*
 * Hand it over and wait. The lock is held meanwhile; LWLockAcquire holds off interrupts, so cancels are looked at by hand: the command itself goes
 * on, only nobody waits for it. A joining that nobody has answered yet ends.
 */
NodedbCommand *command_wait(NodedbCommand *c, CommandKind kind)
{
	NodedbCommand *result = palloc(sizeof(NodedbCommand));
	bool has_explained = false;

	c->deadline = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), c->timeout_ms);
	pg_write_barrier();
	c->kind = kind;
	SetLatch(nodedb_shared->raft_latch);
	while (pg_atomic_read_u32(&c->done) == 0)
	{
		if (QueryCancelPending || ProcDiePending)
		{
			c->pid = 0;
			LWLockRelease(nodedb_shared->command_lock);
			CHECK_FOR_INTERRUPTS();
		}
		if (c->is_deferred && !has_explained)
		{
			ereport(NOTICE,
					(errmsg("waiting until the replicas of node %u have been copied", c->node),
					 errdetail("This server can take its name or address only afterwards."),
					 errhint("nodedb.replicas on a member shows the progress.")));
			has_explained = true;
		}
		latch_wait(1000, PG_WAIT_EXTENSION);
	}
	pg_read_barrier();
	*result = *c;
	explicit_bzero(c->text, sizeof(c->text));
	LWLockRelease(nodedb_shared->command_lock);
	if (result->status != ND_OK)
		ereport(ERROR, (errcode(result->sqlerrcode), errmsg("%s", result->text),
						result->detail[0] != '\0' ? errdetail("%s", result->detail) : 0,
						result->hint[0] != '\0' ? errhint("%s", result->hint) : 0));
	return result;
}

void command_fill_name(NodedbCommand *c, FunctionCallInfo fcinfo, int arg)
{
	if (!PG_ARGISNULL(arg))
		copy_text(c->name, sizeof(c->name), PG_GETARG_TEXT_PP(arg), "the node name");
	else if (cluster_name != NULL && cluster_name[0] != '\0')
		strlcpy(c->name, cluster_name, sizeof(c->name));
	else
		strlcpy(c->name, listen_address_advertised(), sizeof(c->name));
	if (c->name[0] == '\0')
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("the node name must not be empty")));
}

static void set_default_access_method(void)
{
	StringInfoData sql;
	int level;

	initStringInfo(&sql);
	appendStringInfo(&sql, "ALTER DATABASE %s SET default_table_access_method = nodedb",
					 quote_identifier(nodedb_database));
	SPI_connect();
	/* Each node says for itself whether it wants this. */
	level = NewGUCNestLevel();
	setting_save("nodedb.replicate_ddl", "off");
	internal_run(sql.data, NULL);
	AtEOXact_GUC(true, level);
	SPI_finish();
	/* This session, too. */
	(void) set_config_option("default_table_access_method", "nodedb", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SET, true, 0, false);
}

static const char *further_backup_hint(void)
{
	return replicas_lack_groups()
			   ? " If another node's backup has already created the cluster, call "
				 "nodedb.join_cluster() with adopt => true instead."
			   : "";
}

/*
 * A database is new to its cluster, or it holds rows that the cluster does not know, and a ledger that tells the applier to skip the first entries.
 */
static void refuse_used_database(void)
{
	Rights caller;

	adoption_refuse_unfinished();
	/* A member hears from the raft worker that it is one. */
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE)
		return;
	session_internal_begin(&caller);
	internal_read("SELECT c.oid::pg_catalog.regclass::pg_catalog.text FROM pg_catalog.pg_class c "
				  "JOIN pg_catalog.pg_am a ON a.oid = c.relam WHERE a.amname = 'nodedb' AND "
				  "c.relkind IN ('r', 'm')"
				  " AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = "
				  "'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid AND d.deptype "
				  "= 'e') LIMIT 1",
				  NULL, 1);
	if (SPI_processed > 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("this database already contains the replicated table %s", internal_text(0, 1)),
			 errhint("A new node needs a new, empty database; a joining node receives all "
					 "replicated tables from the cluster. To create a cluster from a "
					 "restored backup, use nodedb.adopt_cluster().%s",
					 further_backup_hint())));
	internal_read("SELECT FROM nodedb.ledger LIMIT 1", NULL, 1);
	if (SPI_processed > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this database has already been part of a nodedb cluster"),
						errhint("Use a new, empty database. To create a cluster from a restored "
								"backup, use nodedb.adopt_cluster().%s",
								further_backup_hint())));
	session_internal_end(&caller);
}

static void create_adopted_cluster(FunctionCallInfo fcinfo, int data_groups)
{
	NodedbCommand *c = command_begin();

	command_fill_name(c, fcinfo, 0);
	c->data_groups = data_groups;
	memset(c->shown, 0, sizeof(c->shown));
	for (int group = 1; group <= data_groups; group++)
		c->shown[group] = ADOPTION_SKIPPED_INDEX;
	node_properties_read(c->traits);
	(void) command_wait(c, COMMAND_ADOPT);
}

/* Scripts before 0.6 have neither scope nor local_databases. */
static bool wants_server_scope(FunctionCallInfo fcinfo)
{
	char *scope =
		PG_NARGS() > 3 && !PG_ARGISNULL(3) ? text_to_cstring(PG_GETARG_TEXT_PP(3)) : "database";
	bool is_server = strcmp(scope, "server") == 0;

	if (!is_server && strcmp(scope, "database") != 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid scope \"%s\"", scope),
				 errhint("Use 'server' or 'database'.")));
	if (!is_server && PG_NARGS() > 4 && !PG_ARGISNULL(4))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("local_databases requires scope 'server'"),
						errdetail("With scope 'database', all other databases are local.")));
	if (is_server && !PG_ARGISNULL(2) && !PG_GETARG_BOOL(2))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("default_table_access_method cannot be false with scope 'server'"),
						errhint("To create a node-local table, use CREATE TABLE ... USING heap.")));
	return is_server;
}

Datum nodedb_init_cluster(PG_FUNCTION_ARGS)
{
	NodedbCommand *c;
	int groups = PG_ARGISNULL(1) ? 1 : PG_GETARG_INT32(1);
	bool adopts = wants_server_scope(fcinfo);
	bool has_factor =
		PG_NARGS() > 5 && !PG_ARGISNULL(5); /* scripts before 0.6 have no such argument */
	char *token;
	char *objects;

	assembler_refuse_manual_call();
	/* The replicated tables of an unfinished adoption are its own. */
	if (!adopts || adoption_phase() == ADOPTION_NONE)
		refuse_used_database();
	if (groups < 1 || groups >= nodedb_shared->max_groups || groups > ENTRY_GROUPS_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("data_groups must be between 1 and %u",
						Min(nodedb_shared->max_groups - 1, ENTRY_GROUPS_MAX)),
				 errhint("nodedb.max_groups sets the upper limit, up to %d.", ENTRY_GROUPS_MAX)));
	if (has_factor)
		replica_moves_check_factor(PG_GETARG_INT32(5), groups);
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		listen_address_check_first_node();
	assembler_refuse_used_address();
	if (adopts)
	{
		adoption_run(fcinfo, groups, create_adopted_cluster);
		if (has_factor)
			replica_moves_set_factor(PG_GETARG_INT32(5));
		settings_share_at_adoption();
		/* An earlier call may have created the cluster, and only the hash of its token is stored. */
		return nodedb_rotate_token(fcinfo);
	}
	objects = preexisting_find();
	c = command_begin();
	command_fill_name(c, fcinfo, 0);
	c->data_groups = groups;
	node_properties_read(c->traits);
	token = command_wait(c, COMMAND_INIT)->text;
	if (has_factor)
		replica_moves_set_factor(PG_GETARG_INT32(5));
	if (PG_ARGISNULL(2) || PG_GETARG_BOOL(2))
		set_default_access_method();
	dump_mark_set(NULL);
	if (SyncRepStandbyNames != NULL && SyncRepStandbyNames[0] != '\0')
		ereport(
			WARNING,
			(errmsg("commits to replicated tables do not wait for synchronous standbys"),
			 errdetail("They depend on this server's disk alone until other nodes have joined.")));
	preexisting_warn();
	preexisting_list(objects);
	PG_RETURN_TEXT_P(cstring_to_text(token));
}

static bool has_joined(void)
{
	bool joined;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	joined = nodedb_has_joined();
	LWLockRelease(nodedb_shared->status_lock);
	return joined;
}

Datum nodedb_join_cluster(PG_FUNCTION_ARGS)
{
	NodedbCommand *c;
	char *objects;
	/* scripts before 0.6 have neither argument */
	bool is_witness = PG_NARGS() > 5 && !PG_ARGISNULL(5) && PG_GETARG_BOOL(5);
	bool adopts = PG_NARGS() > 6 && !PG_ARGISNULL(6) && PG_GETARG_BOOL(6);

	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("seed and token must not be null")));
	/* The statement holds the token. Should it fail or be ended, the server's log shows this instead, and so does pg_stat_activity. */
	if (debug_query_string != NULL)
	{
		debug_query_string = "SELECT nodedb.join_cluster(...)";
		pgstat_report_activity(STATE_RUNNING, debug_query_string);
	}
	assembler_refuse_manual_call();
	if (adopts && is_witness)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a witness cannot adopt tables")));
	if (!adopts)
		refuse_used_database();
	objects = adopts ? NULL : preexisting_find();
	c = adopts ? restored_part_begin_join() : command_begin();
	command_fill_name(c, fcinfo, 2);
	strlcpy(c->seeds, listen_address_check_seeds(text_to_cstring(PG_GETARG_TEXT_PP(0))),
			sizeof(c->seeds));
	copy_text(c->token, sizeof(c->token), PG_GETARG_TEXT_PP(1), "the token");
	/* scripts before 0.3 have no such argument */
	c->node = PG_NARGS() > 4 && !PG_ARGISNULL(4) ? (NdNodeId) PG_GETARG_INT32(4) : 0;
	c->witness = is_witness;
	if (c->witness)
		node_properties_of_witness(c->traits);
	else if (!adopts)
		node_properties_read(c->traits);
	(void) command_wait(c, COMMAND_JOIN);
	if (PG_ARGISNULL(3) || PG_GETARG_BOOL(3))
		set_default_access_method();
	/*
	 * The cluster promotes the new node when it has caught up, by the log or by a copy of another
	 * node's tables. A cancel here leaves a node that continues by itself.
	 */
	while (!has_joined())
	{
		diagnose_slow_join();
		/* A refusal can end the copy between two polls. copy_await() reports it. */
		if (copy_is_wanted() || copy_stopped(NULL, NULL) != COPY_FAILURE_NONE)
		{
			copy_await();
			ereport(NOTICE, (errmsg("this server has received a copy of the cluster's data, and "
									"restarts with it now"),
							 errdetail("The restart ends all sessions. Roles and passwords are "
									   "then those of the cluster."),
							 errhint("Reconnect in a few seconds. The node is ready when "
									 "nodedb.nodes shows it as a voter.")));
			PG_RETURN_INT32((int32) nodedb_shared->self);
		}
		CHECK_FOR_INTERRUPTS();
		latch_wait(100, PG_WAIT_EXTENSION);
	}
	if (adopts)
		restored_part_await_groups();
	else if (!witness_is_self())
	{
		dump_mark_set(NULL);
		preexisting_list(objects);
	}
	PG_RETURN_INT32((int32) nodedb_shared->self);
}

/* The raft worker checks the values that the nodes are running with. */
static void check_pending_group_limit(int data_groups)
{
	int limit;

	if (parse_int(settings_value_after_restart("nodedb.max_groups"), &limit, 0, NULL) &&
		limit < (int) nodedb_shared->max_groups && limit <= data_groups)
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						errmsg("there is no room for %d data groups after a restart", data_groups),
						errdetail("The configuration files set nodedb.max_groups to %d.", limit),
						errhint("Set nodedb.max_groups to %d or more.", data_groups + 1)));
}

void command_grow(uint32 data_groups, NdGroupId source)
{
	NodedbCommand *c;

	check_pending_group_limit((int) data_groups);
	c = command_begin();
	c->data_groups = data_groups;
	c->group = source;
	c->timeout_ms = nodedb_commit_timeout;
	(void) command_wait(c, COMMAND_GROW);
}

/*
 * add_data_groups(n int) returns int: more data groups, on all nodes; how many there are then. In line with the schema changes of the cluster: of two such calls the second one counts what
 * the first one has added, and no schema change is under way whose parts were counted before. The refusals that come later, by the raft worker, change nothing either.
 */
Datum nodedb_add_data_groups(PG_FUNCTION_ARGS)
{
	int n = PG_GETARG_INT32(0);
	uint32 have;

	session_check_node();
	if (n < 1)
		ereport(
			ERROR,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("the number of data groups to add must be at least 1"),
			 errdetail(
				 "A data group cannot be removed, because its log is part of the tables' history."),
			 errhint("See nodedb.groups for the existing groups.")));
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		!nodedb_shared->has_sequencer)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this cluster cannot have several data groups"),
						errdetail("The cluster was created by a version without a sequencer group, "
								  "which orders transactions that span several data groups."),
						errhint("Move the data to a new cluster.")));
	ddl_reserve_cluster();
	/* What the call before this one has added, on whatever node, counts. */
	read_know_groups();
	have = placement_groups();
	if (n > ENTRY_GROUPS_MAX - (int) have)
		ereport(ERROR, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						errmsg("a cluster cannot have more than %d data groups", ENTRY_GROUPS_MAX),
						errdetail("The cluster has %u data groups.", have),
						errhint("Add fewer data groups.")));
	command_grow(have + n, 0);
	PG_RETURN_INT32((int32) (have + n));
}
