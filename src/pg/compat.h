/*
 * compat.h: lets one source tree build for PostgreSQL 15 to 18. Include it instead of postgres.h.
 *
 * The code uses the newest names. This file defines what an older version lacks or names
 * differently, in one block per major version, so support for a version is dropped by deleting its
 * block. Calls and fields whose signature changed are wrapped in a pg_...() macro, or in a PG_...
 * macro where the macro is not an expression.
 *
 * Invariant: no other file tests the PostgreSQL version (test/lint/lint checks this).
 */
#ifndef NODEDB_COMPAT_H
#define NODEDB_COMPAT_H

#include "postgres.h"

/* clang-format off */

/* ddl/type_oids.c depends on what binary upgrade mode changes in the server. */
#define PG_BINARY_UPGRADE_IS_REVIEWED (PG_VERSION_NUM < 190000)

/* ---- 15: features added in 16 ---- */
#if PG_VERSION_NUM < 160000
#include "nodes/nodeFuncs.h"
#include "storage/relfilenode.h"
#include "utils/relfilenodemap.h"

/* These callbacks are declared with "()", which means "no arguments" in C23. */
#define PG_CALLBACK(result, function) ((result (*)(void)) (pg_funcptr_t) (function))
#define expression_tree_walker(node, walker, context) \
	expression_tree_walker(node, PG_CALLBACK(bool, walker), context)
#define raw_expression_tree_walker(node, walker, context) \
	raw_expression_tree_walker(node, PG_CALLBACK(bool, walker), context)
#define planstate_tree_walker(state, walker, context) \
	planstate_tree_walker(state, PG_CALLBACK(bool, walker), context)
#define query_tree_walker(query, walker, context, flags) \
	query_tree_walker(query, PG_CALLBACK(bool, walker), context, flags)
#define expression_tree_mutator(node, mutator, context) \
	expression_tree_mutator(node, PG_CALLBACK(Node *, mutator), context)
#define query_tree_mutator(query, mutator, context, flags) \
	query_tree_mutator(query, PG_CALLBACK(Node *, mutator), context, flags)

#define RelFileLocator RelFileNode
#define RelFileLocatorEquals RelFileNodeEquals
#define rd_locator rd_node
#define rd_newRelfilelocatorSubid rd_newRelfilenodeSubid
#define rd_firstRelfilelocatorSubid rd_firstRelfilenodeSubid
#define relation_set_new_filelocator relation_set_new_filenode
#define spcOid spcNode
#define dbOid dbNode
#define relNumber relNode
#define binary_upgrade_next_heap_pg_class_relfilenumber \
	binary_upgrade_next_heap_pg_class_relfilenode
#define GetNewRelFileNumber GetNewRelFileNode
#define RelidByRelfilenumber RelidByRelfilenode
#define RelationSetNewRelfilenumber RelationSetNewRelfilenode
#define RelationAssumeNewRelfilelocator RelationAssumeNewRelfilenode
#define member_can_set_role is_member_of_role
#define object_ownercheck(catalog, object, role) pg_owner_of_##catalog(object, role)
#define pg_owner_of_RelationRelationId pg_class_ownercheck
#define pg_owner_of_NamespaceRelationId pg_namespace_ownercheck
#define pg_owner_of_TypeRelationId pg_type_ownercheck
#define pg_owner_of_ExtensionRelationId pg_extension_ownercheck
#define object_aclcheck(catalog, object, role, mode) pg_may_##catalog(object, role, mode)
#define pg_may_NamespaceRelationId pg_namespace_aclcheck
#define pg_may_ProcedureRelationId pg_proc_aclcheck
#define Anum_pg_database_daticurules 0 /* none */
#define guc_malloc(level, size) malloc(size)
#define guc_free free
#define pg_is_random_since_16(function) false
#define pg_reserved_connections() ReservedBackends
#define pg_have_free_procs(n) HaveNFreeProcs(n)
#define PG_CHECK_PERMISSIONS_PARAMETERS List *range_table, bool raises
#define PG_ROLE_SETTINGS /* what CREATE ROLE depends on, in a list of names */
#define TU_UpdateIndexes bool
#define pg_changed_indexes(how) (how)
#define pg_changed_summaries(how) false
#define pg_attrmap_by_name(from, to) build_attrmap_by_name(from, to)
#define pg_range_serialize(type, lower, upper, empty) range_serialize(type, lower, upper, empty)
#define pg_qualified_names(text) stringToQualifiedNameList(text)
#define pg_index_entries(rel, slot, estate, update, summaries) \
	((void) (summaries), ExecInsertIndexTuples(rel, slot, estate, update, false, NULL, NIL))
/* The same without errors for duplicates. Returns the indexes that may have one. */
#define pg_index_entries_unchecked(rel, slot, estate, summaries) \
	((void) (summaries), ExecInsertIndexTuples(rel, slot, estate, false, true, NULL, NIL))
#define pg_define_index(relid, stmt) \
	DefineIndex(relid, stmt, InvalidOid, InvalidOid, InvalidOid, false, false, false, false, true)
#define pg_stat_relid(table) ((table)->t_id)
#define pg_stat_shared(table) ((table)->t_shared)
#define pg_backend_status(i) pgstat_fetch_stat_beentry(i)
#define pg_open_auth_file(path) AllocateFile(path, "r")
#define pg_tokenize_auth_file(path, file, lines) (void) tokenize_auth_file(path, file, lines, DEBUG3)
#define pg_close_auth_file(file) FreeFile(file)
#define pg_all_settings(n) (*(n) = GetNumConfigOptions(), get_guc_variables())
/* The next of the locks that a process holds in one partition of the lock table. */
#define pg_next_lock(queue, lock) \
	((PROCLOCK *) SHMQueueNext(queue, (lock) != NULL ? &(lock)->procLink : (queue), \
							   offsetof(PROCLOCK, procLink)))
/* COPY FROM: the privileges that the command requires, and the defaults that it will use. */
#define pg_wanted_rights RangeTblEntry
#define pg_rights_of(item) ((item)->p_rte)
#define pg_plan_wants_rights(plan, wanted) ((void) (wanted)) /* they are in its range table */
#define pg_plan_rights(plan) ((plan)->rtable)
#define pg_query_rights(query) ((query)->rtable)
#define pg_copy_defaults(cstate, rel) ((cstate)->num_defaults)
#define pg_copy_default_of(cstate, i) ((cstate)->defmap[i] + 1)
#define pg_copy_has_default(cstate, i) true
/* A running base backup, with its start and stop positions and its label. */
#define PG_BACKUP StringInfo
#define pg_backup_new() makeStringInfo()
#define pg_begin_backup(backup, from, timeline, list, map) \
	((from) = do_pg_backup_start("nodedb copy", true, timeline, backup, list, map))
#define pg_end_backup(backup, to, timeline) \
	((to) = do_pg_backup_stop((backup)->data, false, timeline))
#define pg_backup_label(backup) ((backup)->data)
#define pg_pending_changed_rows(rel) ((rel)->pgstat_info->t_counts.t_changed_tuples)
#define pg_last_analyze_time(entry) ((entry)->analyze_timestamp)
/* What logical decoding tells its snapshot builder at a parsed commit record. */
#define pg_snapbuild_commit(builder, lsn, xid, commit) \
	(((commit)->xinfo & XACT_XINFO_HAS_INVALS) != 0 \
		 ? SnapBuildXidSetCatalogChanges(builder, xid, (commit)->nsubxacts, (commit)->subxacts, lsn) \
		 : (void) 0, \
	 SnapBuildCommitTxn(builder, lsn, xid, (commit)->nsubxacts, (commit)->subxacts))
#else
#include "lib/ilist.h"
#include "utils/relfilenumbermap.h"
#include "varatt.h"

#define PG_ROLE_SETTINGS "createrole_self_grant",
#define pg_is_random_since_16(function) \
	((function) == F_RANDOM_NORMAL || (function) == F_ARRAY_SHUFFLE || (function) == F_ARRAY_SAMPLE)
#define pg_reserved_connections() (SuperuserReservedConnections + ReservedConnections)
#define pg_have_free_procs(n) HaveNFreeProcs(n, &(int){0})
#define pg_stat_relid(table) ((table)->id)
#define pg_stat_shared(table) ((table)->shared)
#define PG_CHECK_PERMISSIONS_PARAMETERS List *range_table, List *permissions, bool raises
#define pg_backend_status(i) (&pgstat_get_local_beentry_by_index(i)->backendStatus)
#define pg_open_auth_file(path) open_auth_file(path, ERROR, 0, NULL)
#define pg_tokenize_auth_file(path, file, lines) tokenize_auth_file(path, file, lines, DEBUG3, 0)
#define pg_close_auth_file(file) free_auth_file(file, 0)
#define pg_all_settings(n) get_guc_variables(n)
#define pg_next_lock(queue, lock) \
	((PROCLOCK *) pg_next_in_list(queue, (lock) != NULL ? &(lock)->procLink : &(queue)->head, \
								  offsetof(PROCLOCK, procLink)))
static inline void *pg_next_in_list(dlist_head *list, dlist_node *node, size_t offset)
{
	return node->next == &list->head ? NULL : (char *) node->next - offset;
}
#define pg_changed_indexes(how) ((how) != TU_None)
#define pg_changed_summaries(how) ((how) == TU_Summarizing) /* only BRIN gets entries */
#define pg_attrmap_by_name(from, to) build_attrmap_by_name(from, to, false)
#define pg_range_serialize(type, lower, upper, empty) \
	range_serialize(type, lower, upper, empty, NULL)
#define pg_qualified_names(text) stringToQualifiedNameList(text, NULL)
#define pg_index_entries(rel, slot, estate, update, summaries) \
	ExecInsertIndexTuples(rel, slot, estate, update, false, NULL, NIL, summaries)
#define pg_index_entries_unchecked(rel, slot, estate, summaries) \
	ExecInsertIndexTuples(rel, slot, estate, false, true, NULL, NIL, summaries)
#define pg_define_index(relid, stmt) \
	DefineIndex(relid, stmt, InvalidOid, InvalidOid, InvalidOid, -1, false, false, false, false, \
				true)
#define pg_wanted_rights RTEPermissionInfo
#define pg_rights_of(item) ((item)->p_perminfo)
#define pg_plan_wants_rights(plan, wanted) ((plan)->permInfos = list_make1(wanted))
#define pg_plan_rights(plan) ((plan)->permInfos)
#define pg_query_rights(query) ((query)->rteperminfos)
#define pg_copy_defaults(cstate, rel) RelationGetNumberOfAttributes(rel)
#define pg_copy_default_of(cstate, i) ((i) + 1)
#define pg_copy_has_default(cstate, i) ((cstate)->defexprs[i] != NULL)
#define PG_BACKUP BackupState *
#define pg_backup_new() ((BackupState *) palloc0(sizeof(BackupState)))
#define pg_begin_backup(backup, from, timeline, list, map) \
	(do_pg_backup_start("nodedb copy", true, list, backup, map), \
	 *(timeline) = (backup)->starttli, (from) = (backup)->startpoint)
#define pg_end_backup(backup, to, timeline) \
	(do_pg_backup_stop(backup, false), *(timeline) = (backup)->stoptli, (to) = (backup)->stoppoint)
#define pg_backup_label(backup) build_backup_content(backup, false)
#define pg_pending_changed_rows(rel) ((rel)->pgstat_info->counts.changed_tuples)
#define pg_last_analyze_time(entry) ((entry)->last_analyze_time)
#define pg_snapbuild_commit(builder, lsn, xid, commit) \
	SnapBuildCommitTxn(builder, lsn, xid, (commit)->nsubxacts, (commit)->subxacts, (commit)->xinfo)
#endif

/* ---- 15 and 16: features added in 17 ---- */
#if PG_VERSION_NUM < 170000
#define INVALID_PROC_NUMBER InvalidBackendId
#define GetTempNamespaceProcNumber GetTempNamespaceBackendId
#define Anum_pg_database_datlocale Anum_pg_database_daticulocale
#define COLLPROVIDER_BUILTIN 'b'
#define ACL_MAINTAIN 0 /* no such privilege */
#define pg_wait_event(name) ((void) (name), PG_WAIT_EXTENSION) /* one for all extensions */
/* Assign a process number to a process that sends invalidations but receives none. */
#define pg_number_process() SharedInvalBackendInit(true)
#define AmBackgroundWorkerProcess() IsBackgroundWorker
#define pg_lxid(proc) ((proc)->lxid)
#define pg_procno(proc) ((proc)->pgprocno)		/* index in ProcGlobal->allProcs */
#define pg_vxid_backend(proc) ((proc)->backendId) /* as in the name of an exported snapshot */
#define pg_backend(proc) ((proc)->backendId - 1) /* 0 to MaxBackends - 1, or negative */
#define pg_signal_id(proc) ((proc)->backendId)
#define pg_holder_of(vxid) BackendIdGetProc((vxid)->backendId)
#define pg_lock_vxid(held) ((VirtualTransactionId){(held)->backend, (held)->lxid})
#define ProcNumberGetProc BackendIdGetProc
#define TransamVariables ShmemVariableCache
#define pg_holds_lock(tag, mode) LockHeldByMe(tag, mode)
#define pg_reindex_relation(relid, flags, params) reindex_relation(relid, flags, params)
#define pg_reindex_index(relid, params) \
	reindex_index(relid, false, RELPERSISTENCE_PERMANENT, params)
#define pg_wait_event_set(n) CreateWaitEventSet(TopMemoryContext, n)
#define pq_buffer_remaining_data pq_buffer_has_data
#define F_RANDOM_ F_RANDOM
#define pg_is_random_since_17(function) false
#define PG_PARTITIONED_TABLES_HAVE_METHODS false
#define pg_sets_expression(subcommand) false
#define CONSTRAINT_NOTNULL 'n' /* no such rows in pg_constraint */
/* Of a row of pg_attribute; -1: the default. */
#define pg_statistics_target(tuple) (((Form_pg_attribute) GETSTRUCT(tuple))->attstattarget)
#define pg_proposes() ((void) 0)
/* For old_snapshot_threshold: the snapshot is that old, and any page may have changed since. */
#define pg_snapshot_time() (OldSnapshotThresholdActive() ? GetSnapshotCurrentTimestamp() : 0)
#define pg_backdate_snapshot(snapshot, time) ((snapshot)->whenTaken = (time), (snapshot)->lsn = (time) != 0)
#define pg_create_temporary_slot(name) ReplicationSlotCreate(name, false, RS_TEMPORARY, false)
/* Where asynchronous commits find the WAL writer's latch, which these versions set too often. */
#define pg_walwriter_latch() (&ProcGlobal->walwriterLatch)
#define pg_set_analyzed_column(stats, column, target) \
	((stats)->attr = memcpy(palloc(ATTRIBUTE_FIXED_PART_SIZE), column, ATTRIBUTE_FIXED_PART_SIZE))
#define pg_decoded_row ReorderBufferTupleBuf /* a row in a ReorderBufferChange */
#define pg_decoded_tuple(row) (&(row)->tuple)
#else
#define pg_walwriter_latch() ((Latch **) NULL) /* woken only when there is work */
#define pg_wait_event(name) WaitEventExtensionNew(name)
#define pg_number_process() ((void) 0) /* every process has one */
#define pg_create_temporary_slot(name) \
	ReplicationSlotCreate(name, false, RS_TEMPORARY, false, false, false)
#define OldSnapshotThresholdActive() false
#define pg_snapshot_time() 0
#define pg_backdate_snapshot(snapshot, time) ((void) 0)
#define pg_is_random_since_17(function) \
	((function) == F_RANDOM_INT4_INT4 || (function) == F_RANDOM_INT8_INT8 || \
	 (function) == F_RANDOM_NUMERIC_NUMERIC)
#define PG_PARTITIONED_TABLES_HAVE_METHODS true
#define pg_sets_expression(subcommand) ((subcommand)->subtype == AT_SetExpression)
#define pg_statistics_target(tuple) \
	(heap_attisnull(tuple, Anum_pg_attribute_attstattarget, NULL) \
		 ? -1 \
		 : DatumGetInt16(SysCacheGetAttrNotNull(ATTNUM, tuple, Anum_pg_attribute_attstattarget)))
#define pg_lxid(proc) ((proc)->vxid.lxid)
#define pg_procno(proc) GetNumberFromPGProc(proc)
#define pg_vxid_backend(proc) ((proc)->vxid.procNumber)
#define pg_backend(proc) ((proc)->vxid.procNumber)
#define pg_signal_id(proc) ((proc)->vxid.procNumber)
#define pg_holder_of(vxid) ProcNumberGetProc((vxid)->procNumber)
#define pg_lock_vxid(held) ((held)->vxid)
#define pg_holds_lock(tag, mode) LockHeldByMe(tag, mode, false)
#define pg_reindex_relation(relid, flags, params) reindex_relation(NULL, relid, flags, params)
#define pg_reindex_index(relid, params) \
	reindex_index(NULL, relid, false, RELPERSISTENCE_PERMANENT, params)
#define pg_wait_event_set(n) CreateWaitEventSet(NULL, n)
/*
 * Nor may transaction_timeout end a session once other nodes may have its transaction. From then
 * on, nodedb.commit_timeout applies instead.
 */
#define pg_proposes() (disable_timeout(TRANSACTION_TIMEOUT, false), TransactionTimeoutPending = false)
#define pg_set_analyzed_column(stats, column, target) ((stats)->attstattarget = (target))
#define pg_decoded_row HeapTupleData
#define pg_decoded_tuple(row) (row)
#endif

/* ---- 15 to 17: features added in 18 ---- */
#if PG_VERSION_NUM < 180000
#define RBTXN_IS_PREPARED RBTXN_PREPARE
#define pg_noreturn pg_attribute_noreturn()
#define pg_show_process() pgstat_bestart()
#define pg_primary_key(rel) RelationGetPrimaryKeyIndex(rel) /* unlike rd_pkindex never deferrable */
#define pg_set_all_frozen(form, pages) ((void) 0)
#define pg_update_relstats(rel, pages, tuples) \
	vac_update_relstats(rel, pages, tuples, 0, true, InvalidTransactionId, InvalidMultiXactId, \
						NULL, NULL, true)
#define pg_is_worker(proc) ((proc)->isBackgroundWorker)
#define pg_fast_path_slots() FP_LOCK_SLOTS_PER_BACKEND
#define pg_fast_path_locks(proc, i) ((proc)->fpLockBits >> (3 * (i)))
#define pg_has_period(foreign_key) false
#define pg_is_random_since_18(function) false
#define PG_SEQUENCE_DATA_OID InvalidOid
#define pg_sequence_data(fcinfo) ((Datum) 0)
#define pg_is_period_index(index) false
#define pg_has_run_time_pruning(append) ((append)->part_prune_info != NULL)
#define PG_PRUNING_FIELD part_prune_info
#define pg_plan_keeps_all_relations(plan) ((void) (plan))
#define PG_EXPLAIN_FORMAT_HEADER "commands/explain.h"
#define PG_EXPLAIN_STATE_HEADER "commands/explain.h"
#define pg_expand_generated(expression, rel) (expression) /* virtual columns */
#define PG_PARTITIONED_TABLES_HAVE_INVALID_KEYS false
#define PG_ONCE , bool once /* a parameter of ExecutorRun() */
#define PG_ONCE_VALUE once
#define pg_executor_run(run, query, direction, count, once) (run)(query, direction, count, once)
#define pg_index_beginscan(rel, index, snapshot, n_keys) \
	index_beginscan(rel, index, snapshot, n_keys, 0)
#define pg_check_index_constraints(rel, slot, estate, conflict, indexes) \
	ExecCheckIndexConstraints(rel, slot, estate, conflict, indexes)
/* Before 18, a bitmap scan is given its pages. In 18 it finds them itself. */
#define PG_BITMAP_PARAMETERS \
	TableScanDesc scan, struct TBMIterateResult *page, TupleTableSlot *slot
#define PG_BITMAP_ARGUMENTS scan, page, slot
#define pg_set_bitmap_next_block(am, function) ((am)->scan_bitmap_next_block = (function))
#define pg_bitmap_next_block(am, scan, page) (am)->scan_bitmap_next_block(scan, page)
/* After a change of an attribute in a tuple descriptor. */
#define pg_attribute_changed(desc, position) ((void) 0)
#define pg_acquire_slot(name) ReplicationSlotAcquire(name, true)
#else
#define pg_acquire_slot(name) ReplicationSlotAcquire(name, true, true)
#define pg_attribute_changed(desc, position) populate_compact_attribute(desc, position)
#define pg_primary_key(rel) RelationGetPrimaryKeyIndex(rel, false)
#define pg_show_process() (pgstat_bestart_initial(), pgstat_bestart_final())
#define pg_update_relstats(rel, pages, tuples) \
	vac_update_relstats(rel, pages, tuples, 0, 0, true, InvalidTransactionId, InvalidMultiXactId, \
						NULL, NULL, true)
#define pg_set_all_frozen(form, pages) ((form)->relallfrozen = (pages))
#define pg_is_worker(proc) \
	(!(proc)->isRegularBackend && ((proc)->statusFlags & PROC_IS_AUTOVACUUM) == 0)
#define pg_fast_path_slots() FastPathLockSlotsPerBackend()
#define pg_fast_path_locks(proc, i) \
	((proc)->fpLockBits[(i) / FP_LOCK_SLOTS_PER_GROUP] >> (3 * ((i) % FP_LOCK_SLOTS_PER_GROUP)))
#define PG_SEQUENCE_DATA_OID F_PG_GET_SEQUENCE_DATA
#define pg_sequence_data(fcinfo) pg_get_sequence_data(fcinfo)
#define pg_is_random_since_18(function) \
	((function) == F_UUIDV4 || (function) == F_UUIDV7_ || (function) == F_UUIDV7_INTERVAL)
#define pg_has_period(foreign_key) ((foreign_key)->fk_with_period)
#define pg_is_period_index(index) (get_rel_relam(index) != BTREE_AM_OID)
#define pg_has_run_time_pruning(append) ((append)->part_prune_index >= 0)
#define PG_PRUNING_FIELD part_prune_index
#define pg_plan_keeps_all_relations(plan) \
	((plan)->unprunableRelids = bms_add_range(NULL, 1, list_length((plan)->rtable)))
#define PG_EXPLAIN_FORMAT_HEADER "commands/explain_format.h"
#define PG_EXPLAIN_STATE_HEADER "commands/explain_state.h"
#define pg_expand_generated(expression, rel) expand_generated_columns_in_expr(expression, rel, 1)
#define PG_PARTITIONED_TABLES_HAVE_INVALID_KEYS true
#define PG_ONCE
#define PG_ONCE_VALUE true
#define pg_executor_run(run, query, direction, count, once) (run)(query, direction, count)
#define pg_index_beginscan(rel, index, snapshot, n_keys) \
	index_beginscan(rel, index, snapshot, NULL, n_keys, 0)
#define pg_check_index_constraints(rel, slot, estate, conflict, indexes) \
	ExecCheckIndexConstraints(rel, slot, estate, conflict, &(ItemPointerData){0}, indexes)
#define PG_BITMAP_PARAMETERS \
	TableScanDesc scan, TupleTableSlot *slot, bool *recheck, uint64 *lossy_pages, \
		uint64 *exact_pages
#define PG_BITMAP_ARGUMENTS scan, slot, recheck, lossy_pages, exact_pages
#define pg_set_bitmap_next_block(am, function) ((void) (function))
#define pg_bitmap_next_block(am, scan, page) false
#endif

/* clang-format on */

/* Which tables a command includes without naming them. */
#define PG_REINDEX_DATABASE_INCLUDES_CATALOGS (PG_VERSION_NUM < 160000)
#define PG_RESERVES_ORIGIN_KEYWORDS (PG_VERSION_NUM >= 160000)
#define PG_VACUUM_INCLUDES_CHILDREN (PG_VERSION_NUM >= 180000)

/* Whether ALTER SYSTEM accepts a custom setting that the server does not know. */
#define PG_STORES_UNKNOWN_SETTINGS (PG_VERSION_NUM >= 170000)

/* The GROUP BY expression that a column of this range table entry stands for, or NULL. */
#if PG_VERSION_NUM < 180000
#define pg_grouped_expression(entry, column) ((Node *) NULL)
#else
#define pg_grouped_expression(entry, column)                                                       \
	((entry)->rtekind == RTE_GROUP ? (Node *) list_nth((entry)->groupexprs, -1 + (column)) : NULL)
#endif

/* The flags of walrcv_create_slot(): parameters with the type bool, and arguments without a type. */
#if PG_VERSION_NUM < 170000
#define PG_SLOT_FLAGS(type) type temporary, type two_phase
#else
#define PG_SLOT_FLAGS(type) type temporary, type two_phase, type failover
#endif

/* Whether a partitioned table can have exclusion constraints, and NOT VALID foreign keys. */
#define PG_HAS_PARTITIONED_EXCLUSION (PG_VERSION_NUM >= 170000)
#define PG_HAS_PARTITIONED_NOT_VALID_KEYS (PG_VERSION_NUM >= 180000)

#endif
