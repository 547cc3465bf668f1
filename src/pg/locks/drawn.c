/*
 * drawn.c: takes the value locks of an INSERT in the round trip of its nextval() (drawn.h).
 *
 * The backend cannot ask for the lock on a value that it has not drawn yet. So it sends an anchor
 * (core/locks/attach.h) along with its request to the sequence's holder, which computes the keys.
 * If the holder cannot attach them, rows.c asks for the locks as usual.
 *
 * These fields follow those in sequence/relay.c:
 *
 *   request  u32 group, u64 owner, u32 number, u8 has seed, u64 seed, u8 count, u64 keys[count]
 *   reply    u64 index, or nothing if the locks were not attached
 *
 * Invariants:
 * 1. The statement would take the same locks next, unless it fails. No trigger, volatile function
 *    or other value lock comes first, so taking them early changes no order of waits.
 * 2. A row is inserted only after its locks are held and their index is applied, as in acquire.c.
 *    A duplicate therefore waits and fails with 23505, even after setval() or an explicit value.
 */
#include "drawn.h"

#include "acquire.h"
#include "events.h"
#include "rows.h"

#include "capture/row.h"
#include "capture/writeset_internal.h"
#include "state/member/cluster_version.h"
#include "state/replica/row_storage.h"
#include "util/planted_bugs.h"

#include "common/pg_prng.h"
#include "optimizer/optimizer.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

#define KEYS_MAX (DRAWN_VALUES_MAX + DRAWN_KNOWN_MAX)

Locks *drawn_locks_service = NULL;

/* Integers of all widths have the same hash, and a built-in function needs no catalog. */
static uint32 compute_keys(const DrawnLocks *locks, const Lease *values, uint64 *keys)
{
	static KeyIndex integers;
	uint32 count = locks->known_count;

	if (integers.n_columns == 0)
	{
		integers.columns[0].kind = HASH_EXTENDED;
		fmgr_info_cxt(F_HASHINT8EXTENDED, &integers.columns[0].hash, TopMemoryContext);
		integers.n_columns = 1;
	}
	integers.seed = locks->seed;
	memcpy(keys, locks->known, count * sizeof(uint64));
	for (uint64 i = 0; locks->has_seed && i < Min(values->left, DRAWN_VALUES_MAX); i++)
	{
		Datum value = UInt64GetDatum((uint64) values->next + i * (uint64) values->increment);

		keys[count++] = keys_value(&integers, &value);
	}
	return count;
}

/* ---- the locks that a plan will take ---- */

static bool draws_from(const Expr *expression, Oid sequence)
{
	const FuncExpr *call = (const FuncExpr *) expression;
	const Const *argument;

	if (IsA(call, FuncExpr) && (call->funcid == F_INT4_INT8 || call->funcid == F_INT2_INT8))
		call = linitial(call->args);
	if (!IsA(call, FuncExpr) || list_length(call->args) != 1)
		return false;
	argument = linitial(call->args);
	return IsA(argument, Const) && DatumGetObjectId(argument->constvalue) == sequence &&
		   (call->funcid == F_NEXTVAL || call->funcformat == COERCE_SQL_SYNTAX ||
			get_func_namespace(call->funcid) == nodedb_schema_oid());
}

static bool may_wait(Expr *expression)
{
	Oid function = IsA(expression, FuncExpr) ? ((FuncExpr *) expression)->funcid : InvalidOid;

	return function != F_GEN_RANDOM_UUID && function != F_CLOCK_TIMESTAMP &&
		   contain_volatile_functions((Node *) expression);
}

/* Returns the column that gets the sequence's values, or 0 if invariant 1 would not hold. */
static AttrNumber find_drawn_column(const Plan *source, Oid sequence)
{
	AttrNumber column = 0;
	ListCell *cell;

	if (source->qual != NIL || outerPlan(source) != NULL)
		return 0;
	if (IsA(source, ValuesScan)
			? contain_volatile_functions((Node *) ((const ValuesScan *) source)->values_lists)
			: !IsA(source, Result))
		return 0;
	foreach (cell, source->targetlist)
	{
		TargetEntry *target = lfirst(cell);

		if (column == 0 && draws_from(target->expr, sequence))
			column = target->resno;
		else if (may_wait(target->expr))
			return 0;
	}
	return column;
}

static bool is_integer_index_of(const KeyIndex *index, AttrNumber column)
{
	const KeyColumn *first = &index->columns[0];

	return index->n_columns == 1 && first->attnum == column && first->kind == HASH_EXTENDED &&
		   (first->hash.fn_oid == F_HASHINT8EXTENDED || first->hash.fn_oid == F_HASHINT4EXTENDED ||
			first->hash.fn_oid == F_HASHINT2EXTENDED);
}

/* Returns false if the row's value in this index is not known yet. */
static bool add_index(const QueryDesc *query, KeyIndex *index, AttrNumber drawn, DrawnLocks *locks)
{
	const List *targets = outerPlan(query->plannedstmt->planTree)->targetlist;
	Datum values[INDEX_MAX_KEYS];

	if (index->evaluated || locks->known_count == DRAWN_KNOWN_MAX)
		return false;
	if (!locks->has_seed && is_integer_index_of(index, drawn))
	{
		locks->has_seed = true;
		locks->seed = index->seed;
		return true;
	}
	/* A generated column is a null here. */
	for (int i = 0; i < index->n_columns; i++)
	{
		const TargetEntry *target = list_nth(targets, index->columns[i].attnum - 1);

		if (!row_constant_value((Node *) target->expr, query->params, &values[i]))
			return false;
	}
	locks->known[locks->known_count++] = keys_value(index, values);
	return true;
}

/* Visits the indexes in the order of rows.c. Returns false if no lock can be taken early. */
static bool predict_locks(const QueryDesc *query, const RelationInfo *info, AttrNumber drawn,
						  uint64 row_count, DrawnLocks *locks)
{
	bool complete = info->identity == NULL || add_index(query, info->identity, drawn, locks);

	for (int i = 0; complete && i < info->n_uniques; i++)
		complete = add_index(query, info->uniques[i], drawn, locks);
	if (row_count > 1 && (!complete || info->exclusive))
		return false;
	return locks->has_seed || locks->known_count > 0;
}

/* The table into which the query inserts its rows unchanged, or NULL. */
static Relation find_plain_target(const QueryDesc *query)
{
	const ModifyTable *plan = (const ModifyTable *) query->plannedstmt->planTree;
	Relation rel;

	if (query->operation != CMD_INSERT || !IsA(query->planstate, ModifyTableState) ||
		plan->onConflictAction != ONCONFLICT_NONE || query->plannedstmt->subplans != NIL ||
		contain_volatile_functions((Node *) plan->returningLists))
		return NULL;
	rel = ((ModifyTableState *) query->planstate)->resultRelInfo->ri_RelationDesc;
	if (rel->rd_rel->relkind != RELKIND_RELATION || !RelationIsPermanent(rel) ||
		rel->rd_createSubid != InvalidSubTransactionId ||
		!nodedb_relid_is_distributed(RelationGetRelid(rel)) || row_storage_is_remote(rel))
		return NULL;
	if (rel->trigdesc != NULL &&
		(rel->trigdesc->trig_insert_before_row || rel->trigdesc->trig_insert_before_statement))
		return NULL;
	return rel;
}

/* ---- the backend ---- */

/* An outdated answer only costs a round trip. */
static NdNodeId guess_leader(NdGroupId group)
{
	return ((volatile NodeGroupStatus *) &nodedb_groups[group].status)->raft.leader;
}

void drawn_locks_begin(const QueryDesc *query, Oid sequence, uint64 count, DrawnLocks *locks)
{
	LockWanted anchor = {.spec.mode = LOCKS_VALUE};
	RelationEntry *entry;
	AttrNumber column;

	if (count > DRAWN_VALUES_MAX || guess_leader(HOLDER_GROUP) == nodedb_shared->self ||
		lock_owner_policy() != LOCK_POLICY_WAIT || !cluster_runs_0_7() ||
		(anchor.rel = find_plain_target(query)) == NULL)
		return;
	column = find_drawn_column(outerPlan(query->plannedstmt->planTree), sequence);
	entry = relation_entry_full(anchor.rel);
	anchor.group = entry->group;
	anchor.spec.table = locks->table = entry->hash;
	if (column == 0 || guess_leader(anchor.group) != guess_leader(HOLDER_GROUP) ||
		lock_events_has_grant(locks->table, LOCKS_VALUE) ||
		!predict_locks(query, entry->info, column, count, locks))
		return;
	row_locks_settle();
	anchor.spec.key = pg_prng_uint64(&pg_global_prng_state) | 1;
	locks->anchor = (LockAnchor){
		.group = anchor.group, .owner = lock_owner_id(), .number = lock_acquire_begin(&anchor)};
}

void drawn_locks_put_request(NdBuf *buf, const DrawnLocks *locks)
{
	if (locks->anchor.number == 0)
		return;
	nd_buf_u32(buf, locks->anchor.group);
	nd_buf_u64(buf, locks->anchor.owner);
	nd_buf_u32(buf, locks->anchor.number);
	nd_buf_u8(buf, locks->has_seed);
	nd_buf_u64(buf, locks->seed);
	nd_buf_u8(buf, locks->known_count);
	for (int i = 0; i < locks->known_count; i++)
		nd_buf_u64(buf, locks->known[i]);
}

void drawn_locks_read_reply(NdReader *reply, DrawnLocks *locks)
{
	locks->index = nd_read_u64(reply);
	locks->attached = !reply->failed || read_bug == READ_BUG_UNATTACHED_LOCKS;
}

void drawn_locks_release(const DrawnLocks *locks)
{
	if (locks->anchor.number != 0)
		lock_owner_release(locks->anchor.number, UINT32_MAX);
}

void drawn_locks_finish(const DrawnLocks *locks, const Lease *values)
{
	uint64 keys[KEYS_MAX];
	uint32 count;

	if (locks->anchor.number == 0)
		return;
	count = locks->attached ? compute_keys(locks, values, keys) : 0;
	for (uint32 i = 0; i < count; i++)
	{
		LockSpec spec = {.table = locks->table, .key = keys[i], .mode = LOCKS_VALUE};

		if (!lock_owner_has(&spec))
			lock_owner_take_attached(locks->anchor.group, &spec);
	}
	if (!locks->attached || !lock_acquire_await_index(locks->anchor.group, locks->index))
		drawn_locks_release(locks);
}

/* ---- the holder ---- */

static bool read_request(NdReader *body, DrawnLocks *locks)
{
	locks->anchor.group = nd_read_u32(body);
	locks->anchor.owner = nd_read_u64(body);
	locks->anchor.number = nd_read_u32(body);
	locks->has_seed = nd_read_u8(body) != 0;
	locks->seed = nd_read_u64(body);
	locks->known_count = nd_read_u8(body);
	if (locks->known_count > DRAWN_KNOWN_MAX)
		return false;
	for (int i = 0; i < locks->known_count; i++)
		locks->known[i] = nd_read_u64(body);
	return !body->failed;
}

bool drawn_locks_receive(CallRequest *call, DrawnLocks *locks)
{
	*locks = (DrawnLocks){.anchor.node = call->from};
	if (drawn_locks_service != NULL && read_request(&call->body, locks))
		return !locks_anchor_waits(drawn_locks_service, &locks->anchor);
	locks->anchor.number = 0;
	return true;
}

void drawn_locks_serve(const DrawnLocks *locks, const Lease *values, NdBuf *reply)
{
	uint64 keys[KEYS_MAX];
	uint64 index;

	if (locks->anchor.number != 0 && values->left > 0 &&
		locks_attach(drawn_locks_service, &locks->anchor, keys, compute_keys(locks, values, keys),
					 &index))
		nd_buf_u64(reply, index);
}
