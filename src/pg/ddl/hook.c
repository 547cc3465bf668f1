/*
 * hook.c: utility commands at their origin: reserve, run, record.
 *
 * A replicated command goes through five steps:
 *   classify   whom it concerns, which tables it locks
 *   lock       those tables on all nodes (table_locks.c), and queue behind the other schema changes of this node (queue.c)
 *   reserve    the schema lock of the database and the keys of the roles that it uses (schema_keys.c), and the keys of those tables, each in its group: from then on no
 *              other node's transaction on them commits, so the command cannot lose (reserve.c)
 *   record     the command's text and all that it depends on enter the write set, before the rows that it may produce
 *   run        here, as PostgreSQL does; the names that came out are recorded as well
 * The reservation ends with the transaction.
 *
 * Invariants:
 * 1. A part of another command (PROCESS_UTILITY_SUBCOMMAND) is never looked at: its whole is. Commands run by functions are wholes of their own.
 *    So are those that IMPORT FOREIGN SCHEMA generates.
 * 2. A command that fails leaves no record: the (sub)transaction that it aborts cuts it from the write set.
 * 3. Commands of one node that write flush WAL at commit (session_note_local_write): no log would replay them.
 */
#include "ddl.h"
#include "bounds.h"
#include "absent_names.h"
#include "branches.h"
#include "confined.h"
#include "ddl/database/database_hook.h"
#include "ddl_internal.h"
#include "event_triggers.h"
#include "extension_effects.h"
#include "extension_rows.h"
#include "extension_script.h"
#include "extension_update.h"
#include "folding.h"
#include "foreign_data.h"
#include "gather.h"
#include "global_index.h"
#include "index_await.h"
#include "grant_locks.h"
#include "index_digest.h"
#include "index_early.h"
#include "index_maintenance.h"
#include "index_order.h"
#include "index_outdated.h"
#include "session_settings.h"
#include "local_rename.h"
#include "names.h"
#include "reserve.h"
#include "restriction.h"
#include "results.h"
#include "ddl/role/role_relay.h"
#include "ddl/role/roles.h"
#include "row_access.h"
#include "sharded.h"
#include "validate.h"
#include "table_locks.h"
#include "truncate.h"
#include "type_oids.h"

#include "hooks.h"
#include "state/commit/wal_mark.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "locks/waiting.h"
#include "operate/compare/renamed.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "session/commit_chunks.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/process_mode.h"
#include "capture/parts.h"
#include "capture/writeset.h"

#include "access/parallel.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "commands/defrem.h"
#include "commands/prepare.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"

void		(*ddl_before_change) (List *relids) = NULL;
bool		(*ddl_switch_is_prepared) (void) = NULL;

static bool builds_on_shards;	/* the last CREATE INDEX CONCURRENTLY; event triggers see only the index of the whole table */
static const PlannedStmt *unreported;	/* the command of ddl_run_unreported() */

static void
run(const UtilityCall *call)
{
	UtilityCall inner = *call;

	if (call->pstmt == unreported)
		inner.context = PROCESS_UTILITY_SUBCOMMAND;
	utility_next(&inner);
}

static void
run_callback(void *call)
{
	run(call);
}

/* For commands that concern only this node's files, such as its indexes. */
static void
run_on_files(UtilityCall *call)
{
	RowAccess	access = {0};

	if (replicas_are_partial())
		row_access_run(&access, run_callback, call);
	else
		run(call);
}

uint64
ddl_global_key(void)
{
	static const char name[] = "nodedb: schema changes";

	return nd_checksum(name, sizeof(name) - 1, 0);
}

/* ---- when ---- */

static bool
is_active(const UtilityCall *call)
{
	bool		is_whole = call->context != PROCESS_UTILITY_SUBCOMMAND || IsA(call->pstmt->utilityStmt, CreateForeignTableStmt);

	return nodedb_shared != NULL && !apply_active && is_whole && !IsParallelWorker() &&
		IsNormalProcessingMode() && !IsAbortedTransactionBlockState() && pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE &&
		!creating_extension && databases_current_is_replicated() && OidIsValid(nodedb_am_oid());
}

/* ---- replicated ---- */

/* Changed copies of what the caller may have cached. */
static void
own_copy(UtilityCall *call)
{
	if (call->read_only_tree)
	{
		call->pstmt = copyObject(call->pstmt);
		call->read_only_tree = false;
	}
}

static bool
sets_password(Node *stmt)
{
	return IsA(stmt, CreateRoleStmt) || IsA(stmt, AlterRoleStmt);
}

typedef struct CallWithOids
{
	UtilityCall *call;
	DdlCommand *command;
	Oid			type_oids;
	bool		has_postponed_keys;
} CallWithOids;

static void
run_with_constants(void *arg)
{
	CallWithOids *with = arg;

	if (OidIsValid(with->command->adopted) && IsA(with->command->stmt, IndexStmt) &&
		(!builds_on_shards || get_rel_relkind(with->command->adopted) == RELKIND_PARTITIONED_INDEX))
		results_run_adoption(with->command, run_callback, with->call);
	else
		results_run(with->command, with->call->pstmt->utilityStmt, with->command->constants, run_callback, with->call);
}

static void
run_with_digests(void *arg)
{
	index_digest_run(((CallWithOids *) arg)->command->results, run_with_constants, arg);
}

static void
run_with_script(void *arg)
{
	script_run_command(((CallWithOids *) arg)->command, run_with_digests, arg);
}

static void
run_with_oids(void *arg)
{
	CallWithOids *with = arg;
	Node	   *stmt = with->call->pstmt->utilityStmt;
	List	   *invalid_keys = NIL;

	if (not_valid_is_added(stmt) && not_valid_is_supported())
	{
		own_copy(with->call);
		stmt = with->call->pstmt->utilityStmt;
		invalid_keys = not_valid_begin(stmt);
	}
	else if (validate_can_postpone_keys(stmt))
	{
		own_copy(with->call);
		validate_postpone_keys(with->call->pstmt->utilityStmt);
		with->has_postponed_keys = true;
	}
	type_oids_run(with->type_oids, run_with_script, with);
	if (invalid_keys != NIL)
		not_valid_finish(stmt, invalid_keys);
}

static void
find_results(DdlCommand *c)
{
	ddl_rewrite_look(c);
	if (!cluster_runs_0_7())
		return;
	bounds_evaluate(c);
	names_describe_triggers(c);
	index_order_describe(c);
	session_settings_describe(c);
	c->results = list_concat(c->results, ddl_describe_resets(c->stmt));
	folding_describe(c);
	local_rename_describe_targets(c);
	absent_names_describe(c);
}

static void
run_replicated(UtilityCall *call, DdlCommand *c)
{
	char	   *text = c->text;
	bool		own_snapshot = !IsolationUsesXactSnapshot() && ActiveSnapshotSet();
	bool		outermost = !writeset_command_is_running();
	CallWithOids with = {call, c};
	StringInfoData record;
	Oid			moved;
	List	   *differing;

	event_triggers_check_nested(c);
	if (text == NULL)
		text = ddl_source_text(call->pstmt, call->source);
	if (IsA(c->stmt, DropStmt) && ((DropStmt *) c->stmt)->concurrent)
	{
		/* Through the log it is short: an index in use elsewhere is waited for as in any schema change. */
		PreventInTransactionBlock(call->context == PROCESS_UTILITY_TOPLEVEL, "DROP INDEX CONCURRENTLY");
		own_copy(call);
		c->stmt = call->pstmt->utilityStmt;
		((DropStmt *) c->stmt)->concurrent = false;
	}
	if (sets_password(c->stmt))
	{
		own_copy(call);
		c->stmt = call->pstmt->utilityStmt;
		text = ddl_hash_password(c->stmt, text);
	}
	grant_locks_record(c->stmt);
	grant_locks_freeze_large_objects(c->stmt);
	/* Queries of the command see what the reservation waited for. */
	if (own_snapshot)
		event_triggers_push_new_snapshot();
	find_results(c);
	differing = renamed_note_tables(c->stmt);
	if (IsA(c->stmt, SecLabelStmt))
		ddl_placement_lock((SecLabelStmt *) c->stmt);
	if (ddl_is_extension(c->stmt))
		ddl_extension_check(c->stmt);
	script_describe(c);
	index_await_refuse_drop(c->stmt);
	ddl_roles_check(c->stmt);
	ddl_settings_check(c->stmt);
	ddl_add_schema_keys(c->confined ? NULL : c->stmt);
	if (ddl_places(c->stmt))
		parts_add_placement_key(KEY_REL_ACCESS_EXCLUSIVE);
	for (int i = 0; i < list_length(c->relations); i++)
		writeset_relation_lock(list_nth_oid(c->relations, i), ddl_relation_key_mode(c, list_nth_oid(c->relations, i)));
	if (c->rewritten != NIL || c->constants != NIL)
	{
		own_copy(call);
		c->stmt = call->pstmt->utilityStmt;
	}
	if (c->rewritten != NIL)
		ddl_rewrite_announce(c->rewritten);
	moved = gather_begin_move(c);
	if (OidIsValid(ddl_becoming_unique.index) || OidIsValid(ddl_becoming_unique.remote_table))
		ddl_unique_begin();
	if (OidIsValid(ddl_adopting) && get_rel_name(ddl_adopting) == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("index was dropped or changed while the nodes were building it")));
	c->adopted = ddl_adopting;
	c->adopts_remote = ddl_adopting_remote;
	ddl_adopting_remote = false;
	ddl_adopting = InvalidOid;	/* the command of an event trigger is another one */
	with.type_oids = type_oids_choose_block(c->stmt);
	record = ddl_record_command_with_oids(text, with.type_oids, c->results);
	if (!IsA(c->stmt, CallStmt))
		ddl_before_change(c->relations);
	if (outermost && ddl_is_long_index_build(c))
		commit_chunks_flush();
	event_triggers_watch_reads(c);
	branches_run_command(c, &record, run_with_oids, &with);
	event_triggers_end_protection();
	if (with.has_postponed_keys)
		validate_postponed_keys(c);
	not_valid_validate(c->stmt);
	ddl_lock_as_taken(c);
	extension_rows_ship(c);
	if (IsA(c->stmt, CreateSchemaStmt) && c->created == NIL)
		(void) ddl_schemas_create((CreateSchemaStmt *) c->stmt);	/* IF NOT EXISTS may have found a node-local one */
	ddl_touched_finish(c);
	confined_note_command(c);
	index_digest_record(c);
	if (IsA(c->stmt, ReindexStmt))
		index_outdated_clear((ReindexStmt *) c->stmt);
	ddl_roles_note(c->stmt);
	ddl_placement_of_new(c);
	if (c->rewritten != NIL)
		ddl_rewrite_finish(c);
	if (OidIsValid(moved))
		gather_end_move(moved);
	global_index_validate(c);
	ddl_matview_rows(c);
	if (outermost)
		writeset_command_finished();
	renamed_move_differences(differing);
	if (own_snapshot)
		PopActiveSnapshot();
}

/* ---- of this node ---- */

/*
 * The extension nodedb, and any with replicate_ddl off. One that is made on every node by hand is as good as replicated: no label, replicated objects may
 * use it.
 */
static bool
made_by_hand(Node *stmt)
{
	return IsA(stmt, CreateExtensionStmt) || IsA(stmt, AlterExtensionStmt) || IsA(stmt, AlterExtensionContentsStmt);
}

static void
run_local(UtilityCall *call, DdlCommand *c)
{
	int			level = 0;
	bool		by_hand = made_by_hand(c->stmt);
	ListCell   *lc;

	session_note_local_write();
	ddl_roles_notice(c->stmt);
	if (by_hand)
		ereport(NOTICE,
				(errmsg("%s takes effect on this node only", GetCommandTagName(CreateCommandTag(c->stmt))),
				 errhint("Run the same command on every node before replicated objects depend on it.")));
	if (c->relations != NIL && pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING)
	{
		session_before_utility();
		foreach(lc, c->relations)
			writeset_relation_lock(lfirst_oid(lc), AccessExclusiveLock);
	}
	if (IsA(c->stmt, CreateExtensionStmt) || IsA(c->stmt, AlterExtensionStmt))
	{
		/* Made on this node alone: its tables are this node's. */
		level = NewGUCNestLevel();
		(void) set_config_option("default_table_access_method", "heap", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	}
	run_on_files(call);
	foreign_data_warn_of_local(c->stmt);
	if (level > 0)
		AtEOXact_GUC(true, level);
	ddl_subscription_changed(c->stmt);
	if (!by_hand)
		ddl_touched_finish(c);
}

/* ---- commands that change no schema but matter ---- */

static void
note_lock(RangeVar *rel, LOCKMODE mode)
{
	Oid			relid = rel == NULL ? InvalidOid : RangeVarGetRelid(rel, NoLock, true);
	ListCell   *lc;

	if (!OidIsValid(relid) || pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	foreach(lc, find_all_inheritors(relid, NoLock, NULL))
		if (nodedb_relid_is_distributed(lfirst_oid(lc)))
		{
			session_before_utility();
			writeset_relation_lock(lfirst_oid(lc), mode);
		}
}

/* The lock is held. What else excludes writers (REINDEX, CLUSTER, VACUUM) is an affair of the node. */
static void
ship_locks(LockStmt *stmt)
{
	ListCell   *lc;
	ListCell   *child;

	if (stmt->mode <= RowExclusiveLock || pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	foreach(lc, stmt->relations)
	{
		RangeVar   *name = lfirst_node(RangeVar, lc);
		Oid			relid = RangeVarGetRelid(name, NoLock, false);
		List	   *relids = name->inh ? find_all_inheritors(relid, NoLock, NULL) : list_make1_oid(relid);

		foreach(child, relids)
			if (nodedb_relid_is_distributed(lfirst_oid(child)))
			{
				Relation	rel = table_open(lfirst_oid(child), AccessShareLock);

				writeset_table_lock(rel, stmt->mode);
				table_close(rel, NoLock);
			}
	}
}

static void
run_lock(UtilityCall *call, LockStmt *stmt)
{
	ddl_lock_named_tables(stmt, call->context == PROCESS_UTILITY_TOPLEVEL);
	run(call);
	ddl_lock_tables_of_views(stmt);
	ship_locks(stmt);
	read_rounds_expire();		/* even without a wait, as for an advisory lock */
}

static bool
is_replicated_target(const IntoClause *into)
{
	return into != NULL && ddl_create_scope(into->rel, into->accessMethod) == DDL_CLUSTER;
}

/* Whether the statement, parsed or analyzed, creates a replicated table or materialized view from a query. */
static bool
creates_from_query(Node *stmt)
{
	if (IsA(stmt, ExecuteStmt))
	{
		const RawStmt *prepared = FetchPreparedStatement(((ExecuteStmt *) stmt)->name, true)->plansource->raw_parse_tree;

		return prepared != NULL && creates_from_query(prepared->stmt);
	}
	if (IsA(stmt, Query))
		return ((Query *) stmt)->utilityStmt != NULL && creates_from_query(((Query *) stmt)->utilityStmt);
	if (IsA(stmt, CreateTableAsStmt))
		return ((CreateTableAsStmt *) stmt)->objtype == OBJECT_MATVIEW || is_replicated_target(((CreateTableAsStmt *) stmt)->into) ||
			creates_from_query(((CreateTableAsStmt *) stmt)->query);
	if (IsA(stmt, SelectStmt) && ((SelectStmt *) stmt)->op != SETOP_NONE)
		return creates_from_query((Node *) ((SelectStmt *) stmt)->larg);
	return IsA(stmt, SelectStmt) && is_replicated_target(((SelectStmt *) stmt)->intoClause);
}

static void
refuse_explained_ctas(ExplainStmt *stmt)
{
	bool		analyze = false;
	ListCell   *lc;

	foreach(lc, stmt->options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "analyze") == 0)
			analyze = defGetBoolean(lfirst_node(DefElem, lc));
	if (analyze && IsA(stmt->query, Query) && creates_from_query(stmt->query))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("EXPLAIN ANALYZE is not supported for a command that creates a replicated table"),
				 errhint("Run EXPLAIN ANALYZE on the query alone.")));
}

static void
note_others(Node *stmt)
{
	ListCell   *lc;

	switch (nodeTag(stmt))
	{
		case T_LockStmt:
			foreach(lc, ((LockStmt *) stmt)->relations)
				note_lock(lfirst_node(RangeVar, lc), ((LockStmt *) stmt)->mode);
			break;
		case T_CopyStmt:
			{
				CopyStmt   *copy = (CopyStmt *) stmt;

				note_lock(copy->relation, copy->is_from ? RowExclusiveLock : AccessShareLock);
				break;
			}
		case T_ReindexStmt:
			if (IsTransactionBlock())
				note_lock(((ReindexStmt *) stmt)->relation, AccessExclusiveLock);
			break;
		case T_ClusterStmt:
			if (IsTransactionBlock())
				note_lock(((ClusterStmt *) stmt)->relation, AccessExclusiveLock);
			break;
		case T_VacuumStmt:
			if (IsTransactionBlock())
				foreach(lc, ((VacuumStmt *) stmt)->rels)
					note_lock(lfirst_node(VacuumRelation, lc)->relation, ShareUpdateExclusiveLock);
			break;
		case T_ExplainStmt:
			refuse_explained_ctas((ExplainStmt *) stmt);
			break;
		default:
			break;
	}
}

/* ---- the hook ---- */

/* The block was rolled back under an idle client (session.c): COMMIT must not answer ROLLBACK. */
static void
run_transaction_command(UtilityCall *call)
{
	TransactionStmtKind kind = ((TransactionStmt *) call->pstmt->utilityStmt)->kind;
	bool		kicked = session_was_rolled_back_idle();

	if (kind == TRANS_STMT_ROLLBACK)
		STOP_EVENT("before-rollback");
	run(call);
	if (!kicked || kind == TRANS_STMT_SAVEPOINT || kind == TRANS_STMT_RELEASE || kind == TRANS_STMT_ROLLBACK_TO)
		return;
	session_clear_rolled_back_idle();
	if (kind == TRANS_STMT_COMMIT || kind == TRANS_STMT_PREPARE)
		session_raise_kicked();
}

/* The index exists already, so the changes of any trigger belong after the command's record. */
static bool
concludes_concurrent_build(void)
{
	return OidIsValid(ddl_adopting) || ddl_adopting_remote || OidIsValid(ddl_becoming_unique.index) || OidIsValid(ddl_becoming_unique.remote_table);
}

static void
run_schema_command(void *arg)
{
	UtilityCall *call = arg;
	DdlCommand *c;
	DdlCommand *outer;
	bool		has_nothing_to_do;
	Oid			indexed = ddl_lock_for_concurrent_build(call->pstmt->utilityStmt, call->context == PROCESS_UTILITY_TOPLEVEL);

	if (OidIsValid(indexed))
	{
		builds_on_shards = sharded_shards(indexed) != NIL;
		ddl_build_concurrently((IndexStmt *) call->pstmt->utilityStmt, indexed, MemoryContextStrdup(PortalContext, ddl_source_text(call->pstmt, call->source)));
		return;
	}
	ddl_extension_update_others(call->pstmt->utilityStmt, call->context == PROCESS_UTILITY_TOPLEVEL);
	if (index_maintenance_replicate(call->pstmt->utilityStmt, call->context == PROCESS_UTILITY_TOPLEVEL))
		return;
	if (call->pstmt != unreported && !concludes_concurrent_build())
		event_triggers_fire_start(call);
	c = palloc0(sizeof(DdlCommand));
	c->stmt = call->pstmt->utilityStmt;
	c->source = call->source;
	c->call = call;
	/*
	 * A table lock can assign a transaction id, after which a SERIALIZABLE snapshot cannot be
	 * exchanged. And while the command runs, remote tables are empty, so a snapshot would omit them.
	 */
	if ((IsolationIsSerializable() || (IsolationUsesXactSnapshot() && replicas_are_partial())) &&
		!IsA(c->stmt, VariableSetStmt))
		read_before_utility(call->pstmt, call->context);
	if (truncate_run_command(c->stmt, run_callback, call))
		return;
	ddl_classify_and_reserve(c);
	if (!nodedb_replicate_ddl)
	{
		ddl_refuse_alone(c);
		if (c->scope == DDL_CLUSTER)
		{
			c->scope = DDL_NODE;
			wal_mark_as_schema_change();
		}
	}
	if (c->scope == DDL_PASS)
		note_others(c->stmt);
	has_nothing_to_do = c->scope == DDL_PASS && c->retry_fresh && nodedb_replicate_ddl;
	if (has_nothing_to_do)
		STOP_EVENT("nothing-to-do");
	outer = ddl_touched_begin(c->scope != DDL_PASS || has_nothing_to_do ? c : NULL);
	PG_TRY();
	{
		if (c->scope == DDL_PASS && IsA(c->stmt, LockStmt))
			run_lock(call, (LockStmt *) c->stmt);
		else if (c->scope == DDL_PASS && IsA(c->stmt, ReindexStmt))
			index_maintenance_reindex(call, run_on_files);
		else if (c->scope == DDL_PASS && IsA(c->stmt, ClusterStmt))
			run_on_files(call);
		else if (c->scope == DDL_PASS)
			run(call);
		else if (c->scope == DDL_NODE)
			run_local(call, c);
		else
			run_replicated(call, c);
	}
	PG_FINALLY();
	{
		ddl_touched_end(outer);
	}
	PG_END_TRY();
	if (has_nothing_to_do)
		ddl_touched_expect_nothing(c);
}

static void
run_with_triggers(void *call)
{
	event_triggers_run_command(run_schema_command, call);
}

static void
run_with_own_builds(void *call)
{
	index_digest_run_nested(run_with_triggers, call);
}

/* A command of an event trigger or a function must not use the type OIDs of the command around it. */
static void
run_with_own_oids(void *call)
{
	type_oids_run(InvalidOid, run_with_own_builds, call);
}

/* A member's session of another database. Its own commands are of no concern to the cluster, but roles are everybody's. */
static bool
is_forwarded(const UtilityCall *call)
{
	if (nodedb_shared == NULL || apply_active || call->context == PROCESS_UTILITY_SUBCOMMAND || IsParallelWorker() || !IsNormalProcessingMode() ||
		IsAbortedTransactionBlockState() || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return false;
	ddl_roles_notice(call->pstmt->utilityStmt);
	if (!databases_current_is_replicated())
		ddl_roles_refuse_owned(call->pstmt->utilityStmt);
	return ddl_is_relayed(call->pstmt);
}

void
ddl_utility(UtilityCall *call)
{
	PlannedStmt *pstmt = call->pstmt;

	if (IsA(pstmt->utilityStmt, SecLabelStmt))
		ddl_labels_register((SecLabelStmt *) pstmt->utilityStmt);
	if (nodedb_shared != NULL && !apply_active && IsA(pstmt->utilityStmt, TransactionStmt))
		run_transaction_command(call);
	else if (is_active(call))
	{
		row_access_run_query(run_with_own_oids, call);
		lock_waiting_note_timeout();	/* it may have been SET */
	}
	else if (is_forwarded(call))
	{
		own_copy(call);
		ddl_role_relay(call->pstmt, call->source, run_callback, call);
	}
	else if (apply_active && !creating_extension && results_create_table_folds(pstmt->utilityStmt))
	{
		/* Here and not in replay.c, because it may be an element of CREATE SCHEMA. */
		own_copy(call);
		results_run_create_table(call->pstmt->utilityStmt, run_callback, call);
	}
	else if (creating_extension && call->context != PROCESS_UTILITY_SUBCOMMAND)
	{
		if (!apply_active && ddl_is_running())
		{
			ddl_reserve_statement(pstmt->utilityStmt);
			grant_locks_record(pstmt->utilityStmt);
		}
		extension_effects_note_command(pstmt, call->source, call->dest != NULL && call->dest->mydest == DestSPI);
		script_run_statement(run_callback, call);
	}
	else
		run(call);
}

static void
run_text(const char *text, bool is_reported)
{
	RawStmt    *raw = linitial_node(RawStmt, pg_parse_query(text));
	PlannedStmt *pstmt = makeNode(PlannedStmt);
	const PlannedStmt *outer = unreported;

	pstmt->commandType = CMD_UTILITY;
	pstmt->canSetTag = false;
	pstmt->utilityStmt = linitial_node(Query, pg_analyze_and_rewrite_fixedparams(raw, text, NULL, 0, NULL))->utilityStmt;
	pstmt->stmt_len = strlen(text);
	unreported = is_reported ? NULL : pstmt;
	PG_TRY();
	{
		ProcessUtility(pstmt, text, false, PROCESS_UTILITY_QUERY, NULL, NULL, None_Receiver, NULL);
	}
	PG_FINALLY();
	{
		unreported = outer;
	}
	PG_END_TRY();
	CommandCounterIncrement();
}

void
ddl_run(const char *text)
{
	run_text(text, true);
}

void
ddl_run_unreported(const char *text)
{
	run_text(text, false);
}
