/*
 * ordered.c: a session's use of ordered sequences, whose values come from the holder (holder.c).
 *
 * A statement asks for one value at a time at first. If it needs many, it asks for batches that
 * double in size, and gives the unused values back before it ends.
 *
 * Invariants:
 * 1. No batch outlives the top-level statement or the transaction that asked for it.
 * 2. A session empties a batch before it offers the rest to the holder, so a value is either used
 *    here or given back, never both.
 * 3. Values are used only if both nodes meant the same sequence by its name. The holder has applied
 *    the changes that this session knows of, and the session checks the name again once it has
 *    applied those that the holder's lease depends on.
 */
#include "sequence_internal.h"

#include "hooks.h"
#include "state/commit/read_index.h"
#include "shmem.h"
#include "transaction_end.h"
#include "wait.h"

#include "storage/lmgr.h"
#include "utils/inval.h"

/* So many values of a statement are requested one by one, which never leaves a gap. */
#define SINGLE_VALUES 8
/* An older batch is given back, so that a slow statement does not fall far behind the others. */
#define BATCH_AGE_MS 1000

static int depth = 0;			   /* of nested statements */
static uint64 listed_rows = 0;	   /* length of the VALUES list of a top-level INSERT, or 0 */
static SequenceInfo *drawn = NULL; /* list of the sequences that the statement has drawn from */
static const QueryDesc *running = NULL; /* the innermost plan that is being run */

bool ordered_is_available(void)
{
	return pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_SEQUENCES]) >= HOLDER_FORMAT;
}

bool ordered_applies(const SequenceInfo *info)
{
	return (info->cycle || (nodedb_scope == SCOPE_SERVER && info->cache == 1)) &&
		   ordered_is_available();
}

/* ---- requests ---- */

pg_noreturn static void raise_timeout(const HolderRequest *request)
{
	check_applying();
	ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
					errmsg("could not access sequence \"%s\" within %d ms", request->sequence.name,
						   nodedb_commit_timeout),
					errdetail("The leader of data group %d, which hands out the sequence's values, "
							  "has not answered.",
							  HOLDER_GROUP),
					errhint("Check nodedb.status(), and retry the transaction.")));
}

static void wait_until_applied(uint64 index)
{
	ReadIndexRequest unawaited;
	Bitmapset *group;

	if (nodedb_watermark(HOLDER_GROUP) >= index)
		return;
	/* A read round makes the leader and the applier hurry. */
	group = bms_make_singleton(HOLDER_GROUP);
	read_index_ask(&unawaited, HOLDER_GROUP + 1, false, group);
	bms_free(group);
	wait_watermark(HOLDER_GROUP, index, nodedb_commit_timeout);
}

/* Ask the holder, once it has applied everything that this node has. */
static void call_current_holder(HolderOperation operation, const SequenceName *sequence,
								HolderReply *reply)
{
	HolderRequest request = {
		.sequence = *sequence, .operation = operation, .index = nodedb_watermark(HOLDER_GROUP)};

	if (!relay_call(&request, reply))
		raise_timeout(&request);
}

/* ---- batches ---- */

/* Empty the batch, and return a request that gives its values back. */
static HolderRequest surrender_batch(Batch *batch)
{
	HolderRequest request = {.sequence = batch->sequence,
							 .operation = HOLDER_LOOK,
							 .unused = batch->values.left,
							 .receipt = batch->receipt};

	batch->values.left = 0;
	return request;
}

static bool batch_is_current(const SequenceInfo *info)
{
	return info->batch.lookups == info->lookups &&
		   (info->batch.is_locked ||
			!TimestampDifferenceExceeds(info->batch.received_at, GetCurrentTimestamp(),
										BATCH_AGE_MS));
}

static bool lists_more_rows(const Batch *batch)
{
	return depth == 1 && batch->used < listed_rows;
}

static uint64 next_batch_size(const Batch *batch)
{
	if (lists_more_rows(batch))
		return listed_rows - batch->used;
	if (depth == 0 || batch->used < SINGLE_VALUES)
		return 1;
	return Min(batch->used, table_block_max());
}

/* Returns false if the sequence has changed, so that the caller has to look at it again. */
static bool fetch_batch(SequenceInfo *info)
{
	Batch *batch = &info->batch;
	HolderRequest request;
	HolderReply reply;
	DrawnLocks locks = {0};
	DrawOutcome outcome;

	if (batch->values.left > 0)
	{
		/* The batch is too old, or the sequence has changed. Continue with a smaller one. */
		batch->used = (batch->size - batch->values.left) / 2;
		request = surrender_batch(batch);
		(void) relay_call(&request, &reply);
	}
	batch->sequence = holder_name(info->schema, info->name);
	request = (HolderRequest){.sequence = batch->sequence,
							  .operation = HOLDER_DRAW,
							  .index = info->index,
							  .wanted = next_batch_size(batch)};
	if (running != NULL && (request.wanted == 1 || lists_more_rows(batch)))
		drawn_locks_begin(running, info->oid, request.wanted, &locks);
	outcome = relay_draw(&request, info->oid, &locks, &reply);
	if (outcome == DRAW_TIMED_OUT)
		raise_timeout(&request);
	if (outcome == DRAW_MET_CHANGE)
	{
		drawn_locks_release(&locks);
		return false;
	}
	drawn_locks_finish(&locks, &reply.values);

	wait_until_applied(reply.index);
	LockRelationOid(info->oid, RowExclusiveLock);
	UnlockRelationOid(info->oid, RowExclusiveLock);
	AcceptInvalidationMessages();
	if (info_get(info->oid) == NULL || !info->replicated ||
		strcmp(info->schema, request.sequence.schema) != 0 ||
		strcmp(info->name, request.sequence.name) != 0)
	{
		drawn_locks_release(&locks);
		return false;
	}
	if (reply.sqlstate != 0)
		ereport(ERROR, (errcode(reply.sqlstate), errmsg_internal("%s", reply.message),
						reply.hint[0] != '\0' ? errhint("%s", reply.hint) : 0));
	batch->values = reply.values;
	batch->is_locked = locks.attached;
	batch->size = reply.values.left;
	batch->receipt = reply.receipt;
	batch->lookups = info->lookups;
	batch->received_at = GetCurrentTimestamp();
	return true;
}

bool ordered_draw(SequenceInfo *info, int64 *value)
{
	Batch *batch = &info->batch;

	if (!batch->listed)
	{
		batch->listed = true;
		batch->next = drawn;
		drawn = info;
	}
	if ((batch->values.left == 0 || !batch_is_current(info)) && !fetch_batch(info))
		return false;
	batch->used++;
	return lease_draw(&batch->values, value);
}

/*
 * Waiting for the holder ensures that the client's next statement gets these values, even on
 * another node. A failure only leaves a gap.
 */
static void give_back_batches(bool waits)
{
	while (drawn != NULL)
	{
		Batch *batch = &drawn->batch;
		HolderRequest request = surrender_batch(batch);
		HolderReply reply;

		drawn = batch->next;
		batch->listed = false;
		batch->used = 0;
		if (request.unused > 0 && waits)
			(void) relay_call(&request, &reply);
		else if (request.unused > 0)
			relay_send(&request);
	}
}

/* ---- changes and positions ---- */

void ordered_after_set(SequenceInfo *info)
{
	SequenceName sequence = holder_name(info->schema, info->name);
	HolderReply reply;

	call_current_holder(HOLDER_LOOK, &sequence, &reply);
}

void ordered_reclaim(Oid oid, const char *schema, const char *name)
{
	SequenceName sequence = holder_name(schema, name);
	const Lease *own = staged_lease(oid);
	HolderReply reply;

	if (own != NULL && own->left > 0)
		row_shorten(schema, name, own, (SequencePosition){own->next - own->increment, true});
	else if (own == NULL && !names_reused(oid, &sequence) && row_lock(schema, name))
	{
		call_current_holder(HOLDER_RECLAIM, &sequence, &reply);
		row_shorten(schema, name, &reply.values, reply.position);
	}
	staged_add(oid, &sequence, NULL);
}

bool ordered_position(const SequenceInfo *info, SequencePosition *position)
{
	SequenceName sequence = holder_name(info->schema, info->name);
	const Lease *own = staged_lease(info->oid);
	HolderReply reply;

	if (own != NULL && own->left > 0)
	{
		*position = (SequencePosition){own->next - own->increment, true};
		return true;
	}
	if (own == NULL && !names_reused(info->oid, &sequence))
	{
		if (info->batch.values.left > 0)
			give_back_batches(true);
		call_current_holder(HOLDER_LOOK, &sequence, &reply);
		*position = reply.position;
		if (reply.has_position)
			return true;
		wait_until_applied(reply.index);
	}
	return row_position(sequence.schema, sequence.name, position, NULL);
}

/* ---- the end of a statement ---- */

void ordered_enter_statement(void)
{
	depth++;
}

void ordered_leave_statement(void)
{
	if (--depth == 0)
		listed_rows = 0;
}

void ordered_statement_done(void)
{
	if (depth == 0)
		give_back_batches(true);
}

static uint64 count_listed_rows(const PlannedStmt *statement)
{
	const Plan *source;

	if (statement->commandType != CMD_INSERT || !IsA(statement->planTree, ModifyTable))
		return 0;
	source = outerPlan(statement->planTree);
	if (source == NULL || !IsA(source, ValuesScan))
		return 0;
	return list_length(((const ValuesScan *) source)->values_lists);
}

void ordered_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	const QueryDesc *outer = running;

	if (depth == 0)
		listed_rows = count_listed_rows(query->plannedstmt);
	ordered_enter_statement();
	running = query;
	PG_TRY();
	{
		executor_next(query, call);
	}
	PG_FINALLY();
	{
		running = outer;
		ordered_leave_statement();
	}
	PG_END_TRY();
	ordered_statement_done();
}

/* AFTER triggers run here. */
void ordered_executor_finish(QueryDesc *query, const ExecutorCall *call)
{
	ordered_enter_statement();
	PG_TRY();
	{
		executor_next(query, call);
	}
	PG_FINALLY();
	{
		ordered_leave_statement();
	}
	PG_END_TRY();
	ordered_statement_done();
}

void ordered_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		give_back_batches(true);
	else if (event == XACT_EVENT_ABORT)
		give_back_batches(false);
}

void ordered_at_subxact(SubXactEvent event)
{
	if (event == SUBXACT_EVENT_ABORT_SUB && depth == 0)
		give_back_batches(false);
}
