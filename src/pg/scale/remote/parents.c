/*
 * parents.c: finds and locks the remote parents of new rows (parents.h).
 */
#include "parents.h"

#include "probe.h"
#include "row_cache.h"
#include "trigger_rows.h"
#include "view.h"

#include "shmem.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"
#include "util/hash_partitions.h"
#include "util/hash_table.h"
#include "util/planted_bugs.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "parser/parse_coerce.h"
#include "parser/parse_relation.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define HINTS_PER_KB 2 /* of work_mem */

/* What one child refers to. */
typedef struct Parent
{
	Relation shard;
	KeyIndex *index;
	Datum key[INDEX_MAX_KEYS]; /* in the order of the index */
} Parent;

typedef struct Hint
{
	ProbeValueName name;
	uint64 search; /* the last one that has asked for the key */
	ProbeAnswer answer;
} Hint;

/* The probes for some children, and for their triggers that fire at the same time. */
typedef struct Search
{
	int timing;
	List *probes;
	MemoryContext row_memory;
} Search;

static HTAB *hints;				  /* or NULL */
static MemoryContext hint_memory; /* holds them, below TopTransactionContext */
static uint64 search_count;

/* ---- hints ---- */

static void note_hints_freed(void *arg)
{
	hints = NULL;
}

static void drop_hints(void)
{
	if (hints != NULL)
		MemoryContextDelete(hint_memory);
}

void parents_forget(void)
{
	if (remote_bug != REMOTE_BUG_STALE_PROBE)
		drop_hints();
}

static Hint *find_hint(Parent *parent)
{
	static TimestampTz message; /* of the hints */
	ProbeValueName name = {keys_value(parent->index, parent->key), parent->index->indexoid};
	Hint *hint;
	bool found;

	if (message != GetCurrentStatementStartTimestamp() && !IsolationUsesXactSnapshot())
		parents_forget();
	message = GetCurrentStatementStartTimestamp();
	if (hints == NULL)
	{
		static MemoryContextCallback on_delete = {.func = note_hints_freed};

		hint_memory =
			AllocSetContextCreate(TopTransactionContext, "nodedb parents", ALLOCSET_SMALL_SIZES);
		hints = hash_table_create("nodedb parents", 16, sizeof(name), sizeof(Hint), hint_memory);
		MemoryContextRegisterResetCallback(hint_memory, &on_delete);
	}
	hint = hash_search(hints, &name, HASH_ENTER, &found);
	if (!found)
		*hint = (Hint){.name = name};
	return hint;
}

static HeapTuple hinted_row(const Parent *parent, Hint *hint)
{
	TupleDesc desc = RelationGetDescr(parent->shard);
	HeapTuple row = probe_found_row(parent->shard, &hint->answer);

	for (int i = 0; row != NULL && i < parent->index->n_columns; i++)
	{
		Form_pg_attribute column = TupleDescAttr(desc, parent->index->columns[i].attnum - 1);
		bool isnull;
		Datum value = heap_getattr(row, column->attnum, desc, &isnull);

		if (isnull || !datum_image_eq(value, parent->key[i], column->attbyval, column->attlen))
			return NULL;
	}
	return row;
}

/* ---- from a child to its parent's key ---- */

static bool is_integer(Oid type)
{
	return type == INT2OID || type == INT4OID || type == INT8OID;
}

/* Give a child's value the type of the parent's column, if that needs no cast function. */
static bool convert_value(Datum *value, Oid from, Oid to, bool has_same_operator)
{
	int64 number;

	if (from == to)
		return has_same_operator;
	from = getBaseType(from);
	to = getBaseType(to);
	if (!is_integer(from) || !is_integer(to))
		return has_same_operator && IsBinaryCoercible(from, to);
	if (from == INT8OID)
		number = DatumGetInt64(*value);
	else
		number = from == INT4OID ? DatumGetInt32(*value) : DatumGetInt16(*value);
	*value = to == INT8OID ? Int64GetDatum(number) : Int32GetDatum((int32) number);
	return to == INT8OID || number == (to == INT4OID ? (int32) number : (int16) number);
}

/*
 * Fill the referenced columns of a row of the parent table. Returns their number, or 0 if a value is
 * null or cannot be converted.
 */
static int read_key(HeapTuple constraint, Relation child, HeapTuple row, TupleTableSlot *key)
{
	TupleDesc desc = RelationGetDescr(child);
	AttrNumber child_columns[INDEX_MAX_KEYS];
	AttrNumber parent_columns[INDEX_MAX_KEYS];
	Oid mixed_operators[INDEX_MAX_KEYS];
	Oid parent_operators[INDEX_MAX_KEYS];
	int count;

	DeconstructFkConstraintRow(constraint, &count, child_columns, parent_columns, mixed_operators,
							   parent_operators, NULL, NULL, NULL);
	ExecStoreAllNullTuple(key);
	for (int i = 0; i < count; i++)
	{
		int at = parent_columns[i] - 1;

		key->tts_values[at] = heap_getattr(row, child_columns[i], desc, &key->tts_isnull[at]);
		if (key->tts_isnull[at] ||
			!convert_value(&key->tts_values[at],
						   TupleDescAttr(desc, child_columns[i] - 1)->atttypid,
						   TupleDescAttr(key->tts_tupleDescriptor, at)->atttypid,
						   mixed_operators[i] == parent_operators[i]))
			return 0;
	}
	return count;
}

/* Whether the index has exactly the referenced columns. If so, this fills parent->key. */
static bool matches_index(Parent *parent, Relation table, const TupleTableSlot *key, int count)
{
	const KeyIndex *index = parent->index;
	Bitmapset *columns = NULL;

	if (index->evaluated || index->deferrable || index->n_columns != count)
		return false;
	for (int i = 0; i < count; i++)
	{
		int at = probe_table_column(table, parent->shard, index->columns[i].attnum) - 1;

		if (key->tts_isnull[at])
			return false;
		parent->key[i] = key->tts_values[at];
		columns = bms_add_member(columns, at);
	}
	return bms_num_members(columns) == count;
}

/* A table that is locked is left to PostgreSQL's check, which waits at the right moment. */
static Relation try_open(Oid relid)
{
	return ConditionalLockRelationOid(relid, RowShareLock) ? try_table_open(relid, NoLock) : NULL;
}

/* A global key does not determine the shard, but a parent usually has the tenant of its child. */
static Oid likely_shard(Relation table, TupleTableSlot *key, Relation child, HeapTuple row)
{
	int at = hash_partition_column(RelationGetRelid(table)) - 1;
	Form_pg_attribute tenant;
	Oid shard = InvalidOid;
	int own;

	if (at < 0 || !key->tts_isnull[at])
		return probe_shard_of(table, key->tts_values, key->tts_isnull);
	tenant = TupleDescAttr(RelationGetDescr(table), at);
	own = attnameAttNum(child, NameStr(tenant->attname), false);
	if (own == InvalidAttrNumber)
		return InvalidOid;
	key->tts_values[at] = heap_getattr(row, own, RelationGetDescr(child), &key->tts_isnull[at]);
	if (!key->tts_isnull[at] &&
		convert_value(&key->tts_values[at], attnumTypeId(child, own), tenant->atttypid, true))
		shard = probe_shard_of(table, key->tts_values, key->tts_isnull);
	key->tts_isnull[at] = true;
	return shard;
}

static bool open_shard(Parent *parent, Relation table, Oid shard, const TupleTableSlot *key,
					   int count)
{
	ListCell *cell;

	parent->shard = probe_table_is_remote(shard) ? try_open(shard) : NULL;
	if (parent->shard == NULL)
		return false;
	foreach (cell, probe_unique_indexes(parent->shard))
	{
		parent->index = lfirst(cell);
		if (row_storage_is_remote(parent->shard) && matches_index(parent, table, key, count))
			return true;
	}
	table_close(parent->shard, NoLock);
	return false;
}

/* PostgreSQL's query runs as the owner, who can have lost these privileges. */
static bool owner_may_lock(Relation table)
{
	Oid owner = table->rd_rel->relowner;
	AclMode needed = ACL_SELECT | ACL_SELECT_FOR_UPDATE;

	return pg_class_aclmask(RelationGetRelid(table), owner, needed, ACLMASK_ALL) == needed &&
		   object_aclcheck(NamespaceRelationId, RelationGetNamespace(table), owner, ACL_USAGE) ==
			   ACLCHECK_OK;
}

/*
 * A probe finds the newest committed row. So does PostgreSQL's query, except that REPEATABLE READ
 * searches a table without partitions under the transaction's snapshot.
 */
static bool may_probe_table(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE ||
		   (!IsolationUsesXactSnapshot() && probe_table_is_remote(relid));
}

/* Returns whether a probe can find the row's parent. The caller then closes parent->shard. */
static bool locate_parent(const Trigger *trigger, Relation child, HeapTuple row, Parent *parent)
{
	HeapTuple constraint = SearchSysCache1(CONSTROID, ObjectIdGetDatum(trigger->tgconstraint));
	Form_pg_constraint form;
	Relation table = NULL;
	bool is_located = false;

	if (!HeapTupleIsValid(constraint))
		return false;
	form = (Form_pg_constraint) GETSTRUCT(constraint);
	if (form->contype == CONSTRAINT_FOREIGN && form->conrelid == RelationGetRelid(child) &&
		may_probe_table(form->confrelid))
		table = try_open(form->confrelid);
	if (table != NULL)
	{
		TupleTableSlot *key = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsVirtual);
		int count = read_key(constraint, child, row, key);

		is_located = count > 0 && owner_may_lock(table) &&
					 open_shard(parent, table, likely_shard(table, key, child, row), key, count);
		ExecDropSingleTupleTableSlot(key);
		table_close(table, NoLock);
	}
	ReleaseSysCache(constraint);
	return is_located;
}

/* ---- probing ---- */

/* In SERIALIZABLE, the query's reads must be recorded. */
static bool uses_probes(void)
{
	return nodedb_shared != NULL && replicas_are_partial() && !IsolationIsSerializable() &&
		   probe_is_possible();
}

static int timing_of(const Trigger *trigger)
{
	return trigger->tgdeferrable + trigger->tginitdeferred;
}

static Search begin_search(int timing)
{
	MemoryContext row_memory =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb parent key", ALLOCSET_DEFAULT_SIZES);

	if (hints != NULL && hash_get_num_entries(hints) / HINTS_PER_KB > work_mem)
		drop_hints();
	search_count++;
	return (Search){.timing = timing, .row_memory = row_memory};
}

static void add_parents(Relation child, HeapTuple row, void *arg)
{
	Search *search = arg;

	for (int i = 0; child->trigdesc != NULL && i < child->trigdesc->numtriggers; i++)
	{
		const Trigger *trigger = &child->trigdesc->triggers[i];
		MemoryContext caller;
		Parent parent;
		Hint *hint;

		if (trigger->tgfoid != F_RI_FKEY_CHECK_INS || trigger->tgenabled == TRIGGER_DISABLED ||
			timing_of(trigger) != search->timing)
			continue;
		MemoryContextReset(search->row_memory);
		caller = MemoryContextSwitchTo(search->row_memory);
		hint = locate_parent(trigger, child, row, &parent) ? find_hint(&parent) : NULL;
		MemoryContextSwitchTo(caller);
		if (hint == NULL)
			continue;
		if (hint->search != search_count && hinted_row(&parent, hint) == NULL)
			probe_add_key(&search->probes, parent.shard, parent.index, parent.key, &hint->answer);
		else if (hint->search != search_count)
			(void) row_cache_renew(parent.shard, &hint->answer.tid);
		hint->search = search_count;
		table_close(parent.shard, NoLock);
	}
}

List *parents_probes_for(Relation rel, HeapTuple row)
{
	Search search;

	if (!trigger_rows_are_needed(rel) || !uses_probes() ||
		SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA)
		return NIL;
	search = begin_search(0);
	add_parents(rel, row, &search);
	return search.probes;
}

static void probe_parents(const TriggerData *event)
{
	Search search = begin_search(timing_of(event->tg_trigger));

	add_parents(event->tg_relation, event->tg_trigtuple, &search);
	trigger_rows_visit_next(event->tg_relation, &event->tg_trigslot->tts_tid, search.timing,
							add_parents, &search);
	probe_send(search.probes, &remote_view_current_rows);
}

/* ---- checking ---- */

static bool lock_version(Relation shard, HeapTuple row)
{
	TupleTableSlot *slot = table_slot_create(shard, NULL);
	ItemPointerData tid = row->t_self;
	TM_FailureData failure;
	TM_Result result;

	fetch_remember(row); /* for a failover */
	result = table_tuple_lock(shard, &tid, SnapshotSelf, slot, GetCurrentCommandId(true),
							  LockTupleKeyShare, LockWaitBlock,
							  TUPLE_LOCK_FLAG_LOCK_UPDATE_IN_PROGRESS, &failure);
	ExecDropSingleTupleTableSlot(slot);
	if ((result == TM_Updated || result == TM_Deleted) && IsolationUsesXactSnapshot())
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access due to concurrent update")));
	return result == TM_Ok;
}

static bool lock_parent(const TriggerData *event, Parent *parent)
{
	HeapTuple row;

	CommandCounterIncrement(); /* the statement may have inserted the parent too */
	row = hinted_row(parent, find_hint(parent));
	if (row == NULL)
	{
		probe_parents(event);
		row = hinted_row(parent, find_hint(parent));
	}
	/* Other transactions cannot remove a row that this one has inserted or updated. */
	if (row != NULL && row_cache_is_own_and_live(parent->shard, &row->t_self))
		return true;
	if (row != NULL &&
		(remote_bug == REMOTE_BUG_PARENT_UNLOCKED || lock_version(parent->shard, row)))
		return true;
	find_hint(parent)->answer.mark = PROBE_END;
	return false;
}

static bool passes_check(const TriggerData *event)
{
	Parent parent;
	bool passes;

	if (!TRIGGER_FIRED_AFTER(event->tg_event) || !TRIGGER_FIRED_FOR_ROW(event->tg_event) ||
		!TRIGGER_FIRED_BY_INSERT(event->tg_event) ||
		!locate_parent(event->tg_trigger, event->tg_relation, event->tg_trigtuple, &parent))
		return false;
	/* A child that has been updated or deleted since needs no parent. */
	passes =
		!table_tuple_satisfies_snapshot(event->tg_relation, event->tg_trigslot, SnapshotSelf) ||
		lock_parent(event, &parent);
	table_close(parent.shard, NoLock);
	return passes;
}

/* PostgreSQL resets the current memory context after each trigger. */
Datum parents_check_insert(PG_FUNCTION_ARGS)
{
	if (CALLED_AS_TRIGGER(fcinfo) && uses_probes() && passes_check((TriggerData *) fcinfo->context))
		return PointerGetDatum(NULL);
	return RI_FKey_check_ins(fcinfo);
}
