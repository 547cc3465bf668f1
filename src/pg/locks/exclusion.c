/*
 * exclusion.c: turns a row's entry in an exclusion constraint into a LOCKS_RANGE lock.
 *
 * The columns that are compared with a hashable equality make the key. One column of integers,
 * dates or timestamps that is compared with && makes the interval. If the constraint has other
 * columns, the lock is coarse: it makes some rows wait that would not conflict.
 *
 * A unique index on a type without a hash function is locked by the bytes of its values.
 *
 * Invariant: two entries that violate the constraint get conflicting locks, unless they are equal
 * values of such a type with different bytes. Then one transaction fails with 40001.
 */
#include "exclusion.h"

#include "capture/index_values.h"
#include "capture/range_keys.h"
#include "core/locks/locks.h"
#include "util/subtransaction.h"

#include "access/genam.h"
#include "catalog/index.h"
#include "catalog/pg_operator_d.h"
#include "catalog/pg_type_d.h"
#include "executor/executor.h"
#include "nodes/nodeFuncs.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/rangetypes.h"

typedef struct IndexEntry
{
	bool present; /* false: the row cannot conflict in this index */
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
} IndexEntry;

static void form_entry(Relation rel, IndexInfo *info, EState *estate, Datum *values, bool *nulls,
					   IndexEntry *entry)
{
	TupleDesc desc = RelationGetDescr(rel);
	ExprContext *context = GetPerTupleExprContext(estate);
	TupleTableSlot *row;

	entry->present = false;
	if (values == NULL)
		return;
	row = MakeSingleTupleTableSlot(CreateTupleDescCopyConstr(desc), &TTSOpsVirtual);
	memcpy(row->tts_values, values, desc->natts * sizeof(Datum));
	memcpy(row->tts_isnull, nulls, desc->natts * sizeof(bool));
	context->ecxt_scantuple = ExecStoreVirtualTuple(row);
	if (!ExecQual(ExecPrepareQual(info->ii_Predicate, estate), context))
		return;
	FormIndexDatum(info, row, estate, entry->values, entry->nulls);
	entry->present = true;
	for (int i = 0; i < info->ii_NumIndexKeyAttrs; i++)
		entry->present &= !entry->nulls[i] || info->ii_NullsNotDistinct;
}

/* The type of the indexed value, which the index may store in another form. */
static Oid column_type(Relation rel, const IndexInfo *info, int column)
{
	AttrNumber attnum = info->ii_IndexAttrNumbers[column];
	int expression = 0;

	if (attnum != 0)
		return TupleDescAttr(RelationGetDescr(rel), attnum - 1)->atttypid;
	for (int i = 0; i < column; i++)
		expression += info->ii_IndexAttrNumbers[i] == 0;
	return exprType(list_nth(info->ii_Expressions, expression));
}

static bool entries_equal(Relation rel, const IndexInfo *info, const IndexEntry *a,
						  const IndexEntry *b)
{
	for (int i = 0; i < info->ii_NumIndexKeyAttrs; i++)
	{
		int16 len;
		bool by_value;

		get_typlenbyval(column_type(rel, info, i), &len, &by_value);
		if (a->nulls[i] != b->nulls[i] ||
			(!a->nulls[i] && !datum_image_eq(a->values[i], b->values[i], by_value, len)))
			return false;
	}
	return true;
}

/* `step` leads from an exclusive bound to the nearest value inside the range. */
static int64 bound_value(const RangeBound *bound, bool narrow, int step)
{
	int64 outermost = step > 0 ? PG_INT64_MIN : PG_INT64_MAX;
	int64 value = narrow ? DatumGetInt32(bound->val) : DatumGetInt64(bound->val);

	if (bound->infinite)
		return outermost;
	if (bound->inclusive || value == PG_INT64_MIN || value == PG_INT64_MAX)
		return value;
	return value + step;
}

/* Returns false for other types. An empty range gives an interval with low above high. */
static bool set_interval(Oid type, Datum value, LockSpec *spec)
{
	bool narrow = type == INT4RANGEOID || type == DATERANGEOID;
	RangeBound lower;
	RangeBound upper;
	bool empty;

	if (!narrow && type != INT8RANGEOID && type != TSRANGEOID && type != TSTZRANGEOID)
		return false;
	range_deserialize(lookup_type_cache(type, TYPECACHE_RANGE_INFO), DatumGetRangeTypeP(value),
					  &lower, &upper, &empty);
	spec->low = empty ? 1 : bound_value(&lower, narrow, 1);
	spec->high = empty ? 0 : Max(spec->low, bound_value(&upper, narrow, -1));
	return true;
}

/* Returns false unless the operator is an equality whose hash is the same on every node. */
static bool add_to_key(Oid comparison, Oid type, Oid collation, Datum value, LockSpec *spec)
{
	RegProcedure function;
	uint32 hash;

	if (value_holds_oids(type) || !key_hash_follows_collation(type, collation) ||
		!op_hashjoinable(comparison, type) || !get_op_hash_functions(comparison, &function, NULL))
		return false;
	hash = DatumGetUInt32(OidFunctionCall1Coll(function, collation, value));
	spec->key = nd_checksum(&hash, sizeof(hash), spec->key);
	return true;
}

static void add_image_to_key(Oid type, Datum value, LockSpec *spec)
{
	ValueType form;
	const char *data;
	char scratch[8];
	Size len;
	int level;

	value_type_init(&form, type, CurrentMemoryContext);
	level = value_settings_begin(form.settings);
	value_view(&form, value, scratch, &data, &len);
	spec->key = nd_checksum(data, len, spec->key);
	value_settings_end(level);
}

static List *add_lock(List *locks, Relation rel, Relation index, const IndexInfo *info,
					  const IndexEntry *entry, uint64 table)
{
	const char *name = RelationGetRelationName(index);
	LockSpec *spec;
	bool has_interval = false;

	if (!entry->present)
		return locks;
	spec = palloc(sizeof(LockSpec));
	*spec = (LockSpec){.table = table,
					   .key = nd_checksum(name, strlen(name), table),
					   .low = PG_INT64_MIN,
					   .high = PG_INT64_MAX,
					   .mode = LOCKS_RANGE};
	for (int i = 0; i < info->ii_NumIndexKeyAttrs; i++)
	{
		Oid comparison = info->ii_ExclusionOps != NULL ? info->ii_ExclusionOps[i] : InvalidOid;
		Oid type = getBaseType(column_type(rel, info, i));

		if (comparison == OID_RANGE_OVERLAP_OP && !has_interval &&
			set_interval(type, entry->values[i], spec))
			has_interval = true;
		else if (!OidIsValid(comparison) && !entry->nulls[i])
			add_image_to_key(type, entry->values[i], spec);
		else if (OidIsValid(comparison) &&
				 !add_to_key(comparison, type, index->rd_indcollation[i], entry->values[i], spec))
			spec->flags = LOCKS_COARSE;
	}
	return spec->low <= spec->high ? lappend(locks, spec) : locks;
}

/*
 * For an entry that an update keeps. An exclusion constraint is checked after the insertion, so
 * the applier would wait for a conflicting row that is about to fail, and that row for the applier.
 */
static List *add_exact_lock(List *locks, Relation rel, Relation index, const IndexInfo *info,
							const IndexEntry *entry, uint64 table)
{
	List *added = add_lock(NIL, rel, index, info, entry, table);

	return added != NIL && ((LockSpec *) linitial(added))->flags == 0 ? list_concat(locks, added)
																	  : locks;
}

static bool has_value_locks(const RelationInfo *info, Oid index)
{
	for (int i = 0; i < info->n_uniques; i++)
		if (info->uniques[i]->indexoid == index)
			return true;
	return info->identity != NULL && info->identity->indexoid == index;
}

typedef struct RowChange
{
	Relation rel;
	Relation index;
	uint64 table;
	Datum *values;
	bool *nulls;
	TupleTableSlot *next;
	List *locks;
} RowChange;

static void add_index_locks(void *arg)
{
	RowChange *change = arg;
	Relation rel = change->rel;
	Relation index = change->index;
	TupleTableSlot *next = change->next;
	EState *estate = CreateExecutorState();
	IndexInfo *info = BuildIndexInfo(index);
	IndexEntry old;
	IndexEntry new;

	form_entry(rel, info, estate, change->values, change->nulls, &old);
	form_entry(rel, info, estate, next != NULL ? next->tts_values : NULL,
			   next != NULL ? next->tts_isnull : NULL, &new);
	if (!old.present || !new.present || !entries_equal(rel, info, &old, &new))
	{
		change->locks = add_lock(change->locks, rel, index, info, &old, change->table);
		change->locks = add_lock(change->locks, rel, index, info, &new, change->table);
	}
	else if (index->rd_index->indisexclusion)
		change->locks = add_exact_lock(change->locks, rel, index, info, &old, change->table);
	FreeExecutorState(estate);
}

List *exclusion_locks(Relation rel, const RelationEntry *entry, const RelationInfo *info,
					  Datum *values, bool *nulls, TupleTableSlot *next)
{
	RowChange change = {rel, NULL, entry->hash, values, nulls, next};
	ListCell *cell;

	foreach (cell, RelationGetIndexList(rel))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		change.index = index;
		if ((index->rd_index->indisunique || index->rd_index->indisexclusion) &&
			!has_value_locks(info, lfirst_oid(cell)))
		{
			/* PostgreSQL does not evaluate an old version. Without a lock, certification decides. */
			if (values != NULL && index_values_are_computed(index))
				(void) subtransaction_try(add_index_locks, index_values_error_is_own, &change);
			else
				add_index_locks(&change);
		}
		index_close(index, AccessShareLock);
	}
	return change.locks;
}

List *exclusion_search_locks(Relation rel, uint64 table, Relation index, const Datum *values,
							 const bool *nulls)
{
	IndexEntry entry = {.present = true};

	for (int i = 0; i < IndexRelationGetNumberOfKeyAttributes(index); i++)
	{
		entry.values[i] = values[i];
		entry.nulls[i] = nulls[i];
		entry.present &= !nulls[i] || index->rd_index->indnullsnotdistinct;
	}
	return add_lock(NIL, rel, index, BuildIndexInfo(index), &entry, table);
}
