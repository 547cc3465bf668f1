/*
 * catalog_guard.c: refuses to commit direct changes of the catalog rows of replicated objects.
 *
 * Only utility commands are replicated. A catalog row that is written in any other way, by an SQL
 * statement or by C code such as pg_repack's file swap, changes on one node. No hook sees all such
 * *direct* writes, but the heap does: PostgreSQL's statistics count every row that a transaction
 * writes, and each row version has the ID of the command that wrote it.
 *
 * A backend is either *in a command* or not. A utility command enters that state. A query or a
 * user's function that the command runs leaves it again, because replicas may not run those.
 * Extension scripts stay in the command, because every node runs them. If a catalog's count has
 * grown outside a command, the catalog is scanned for the directly written versions, and
 * catalog_rows.c decides whether they matter. A transaction without direct writes never scans.
 *
 * Invariants:
 * 1. Direct writes are examined before the next command begins, so that command cannot hide them by
 *    dropping the object or by changing nodedb.replicate_ddl.
 * 2. The error is raised at the commit, before the transaction is proposed. A transaction may
 *    therefore try out a change and roll it back.
 * 3. The counts only select the catalogs to scan. The row versions decide, so rolled back
 *    subtransactions need no bookkeeping.
 */
#include "catalog_guard.h"

#include "catalog_rows.h"
#include "ddl_internal.h"

#include "hooks.h"
#include "session/session.h"
#include "shard_tree.h"
#include "shmem.h"
#include "transaction_end.h"
#include "util/function_calls.h"
#include "util/process_mode.h"

#include "access/heapam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_description.h"
#include "catalog/pg_language.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "executor/instrument.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "storage/bufmgr.h"
#include "storage/ipc.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/pgstat_internal.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* A catalog that the transaction has written. */
typedef struct WrittenCatalog
{
	Oid relid;
	int64 count;		/* its statistics counter at the last change of state */
	bool has_grown;		/* the counter has grown since the change of state before that */
	bool has_statement; /* an SQL statement has written it since the last examination */
	List *statements;	/* the command IDs of all SQL statements that have written it */
} WrittenCatalog;

typedef struct AcceptedChange
{
	Oid catalog;
	Oid object;
	CommandId command;
} AcceptedChange;

typedef struct Refusal
{
	TransactionId xid; /* the refusal is void if this subtransaction is rolled back */
	Oid catalog;
	const char *object;
} Refusal;

/* All lists are in TopTransactionContext. */
typedef struct GuardedTransaction
{
	List *switches;		 /* the ascending command IDs at which in_command has changed */
	List *catalogs;		 /* WrittenCatalog */
	List *accepted;		 /* AcceptedChange */
	List *dropped_local; /* ObjectAddress: node-local objects that C code has dropped */
	List *refusals;		 /* Refusal */
	int64 wal_records;	 /* that the backend had written when the counts were last read */
} GuardedTransaction;

static GuardedTransaction transaction;
static bool in_command = false;
/* IsBinaryUpgrade cannot tell later, because type_oids.c sets it during commands. */
static bool runs_pg_upgrade = false;

/* nodedb's workers write catalogs on purpose. Autovacuum and exit drop temporary objects. */
static bool is_guarded(void)
{
	return !apply_active && IsTransactionState() && nodedb_shared != NULL &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE &&
		   MyBackendType != B_AUTOVAC_WORKER && !proc_exit_inprogress && !runs_pg_upgrade &&
		   (MyBgworkerEntry == NULL ||
			strncmp(MyBgworkerEntry->bgw_library_name, "nodedb", strlen("nodedb")) != 0);
}

static void *append_copy(List **list, const void *item, Size size)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	*list = lappend(*list, memcpy(palloc(size), item, size));
	MemoryContextSwitchTo(caller);
	return llast(*list);
}

static void append_command(List **list, CommandId command)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	*list = lappend_oid(*list, command); /* both types are unsigned 32-bit numbers */
	MemoryContextSwitchTo(caller);
}

/* ---- which catalogs were written ---- */

static WrittenCatalog *find_catalog(Oid relid)
{
	ListCell *cell;

	foreach (cell, transaction.catalogs)
		if (((WrittenCatalog *) lfirst(cell))->relid == relid)
			return lfirst(cell);
	return append_copy(&transaction.catalogs, &(WrittenCatalog){.relid = relid},
					   sizeof(WrittenCatalog));
}

/* These counters include rolled back subtransactions, so they never fall during a transaction. */
static int64 count_writes(Oid relid)
{
	Datum table = ObjectIdGetDatum(relid);

	return DatumGetInt64(DirectFunctionCall1(pg_stat_get_xact_tuples_inserted, table)) +
		   DatumGetInt64(DirectFunctionCall1(pg_stat_get_xact_tuples_updated, table)) +
		   DatumGetInt64(DirectFunctionCall1(pg_stat_get_xact_tuples_deleted, table));
}

/* Set has_grown for each catalog, and return whether any has. */
static bool update_counts(void)
{
	bool any = false;
	ListCell *cell;

	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return false;
	/* A command may call a function for each row. No catalog has changed if no WAL was written. */
	if (transaction.wal_records == pgWalUsage.wal_records)
	{
		foreach (cell, transaction.catalogs)
			((WrittenCatalog *) lfirst(cell))->has_grown = false;
		return false;
	}
	transaction.wal_records = pgWalUsage.wal_records;
	for (PgStat_SubXactStatus *level =
			 pgstat_get_xact_stack_level(GetCurrentTransactionNestLevel());
		 level != NULL; level = level->prev)
		for (PgStat_TableXactStatus *table = level->first; table != NULL; table = table->next)
			if (IsCatalogRelationOid(pg_stat_relid(table->parent)))
				(void) find_catalog(pg_stat_relid(table->parent));
	foreach (cell, transaction.catalogs)
	{
		WrittenCatalog *catalog = lfirst(cell);
		int64 count = count_writes(catalog->relid);

		catalog->has_grown = count != catalog->count;
		catalog->count = count;
		any |= catalog->has_grown;
	}
	return any;
}

static void note_statement(Oid relid, CommandId command)
{
	WrittenCatalog *catalog;

	if (!OidIsValid(relid) || !IsCatalogRelationOid(relid) || in_command || !is_guarded())
		return;
	catalog = find_catalog(relid);
	catalog->has_statement = true;
	append_command(&catalog->statements, command);
}

/* ---- which row versions were written directly ---- */

static bool was_in_command(CommandId command)
{
	int low = 0;
	int high = list_length(transaction.switches);

	while (low < high)
	{
		int middle = low + (high - low) / 2;

		if (list_nth_oid(transaction.switches, middle) <= command)
			low = middle + 1;
		else
			high = middle;
	}
	/* Undo the switches that came later. */
	return in_command != ((list_length(transaction.switches) - low) % 2 == 1);
}

void catalog_guard_accept(Oid catalog, Oid object, CommandId command)
{
	(void) append_copy(&transaction.accepted, &(AcceptedChange){catalog, object, command},
					   sizeof(AcceptedChange));
}

static bool is_accepted(const CatalogChange *change, CommandId command)
{
	ListCell *cell;

	foreach (cell, transaction.accepted)
	{
		const AcceptedChange *accepted = lfirst(cell);

		if (accepted->catalog == RelationGetRelid(change->catalog) &&
			accepted->command == command && change->old_row != NULL && change->new_row != NULL &&
			accepted->object == catalog_rows_oid(change->catalog, change->old_row))
			return true;
	}
	return false;
}

static void add_refusal(TransactionId xid, Oid catalog, const char *object)
{
	Refusal refusal = {xid, catalog, MemoryContextStrdup(TopTransactionContext, object)};

	(void) append_copy(&transaction.refusals, &refusal, sizeof(refusal));
}

static void examine_change(const WrittenCatalog *catalog, CatalogChange *change, TransactionId xid,
						   CommandId command)
{
	const char *object;

	/* CREATE TABLE AS shares its command ID with the statements in its WITH clause. */
	change->by_statement = list_member_oid(catalog->statements, command);
	if ((!change->by_statement && was_in_command(command)) || is_accepted(change, command) ||
		(transaction.refusals != NIL && ((Refusal *) llast(transaction.refusals))->xid == xid))
		return;
	object = catalog_rows_replicated_object(change, transaction.dropped_local);
	if (object != NULL)
		add_refusal(xid, catalog->relid, object);
}

/* Return a copy of the version that has replaced this one, or NULL if the row was deleted. */
static HeapTuple fetch_successor(Relation rel, HeapTuple row)
{
	HeapTupleData successor = {.t_self = row->t_data->t_ctid};
	HeapTuple copy;
	Buffer buffer;

	if (ItemPointerEquals(&row->t_self, &successor.t_self) ||
		!heap_fetch(rel, SnapshotAny, &successor, &buffer, false))
		return NULL;
	copy = heap_copytuple(&successor);
	ReleaseBuffer(buffer);
	return copy;
}

/* An update is examined once, together with the version that it has replaced. */
static void examine_version(const WrittenCatalog *catalog, Relation rel, HeapTuple row)
{
	HeapTupleHeader header = row->t_data;
	TransactionId xid = HeapTupleHeaderGetXmin(header);

	if (TransactionIdIsCurrentTransactionId(xid) && !(header->t_infomask & HEAP_UPDATED))
		examine_change(catalog, &(CatalogChange){rel, NULL, row}, xid,
					   HeapTupleHeaderGetCmin(header));
	if ((header->t_infomask & HEAP_XMAX_INVALID) || HEAP_XMAX_IS_LOCKED_ONLY(header->t_infomask))
		return;
	xid = HeapTupleHeaderGetUpdateXid(header);
	if (TransactionIdIsCurrentTransactionId(xid))
		examine_change(catalog, &(CatalogChange){rel, row, fetch_successor(rel, row)}, xid,
					   HeapTupleHeaderGetCmax(header));
}

static void examine_catalog(const WrittenCatalog *catalog)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb catalog row", ALLOCSET_DEFAULT_SIZES);
	Relation rel = table_open(catalog->relid, AccessShareLock);
	TableScanDesc scan = table_beginscan_strat(rel, SnapshotAny, 0, NULL, true, false);
	HeapTuple row;

	/* Comparing two versions may read their TOAST values. */
	PushActiveSnapshot(GetCatalogSnapshot(catalog->relid));
	while ((row = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(context);
		HeapTuple copy;

		/* Other backends may be changing the header. */
		LockBuffer(((HeapScanDesc) scan)->rs_cbuf, BUFFER_LOCK_SHARE);
		copy = heap_copytuple(row);
		LockBuffer(((HeapScanDesc) scan)->rs_cbuf, BUFFER_LOCK_UNLOCK);
		examine_version(catalog, rel, copy);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(context);
	}
	PopActiveSnapshot();
	table_endscan(scan);
	table_close(rel, AccessShareLock);
	MemoryContextDelete(context);
}

/*
 * Creating or deleting a large object also writes its owner and its comment. Those catalogs can
 * have a row for each large object, so scanning them would slow down ordinary transactions.
 */
static bool needs_examination(const WrittenCatalog *catalog)
{
	if (!catalog->has_statement &&
		(!catalog->has_grown ||
		 ((catalog->relid == SharedDependRelationId || catalog->relid == DescriptionRelationId) &&
		  find_catalog(LargeObjectMetadataRelationId)->has_grown)))
		return false;
	return catalog_rows_may_matter(catalog->relid, catalog->has_statement);
}

static void examine_direct_writes(void)
{
	ListCell *cell;

	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()) || IsInParallelMode())
		return;
	(void) update_counts();
	foreach (cell, transaction.catalogs)
	{
		WrittenCatalog *catalog = lfirst(cell);

		if (nodedb_replicate_ddl && needs_examination(catalog))
		{
			CommandCounterIncrement();
			examine_catalog(catalog);
		}
		/* No log entry could repeat the statement after a crash. */
		if (catalog->has_statement)
			session_note_local_write();
		catalog->has_statement = false;
	}
}

pg_noreturn static void raise_refusal(Oid catalog, const char *object)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot replicate a direct change of system catalog \"%s\"",
						   get_rel_name(catalog)),
					errdetail("The transaction changed %s on this node only.", object),
					errhint("Use a command such as ALTER instead. To repair a single node, run SET "
							"nodedb.replicate_ddl = off first.")));
}

void catalog_guard_at_xact(XactEvent event)
{
	ListCell *cell;

	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
	{
		memset(&transaction, 0, sizeof(transaction));
		return;
	}
	if (!in_command && is_guarded())
		examine_direct_writes();
	foreach (cell, transaction.refusals)
	{
		const Refusal *refusal = lfirst(cell);

		if (TransactionIdIsCurrentTransactionId(refusal->xid))
			raise_refusal(refusal->catalog, refusal->object);
	}
}

/* ---- entering and leaving commands ---- */

/* This is also called while an error is propagated, so it must not read anything. */
static void set_state(bool command)
{
	if (command == in_command)
		return;
	in_command = command;
	if (!IsTransactionState())
		return;
	if (transaction.switches != NIL &&
		llast_oid(transaction.switches) == GetCurrentCommandId(false))
		transaction.switches = list_delete_last(transaction.switches);
	else
		append_command(&transaction.switches, GetCurrentCommandId(false));
}

static void switch_state(bool command)
{
	if (is_guarded())
	{
		if (in_command)
			(void) update_counts();
		else
			examine_direct_writes();
	}
	set_state(command);
}

#define RUN_IN_STATE(command, call)                                                                \
	do                                                                                             \
	{                                                                                              \
		const bool outer_state = in_command;                                                       \
                                                                                                   \
		if ((command) == outer_state || creating_extension || apply_active)                        \
			(call);                                                                                \
		else                                                                                       \
		{                                                                                          \
			switch_state(!outer_state);                                                            \
			PG_TRY();                                                                              \
			{                                                                                      \
				(call);                                                                            \
				switch_state(outer_state);                                                         \
			}                                                                                      \
			PG_FINALLY();                                                                          \
			{                                                                                      \
				set_state(outer_state);                                                            \
			}                                                                                      \
			PG_END_TRY();                                                                          \
		}                                                                                          \
	} while (0)

/* The exceptions change no catalog themselves, but run user code without the executor. */
static bool is_command(Node *stmt)
{
	if (IsA(stmt, CallStmt))
		return shard_tree_is_sharding_call((CallStmt *) stmt);
	return !IsA(stmt, TransactionStmt) && !IsA(stmt, DoStmt) && !IsA(stmt, CopyStmt) &&
		   !IsA(stmt, ConstraintsSetStmt);
}

static void run_utility(const UtilityCall *call)
{
	const CopyStmt *copy = (const CopyStmt *) call->pstmt->utilityStmt;
	bool writes_table = IsA(copy, CopyStmt) && copy->is_from;
	CommandId command = GetCurrentCommandId(false);

	utility_next(call);
	if (writes_table)
		note_statement(RangeVarGetRelid(copy->relation, NoLock, true), command);
	/* Later direct writes must not share a command ID with the command's last writes. */
	else if (in_command && call->context != PROCESS_UTILITY_SUBCOMMAND && !creating_extension &&
			 is_guarded() && !IsInParallelMode() && update_counts())
		CommandCounterIncrement();
}

void catalog_guard_utility(UtilityCall *call)
{
	bool command = is_command(call->pstmt->utilityStmt);

	/* session.c does the same for queries. */
	if (!command && !pgstat_track_counts && is_guarded() && session_in_replicated_database())
		pgstat_track_counts = true;
	RUN_IN_STATE(command, run_utility(call));
}

/* CREATE TABLE AS creates its table from within the executor. */
static void (*create_target_table)(DestReceiver *self, int operation, TupleDesc columns);

static void create_target_table_in_command(DestReceiver *self, int operation, TupleDesc columns)
{
	self->rStartup = create_target_table;
	RUN_IN_STATE(true, self->rStartup(self, operation, columns));
}

/* A query looks up its functions here. They need no watching, which would slow down each call. */
void catalog_guard_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	RUN_IN_STATE(false, executor_next(query, call));
}

void catalog_guard_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	if (query->dest->mydest == DestIntoRel &&
		query->dest->rStartup != create_target_table_in_command)
	{
		create_target_table = query->dest->rStartup;
		query->dest->rStartup = create_target_table_in_command;
	}
	RUN_IN_STATE(false, executor_next(query, call));
}

static void finish_query(QueryDesc *query, const ExecutorCall *call)
{
	ListCell *cell;

	foreach (cell, query->estate->es_opened_result_relations)
		note_statement(RelationGetRelid(((ResultRelInfo *) lfirst(cell))->ri_RelationDesc),
					   query->estate->es_output_cid);
	executor_next(query, call);
}

void catalog_guard_executor_finish(QueryDesc *query, const ExecutorCall *call)
{
	RUN_IN_STATE(false, finish_query(query, call));
}

/* ---- functions that a command calls without the executor ---- */

/*
 * Such a function is a default, a CHECK or an event trigger, for example. Its declared volatility
 * proves nothing. An SQL function either uses the executor or is inlined. A function with an argument
 * of type internal is a callback. PostgreSQL calls one kind of those, the conversion of encodings,
 * outside a transaction, where the function manager's wrapper would crash.
 */
static bool may_write_catalogs(Oid function)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	bool may_write;

	if (!HeapTupleIsValid(row))
		return false;
	form = (Form_pg_proc) GETSTRUCT(row);
	may_write = form->prolang != SQLlanguageId && form->pronamespace != nodedb_schema_oid();
	for (int i = 0; i < form->pronargs; i++)
		may_write &= form->proargtypes.values[i] != INTERNALOID;
	ReleaseSysCache(row);
	return may_write;
}

static bool is_guarded_call(Oid function)
{
	return in_command && !creating_extension && is_guarded() && may_write_catalogs(function);
}

/*
 * An index build may call its operator class's support functions billions of times, so they count as
 * part of the command unless an expression calls them or they admit to having side effects.
 */
bool catalog_guard_wants_call(Oid function)
{
	return is_guarded_call(function) &&
		   (function_calls_is_next(function) || func_volatile(function) != PROVOLATILE_IMMUTABLE ||
			!function_is_used_by(function, AccessMethodProcedureRelationId));
}

Datum catalog_guard_wrap_call(WatchedCall *call)
{
	Datum result;

	if (!is_guarded_call(call->function))
		return function_calls_continue(call);
	RUN_IN_STATE(false, result = function_calls_continue(call));
	return result;
}

void catalog_guard_object_access(ObjectAccessType access, Oid classid, Oid objid, int subid,
								 void *arg)
{
	ObjectAddress object = {classid, objid, 0};

	/* Calls of built-in functions cannot be watched. Only this one creates replicated objects. */
	if (access == OAT_FUNCTION_EXECUTE && objid == F_PG_IMPORT_SYSTEM_COLLATIONS && in_command &&
		nodedb_replicate_ddl && !creating_extension && is_guarded() &&
		session_in_replicated_database())
		raise_refusal(CollationRelationId, "a schema's collations");
	/* The object's rows will no longer show that it was node-local. */
	if (access == OAT_DROP && !in_command && is_guarded() && ddl_object_scope(&object) == DDL_NODE)
		(void) append_copy(&transaction.dropped_local, &object, sizeof(object));
	/* This command is node-local, and leaves no row versions to examine. */
	if (access == OAT_TRUNCATE && IsCatalogRelationOid(objid) && nodedb_replicate_ddl &&
		!creating_extension && is_guarded() && catalog_rows_may_matter(objid, true))
		raise_refusal(objid, "all objects in that catalog");
}

void catalog_guard_init(void)
{
	runs_pg_upgrade = IsBinaryUpgrade;
}
