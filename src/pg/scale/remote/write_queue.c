/*
 * write_queue.c: decides which changes are queued, and keeps them until they are confirmed
 * (write_queue.h).
 *
 * The changes of one table form a *run*, which is a STORAGE_QUEUED request (branch/changes.c). The
 * order of changes matters only within a table, because a branch runs no triggers.
 */
#include "write_queue.h"

#include "batch_size.h"
#include "kept_values.h"
#include "redo.h"
#include "row_cache.h"
#include "sent_values.h"
#include "storage_internal.h"

#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "util/planted_bugs.h"
#include "util/user_code.h"

#include "access/genam.h"
#include "access/heaptoast.h"
#include "access/toast_compression.h"
#include "catalog/pg_am.h"
#include "catalog/pg_trigger.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/datum.h"
#include "utils/memutils.h"

#define QUEUE_BYTES_MAX ((Size) 1 << 20)
/* Such a row needs no TOAST and fits into a B-tree, even if the replica lays it out differently. */
#define SMALL_ROW_BYTES (TOAST_TUPLE_THRESHOLD / 2)

typedef struct Run
{
	MemoryContext memory;
	NdGroupId group;
	Oid relid;
	int compression;
	const char *role_name;
	RedoRequest request; /* its command is that of the last change */
	List *rows;			 /* the versions that it names, while a failover is possible */
	bool has_primary_key;
	int change_count;
	int version_count;
	Size bytes;
} Run;

static struct
{
	List *runs; /* in TopTransactionContext */
	int level;
	int change_count;
	Size bytes;
	bool may_fail;
	bool has_large_row;
	CommandId command; /* current when the last change was queued */
} queue;

static struct
{
	Oid relid;
	ItemPointerData tid;
	LockTupleMode mode;
} cluster_lock;

static uint32 provisional_count; /* in this transaction */
static uint64 confirmed_count;	 /* of runs */
static int depth;				 /* of the running statements */
static MemoryContext scratch;	 /* for one change */

/* ---- runs ---- */

static Run *create_run(Relation rel)
{
	MemoryContext memory =
		AllocSetContextCreate(TopTransactionContext, "nodedb write queue", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	Run *run = palloc(sizeof(Run));
	StringInfo out = &run->request.bytes;

	*run = (Run){.memory = memory,
				 .group = replicas_table_group(rel),
				 .relid = RelationGetRelid(rel),
				 .compression = default_toast_compression,
				 .role_name = remote_current_role(),
				 .request.role = GetUserId(),
				 .has_primary_key = OidIsValid(pg_primary_key(rel))};
	remote_keep_place(run->group);
	initStringInfo(out);
	pq_sendbyte(out, STORAGE_QUEUED | STORAGE_ROW_SHARE);
	protocol_put_table(out, rel);
	pq_sendint32(out, InvalidCommandId); /* each change has its own */
	pq_sendbyte(out, run->compression);
	MemoryContextSwitchTo(TopTransactionContext);
	queue.runs = lappend(queue.runs, run);
	queue.level = GetCurrentTransactionNestLevel();
	MemoryContextSwitchTo(caller);
	return run;
}

static Run *find_run(Relation rel)
{
	for (int i = list_length(queue.runs) - 1; i >= 0; i--)
	{
		Run *run = list_nth(queue.runs, i);

		if (run->relid != RelationGetRelid(rel))
			continue;
		if (run->request.role == GetUserId() && run->compression == default_toast_compression)
			return run;
		break;
	}
	return create_run(rel);
}

static void drop_run(Run *run)
{
	queue.change_count -= run->change_count;
	queue.bytes -= run->bytes;
	queue.runs = list_delete_ptr(queue.runs, run);
	MemoryContextDelete(run->memory);
	if (queue.runs == NIL)
		memset(&queue, 0, sizeof(queue));
}

static Run *first_run(NdGroupId group)
{
	ListCell *cell;

	foreach (cell, queue.runs)
		if (((Run *) lfirst(cell))->group == group)
			return lfirst(cell);
	return NULL;
}

/* ---- sending ---- */

bool write_queue_has(NdGroupId group)
{
	return first_run(group) != NULL;
}

int write_queue_level(void)
{
	return queue.level;
}

void write_queue_put(StringInfo message, NdGroupId group)
{
	ListCell *cell;

	foreach (cell, queue.runs)
	{
		const Run *run = lfirst(cell);

		if (run->group != group)
			continue;
		pq_sendint32(message, run->request.bytes.len);
		appendBinaryStringInfo(message, run->request.bytes.data, run->request.bytes.len);
		pq_sendint32(message, run->request.command);
		protocol_put_string(message, run->role_name);
	}
	pq_sendint32(message, 0);
}

void write_queue_confirm(StringInfo reply, NdGroupId group)
{
	for (uint32 count = pq_getmsgint(reply, 4); count > 0; count--)
	{
		Run *run = first_run(group);
		ItemPointerData *versions;

		if (run == NULL)
			elog(ERROR, "a branch has confirmed changes that were not sent");
		versions = MemoryContextAlloc(run->memory, run->version_count * sizeof(ItemPointerData));
		for (int i = 0; i < run->version_count; i++)
			versions[i] = protocol_get_tid(reply);
		run->request.level = queue.level;
		redo_record_run(group, run->relid, &run->request, run->rows, versions, run->version_count);
		remote_count_rows(run->version_count);
		drop_run(run);
		confirmed_count++;
	}
}

uint64 write_queue_confirmed_count(void)
{
	return confirmed_count;
}

List *write_queue_rows(NdGroupId group)
{
	List *rows = NIL;
	ListCell *cell;

	foreach (cell, queue.runs)
		if (((Run *) lfirst(cell))->group == group)
			rows = list_concat(rows, ((Run *) lfirst(cell))->rows);
	return rows;
}

void write_queue_send_all(void)
{
	while (queue.runs != NIL)
		remote_send_queue(((Run *) linitial(queue.runs))->group);
}

void write_queue_before_snapshot(NdGroupId only_group)
{
	for (int i = 0; i < list_length(queue.runs);)
	{
		NdGroupId group = ((const Run *) list_nth(queue.runs, i))->group;

		if (group == only_group)
			i++;
		else
			remote_send_queue(group);
	}
}

void write_queue_before_request(void)
{
	if (remote_bug == REMOTE_BUG_QUEUE_IN_SAVEPOINT)
		return;
	if (queue.level < GetCurrentTransactionNestLevel() ||
		(queue.has_large_row && queue.command != GetCurrentCommandId(false)))
		write_queue_send_all();
}

/* ---- one change ---- */

typedef struct QueuedChange
{
	Relation rel;
	StorageOp op;
	CommandId command;
	HeapTuple old;
	StringInfoData bytes;
	bool changes_indexes;
	bool may_fail;
	bool is_large;
	MemoryContext caller;
} QueuedChange;

void write_queue_note_cluster_lock(Relation rel, ItemPointer tid, LockTupleMode mode)
{
	cluster_lock.relid = RelationGetRelid(rel);
	cluster_lock.tid = *tid;
	cluster_lock.mode = mode;
}

static bool take_cluster_lock(Relation rel, ItemPointer tid, LockTupleMode mode)
{
	bool is_held = cluster_lock.relid == RelationGetRelid(rel) && cluster_lock.mode == mode &&
				   ItemPointerEquals(&cluster_lock.tid, tid);

	cluster_lock.relid = InvalidOid;
	return is_held;
}

/* If this returns true, the scratch context is current until end_change(). */
static bool begin_change(QueuedChange *change, ItemPointer tid, LockTupleMode mode)
{
	if (!take_cluster_lock(change->rel, tid, mode) || remote_shows_tids() || remote_is_empty() ||
		!cluster_runs_0_7() || provisional_count == MaxBlockNumber)
		return false;
	write_queue_before_request();
	if (queue.bytes >= Min(QUEUE_BYTES_MAX, (Size) work_mem * 1024 / 4) ||
		queue.change_count >= remote_batch_rows(PG_INT32_MAX))
		write_queue_send_all();
	if (!row_cache_is_settled(change->rel, tid, change->command))
		return false;
	(void) GetCurrentTransactionId(); /* as heap would; reply_get_xid() needs it */
	if (scratch == NULL)
		scratch = AllocSetContextCreate(TopMemoryContext, "nodedb change", ALLOCSET_DEFAULT_SIZES);
	change->caller = MemoryContextSwitchTo(scratch);
	initStringInfo(&change->bytes);
	pq_sendbyte(&change->bytes, change->op);
	pq_sendint32(&change->bytes, change->command);
	change->old = heap_copytuple(row_cache_find(change->rel, tid));
	protocol_put_tid(&change->bytes, tid);
	return true;
}

static void add_change(const QueuedChange *change)
{
	Run *run = find_run(change->rel);
	Size bytes = change->bytes.len;

	if (redo_is_possible(run->group))
	{
		MemoryContextSwitchTo(run->memory);
		run->rows = lappend(run->rows, heap_copytuple(change->old));
		MemoryContextSwitchTo(scratch);
		bytes += HEAPTUPLESIZE + change->old->t_len;
	}
	appendBinaryStringInfo(&run->request.bytes, change->bytes.data, change->bytes.len);
	if (change->op != STORAGE_LOCK)
		run->request.bytes.data[0] = (char) (STORAGE_QUEUED | STORAGE_ROW_EXCLUSIVE);
	/* New TOAST values use this ID, as in begin_change() of modify.c. */
	run->request.command = queue.command = GetCurrentCommandId(true);
	run->version_count += change->op == STORAGE_UPDATE;
	run->change_count++;
	run->bytes += bytes;
	queue.change_count++;
	queue.bytes += bytes;
	queue.may_fail |= change->may_fail || change->is_large;
	queue.has_large_row |= change->is_large;
}

static void end_change(const QueuedChange *change)
{
	MemoryContextSwitchTo(change->caller);
	MemoryContextReset(scratch);
}

bool write_queue_lock(Relation rel, ItemPointer tid, CommandId command, LockTupleMode mode,
					  uint8 flags)
{
	QueuedChange change = {rel, STORAGE_LOCK, command};

	if (!begin_change(&change, tid, mode))
		return false;
	pq_sendbyte(&change.bytes, mode);
	pq_sendbyte(&change.bytes, flags & ~TUPLE_LOCK_FLAG_FIND_LAST_VERSION);
	add_change(&change);
	end_change(&change);
	return true;
}

bool write_queue_delete(Relation rel, ItemPointer tid, CommandId command, bool moves)
{
	QueuedChange change = {rel, STORAGE_DELETE, command};

	if (!begin_change(&change, tid, LockTupleExclusive))
		return false;
	pq_sendbyte(&change.bytes, moves);
	add_change(&change);
	end_change(&change);
	return true;
}

/* ---- new versions ---- */

static bool calls_user_function(Node *node, void *context)
{
	return node != NULL && (check_functions_in_node(node, user_function_checker, NULL) ||
							expression_tree_walker(node, calls_user_function, context));
}

static bool changes_column(const QueuedChange *change, const TupleTableSlot *row, int number)
{
	TupleDesc desc = RelationGetDescr(change->rel);
	Form_pg_attribute column;
	bool was_null;
	Datum old;

	if (number <= 0)
		return true;
	column = TupleDescAttr(desc, number - 1);
	old = heap_getattr(change->old, number, desc, &was_null);
	return was_null != row->tts_isnull[number - 1] ||
		   (!was_null &&
			!datumIsEqual(old, row->tts_values[number - 1], column->attbyval, column->attlen));
}

/*
 * Returns false if the executor needs the branch's answer: for a constraint, or because a user's
 * function must be called only if the update is not HOT.
 */
static bool examine_index(QueuedChange *change, const TupleTableSlot *row, Relation index)
{
	Form_pg_index form = index->rd_index;
	Node *expressions =
		(Node *) list_concat(RelationGetIndexExpressions(index), RelationGetIndexPredicate(index));
	Bitmapset *inputs = NULL;
	bool changes = false;

	if (form->indisexclusion || !form->indimmediate || calls_user_function(expressions, NULL))
		return false;
	pull_varattnos(expressions, 1, &inputs);
	for (int bit = -1; (bit = bms_next_member(inputs, bit)) >= 0;)
		changes |= changes_column(change, row, bit + FirstLowInvalidHeapAttributeNumber);
	for (int i = 0; i < form->indnatts; i++)
		changes |=
			form->indkey.values[i] != 0 && changes_column(change, row, form->indkey.values[i]);
	change->changes_indexes |= changes;
	change->may_fail |= changes && (expressions != NULL || index->rd_rel->relam != BTREE_AM_OID);
	return !changes || !form->indisunique;
}

static bool examine_indexes(QueuedChange *change, const TupleTableSlot *row)
{
	bool can_queue = true;
	ListCell *cell;

	foreach (cell, RelationGetIndexList(change->rel))
	{
		Relation index = index_open(lfirst_oid(cell), RowExclusiveLock);

		can_queue = can_queue && examine_index(change, row, index);
		index_close(index, RowExclusiveLock);
	}
	return can_queue;
}

/* Such a trigger can read NEW.ctid, which must be the version's real ID. */
static bool fires_user_trigger(const QueuedChange *change)
{
	const TriggerDesc *all = change->rel->trigdesc;

	for (int i = 0; all != NULL && i < all->numtriggers; i++)
		if (!all->triggers[i].tgisinternal &&
			TRIGGER_TYPE_MATCHES(all->triggers[i].tgtype, TRIGGER_TYPE_ROW, TRIGGER_TYPE_AFTER,
								 TRIGGER_TYPE_UPDATE))
			return true;
	return false;
}

static void give_provisional_id(const QueuedChange *change, HeapTuple version, TupleTableSlot *row)
{
	HeapTupleHeader header = version->t_data;

	ItemPointerSet(&version->t_self, provisional_count, PROVISIONAL_OFFSET);
	provisional_count++;
	row->tts_tid = header->t_ctid = version->t_self;
	row->tts_tableOid = version->t_tableOid = RelationGetRelid(change->rel);
	header->t_infomask = (header->t_infomask & ~HEAP_XACT_MASK) | HEAP_XMAX_INVALID;
	HeapTupleHeaderSetXmin(header, GetCurrentTransactionId());
	HeapTupleHeaderSetXmax(header, InvalidTransactionId);
	HeapTupleHeaderSetCmin(header, change->command);
}

static bool add_new_version(QueuedChange *change, TupleTableSlot *row, StringInfo values)
{
	bool is_copy;
	HeapTuple version = ExecFetchSlotHeapTuple(row, true, &is_copy);

	slot_getallattrs(row);
	if (fires_user_trigger(change) || !examine_indexes(change, row))
		return false;
	change->is_large = version->t_len > SMALL_ROW_BYTES || HeapTupleHasExternal(version);
	pq_sendint32(&change->bytes, provisional_count);
	sent_values_put(&change->bytes, values);
	kept_values_put_row(&change->bytes, change->rel, row, change->old);
	add_change(change);
	give_provisional_id(change, version, row);
	if (change->rel->trigdesc != NULL)
		row_cache_note_written(version, change->command);
	if (change->changes_indexes)
		index_proxies_install(change->rel);
	return true;
}

bool write_queue_update(Relation rel, ItemPointer tid, TupleTableSlot *row, CommandId command,
						StringInfo values, bool *changes_indexes)
{
	QueuedChange change = {rel, STORAGE_UPDATE, command};
	bool is_queued;

	if (!begin_change(&change, tid, LockTupleNoKeyExclusive))
		return false;
	is_queued = add_new_version(&change, row, values);
	*changes_indexes = change.changes_indexes;
	end_change(&change);
	return is_queued;
}

/* ---- statements and transactions ---- */

/* A COMMIT must not fail because a branch was lost after the last statement. */
static void end_client_statement(void)
{
	bool can_wait = !queue.may_fail;
	ListCell *cell;

	foreach (cell, queue.runs)
	{
		const Run *run = lfirst(cell);

		can_wait &= run->has_primary_key && remote_can_fail_over(run->group);
	}
	if (!can_wait)
		write_queue_send_all();
}

/* Also for ExecutorFinish(), which runs the AFTER triggers and the rest of WITH queries. */
void write_queue_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	depth++;
	PG_TRY();
	{
		executor_next(query, call);
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
	if (depth == 0 && IsTransactionBlock())
		end_client_statement();
	else if (queue.may_fail &&
			 (query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE))
		write_queue_send_all();
}

/* A command can change the tables, types and roles that the queued changes name. */
void write_queue_utility(UtilityCall *call)
{
	const Node *command = call->pstmt->utilityStmt;
	bool controls_transaction = IsA(command, TransactionStmt);

	if (controls_transaction ? ((const TransactionStmt *) command)->kind == TRANS_STMT_SAVEPOINT
							 : !IsA(command, ExecuteStmt))
		write_queue_send_all();
	depth++;
	PG_TRY();
	{
		utility_next(call);
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
	if (!controls_transaction && (depth == 0 || queue.may_fail))
		end_client_statement();
}

void write_queue_forget(void)
{
	memset(&queue, 0, sizeof(queue));
	cluster_lock.relid = InvalidOid;
	provisional_count = 0;
}

void write_queue_end_level(int level, bool aborted)
{
	if (aborted)
		cluster_lock.relid = InvalidOid;
	if (queue.level < level)
		return;
	queue.level = level - 1;
	while (aborted && queue.runs != NIL)
		drop_run(llast(queue.runs));
}
