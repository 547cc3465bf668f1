/*
 * index_limits.c: decides how far a replica's index can be used (index_limits.h).
 *
 * Invariants:
 * 1. A plan uses no index that is newer than its snapshot. The replica's build may have left out
 *    older row versions, and only the replica's own pg_index.indcheckxmin says so.
 * 2. A plan neither searches nor sorts by a column that holds a node's own OIDs.
 * 3. An operator that depends on settings is evaluated with the session's.
 * 4. A condition whose argument would change on its way to the replica is evaluated here.
 */
#include "index_limits.h"

#include "protocol.h"

#include "capture/writeset_internal.h"
#include "state/applier/index_aside.h"
#include "state/replica/resharded.h"

#include "access/amapi.h"
#include "access/genam.h"
#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_proc.h"
#include "nodes/nodeFuncs.h"
#include "pgtime.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

Oid index_limits_column_type(Relation index, int column)
{
	AttrNumber attnum = index->rd_index->indkey.values[column];
	int expression = 0;

	if (attnum != 0)
		return get_atttype(index->rd_index->indrelid, attnum);
	for (int i = 0; i < column; i++)
		expression += index->rd_index->indkey.values[i] == 0;
	return exprType(list_nth(RelationGetIndexExpressions(index), expression));
}

/* ---- names ---- */

static bool has_same_definition(Relation a, Relation b)
{
	int key_count = IndexRelationGetNumberOfKeyAttributes(a);

	if (IndexRelationGetNumberOfKeyAttributes(b) != key_count)
		return false;
	for (int i = 0; i < key_count; i++)
		if (a->rd_index->indkey.values[i] != b->rd_index->indkey.values[i] ||
			a->rd_opfamily[i] != b->rd_opfamily[i] || a->rd_indoption[i] != b->rd_indoption[i] ||
			a->rd_indcollation[i] != b->rd_indcollation[i])
			return false;
	return equal(RelationGetIndexExpressions(a), RelationGetIndexExpressions(b)) &&
		   equal(RelationGetIndexPredicate(a), RelationGetIndexPredicate(b));
}

/*
 * REINDEX CONCURRENTLY on this node gives the name to a new index, while running queries continue
 * with the old one.
 */
const char *index_limits_name(Relation table, Relation index)
{
	const char *name = NULL;
	ListCell *cell;

	if (index->rd_index->indisvalid)
		return RelationGetRelationName(index);
	foreach (cell, RelationGetIndexList(table))
	{
		Relation other = index_open(lfirst_oid(cell), AccessShareLock);

		if (name == NULL && other->rd_index->indisvalid && has_same_definition(index, other))
			name = pstrdup(RelationGetRelationName(other));
		index_close(other, AccessShareLock);
	}
	return name != NULL ? name : RelationGetRelationName(index);
}

bool index_limits_is_set_aside(Relation rel, const char *name)
{
	List *set_aside = index_aside_of_table(RelationGetRelid(rel));

	return set_aside != NIL &&
		   list_member_oid(set_aside, get_relname_relid(name, RelationGetNamespace(rel)));
}

Relation index_limits_open(Relation rel, const char *name)
{
	Oid oid = get_relname_relid(name, RelationGetNamespace(rel));
	Relation index = NULL;

	if (list_member_oid(RelationGetIndexList(rel), oid))
		index = index_open(oid, AccessShareLock);
	/* REINDEX CONCURRENTLY may just have given the name to a new index. */
	if (index != NULL && !index->rd_index->indisvalid &&
		get_relname_relid(name, RelationGetNamespace(rel)) != oid)
	{
		index_close(index, AccessShareLock);
		return index_limits_open(rel, name);
	}
	if (index == NULL || !index->rd_index->indisvalid)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent schema change"),
				 errdetail("Index \"%s\" is not valid on the node that stores table \"%s\".", name,
						   RelationGetRelationName(rel)),
				 errhint("Retry the transaction. If the error persists, rebuild the index.")));
	return index;
}

/* ---- plans ---- */

static bool is_newer_than_snapshot(Relation index)
{
	TransactionId creator = HeapTupleHeaderGetXmin(index->rd_indextuple->t_data);

	if (TransactionIdIsCurrentTransactionId(creator))
		return IsolationUsesXactSnapshot();
	return ActiveSnapshotSet() && IsMVCCSnapshot(GetActiveSnapshot()) &&
		   XidInMVCCSnapshot(creator, GetActiveSnapshot());
}

/* The number of leading key columns that are ordered in the same way on every node. */
static int count_portable_columns(Relation index)
{
	int count = 0;

	while (count < IndexRelationGetNumberOfKeyAttributes(index) &&
		   !value_holds_oid_aliases(index_limits_column_type(index, count)))
		count++;
	return count;
}

bool index_limits_is_unrestricted(Relation index)
{
	return !is_newer_than_snapshot(index) &&
		   count_portable_columns(index) == IndexRelationGetNumberOfKeyAttributes(index);
}

static int count_usable_columns(PlannerInfo *root, Oid index_oid)
{
	Relation index = index_open(index_oid, NoLock);
	bool is_newer = is_newer_than_snapshot(index);
	int count = 0;

	root->glob->transientPlan |= is_newer;
	/* A statement that has waited for new shards runs under a later snapshot, or gets 40001. */
	if (!is_newer ||
		(ActiveSnapshotSet() && resharded_after(index->rd_index->indrelid, GetActiveSnapshot())))
		count = count_portable_columns(index);
	index_close(index, NoLock);
	return count;
}

void index_limits_restrict(PlannerInfo *root, RelOptInfo *rel)
{
	ListCell *cell;

	foreach (cell, rel->indexlist)
	{
		IndexOptInfo *index = lfirst(cell);
		int usable =
			index->hypothetical ? index->nkeycolumns : count_usable_columns(root, index->indexoid);

		if (usable == 0)
			rel->indexlist = foreach_delete_current(rel->indexlist, cell);
		else if (usable < index->nkeycolumns)
		{
			/* The planner takes the other key columns for INCLUDE columns. */
			index->nkeycolumns = usable;
			index->unique = false;
		}
	}
}

/* ---- conditions ---- */

/* Whether a condition uses a function in this range of OIDs that is not immutable. */
static bool depends_on_settings(ScanKey key, Oid first, Oid last)
{
	Oid function = key->sk_func.fn_oid;

	if (!(key->sk_flags & SK_ROW_HEADER))
		return function >= first && function <= last &&
			   func_volatile(function) != PROVOLATILE_IMMUTABLE;
	for (ScanKey member = (ScanKey) DatumGetPointer(key->sk_argument);; member++)
	{
		if (depends_on_settings(member, first, last))
			return true;
		if (member->sk_flags & SK_ROW_END)
			return false;
	}
}

/* An extension's operator can depend on any setting, as pg_trgm's % does on its threshold. */
int index_limits_portable_keys(Relation index, ScanKey keys, int count, ScanKey portable)
{
	int kept = 0;

	for (int i = 0; i < count; i++)
		if (!index->rd_indam->amoptionalkey ||
			(!depends_on_settings(&keys[i], FirstUnpinnedObjectId, OID_MAX) &&
			 protocol_preserves_key(index, &keys[i])))
			portable[kept++] = keys[i];
	return kept;
}

/* The only such operators that are built in compare a timestamptz with a date or a timestamp. */
const char *index_limits_time_zone(ScanKey keys, int count)
{
	for (int i = 0; i < count; i++)
		if (depends_on_settings(&keys[i], 1, FirstUnpinnedObjectId - 1))
			return pg_get_timezone_name(session_timezone);
	return "";
}
