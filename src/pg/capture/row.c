/*
 * row.c: the keys of a row (row.h).
 *
 * A statement names a row when the conditions on its table give a value for each column of the index
 * by which rows are found on other nodes, too. What else they say can only leave it out.
 */
#include "capture/row.h"

#include "capture/writeset_internal.h"

#include "access/heapam.h"
#include "access/stratnum.h"
#include "access/table.h"
#include "nodes/plannodes.h"
#include "storage/bufmgr.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

/* ---- a row at hand ---- */

/* Its identity first, then its value in each other unique index. 0: it has none. */
static uint64 *hashes_of(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *values,
						 bool *nulls)
{
	uint64 *hashes = palloc((1 + info->n_uniques) * sizeof(uint64));

	if (!keys_row(rel, entry, info, values, nulls, &hashes[0]))
		hashes[0] = 0;
	for (int i = 0; i < info->n_uniques; i++)
		if (!keys_unique(rel, info->uniques[i], values, nulls, &hashes[1 + i]))
			hashes[1 + i] = 0;
	return hashes;
}

/* NULL: it is gone, as heap will say. */
static uint64 *hashes_at(Relation rel, RelationEntry *entry, RelationInfo *info, ItemPointer tid)
{
	TupleDesc desc = RelationGetDescr(rel);
	Datum *values = palloc(desc->natts * sizeof(Datum));
	bool *nulls = palloc(desc->natts * sizeof(bool));
	HeapTupleData tuple = {.t_self = *tid};
	Buffer buffer;
	uint64 *hashes;

	if (!heap_fetch(rel, SnapshotAny, &tuple, &buffer, false))
		return NULL;
	heap_deform_tuple(&tuple, desc, values, nulls);
	hashes = hashes_of(rel, entry, info, values, nulls);
	ReleaseBuffer(buffer);
	return hashes;
}

RowKey *row_keys(Relation rel, ItemPointer tid, TupleTableSlot *next, LockTupleMode mode, int *n)
{
	RelationEntry *entry = relation_entry_full(rel);
	RelationInfo *info = entry->info;
	RowKey *keys = palloc((2 + info->n_uniques) * sizeof(RowKey));
	uint64 *old = tid != NULL ? hashes_at(rel, entry, info, tid) : NULL;
	uint64 *new;

	*n = 0;
	if (old != NULL && old[0] != 0)
		keys[(*n)++] = (RowKey){old[0], mode};
	if (next == NULL)
		return keys;
	slot_getallattrs(next);
	new = hashes_of(rel, entry, info, next->tts_values, next->tts_isnull);
	for (int i = info->has_identity ? 0 : 1; i <= info->n_uniques; i++)
	{
		if (new[i] == 0 || (old != NULL && old[i] == new[i]))
			continue;
		keys[(*n)++] = (RowKey){new[i], LockTupleExclusive};
		keys[0].mode = LockTupleExclusive; /* as heap locks a row whose key changes */
	}
	return keys;
}

/* ---- the row that a statement names ---- */

Oid row_wanted_table(const PlannedStmt *plan)
{
	bool changes = (plan->commandType == CMD_UPDATE || plan->commandType == CMD_DELETE) &&
				   list_length(plan->resultRelations) == 1;
	const RangeTblEntry *rte =
		changes ? list_nth(plan->rtable, linitial_int(plan->resultRelations) - 1) : NULL;

	return rte != NULL && rte->relkind == RELKIND_RELATION &&
				   nodedb_relid_is_distributed(rte->relid)
			   ? rte->relid
			   : InvalidOid;
}

/* The scan of the statement's table, if nothing else is scanned. Its conditions in *first and *second. */
static bool conditions(const Plan *plan, List **first, List **second)
{
	while (IsA(plan, ModifyTable) || IsA(plan, LockRows) || IsA(plan, Result) || IsA(plan, Limit))
	{
		if (plan->lefttree == NULL)
			return false;
		plan = plan->lefttree;
	}
	*second = plan->qual;
	if (IsA(plan, IndexScan))
		*first = ((const IndexScan *) plan)->indexqualorig;
	else if (IsA(plan, BitmapHeapScan))
		*first = ((const BitmapHeapScan *) plan)->bitmapqualorig;
	else if (IsA(plan, SeqScan))
		*first = NIL;
	else
		return false;
	return ((const Scan *) plan)->scanrelid == 1;
}

static Node *bare(Node *node)
{
	while (IsA(node, RelabelType))
		node = (Node *) ((RelabelType *) node)->arg;
	return node;
}

static bool value_of(Node *node, ParamListInfo params, Datum *value)
{
	node = bare(node);
	if (IsA(node, Const))
	{
		*value = ((Const *) node)->constvalue;
		return !((Const *) node)->constisnull;
	}
	if (IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXTERN && params != NULL &&
		params->paramFetch == NULL && ((Param *) node)->paramid <= params->numParams)
	{
		const ParamExternData *p = &params->params[((Param *) node)->paramid - 1];

		*value = p->value;
		return !p->isnull && p->ptype == ((Param *) node)->paramtype;
	}
	return false;
}

/* Are the same values equal under both? */
static bool means_the_same(Oid collation, Oid other)
{
	return collation == other ||
		   (OidIsValid(collation) && OidIsValid(other) &&
			get_collation_isdeterministic(collation) && get_collation_isdeterministic(other));
}

/* "column = value", in the index's sense? */
static bool gives(const List *quals, const KeyColumn *column, ParamListInfo params, Datum *value)
{
	ListCell *lc;

	foreach (lc, quals)
	{
		const OpExpr *op = lfirst(lc);
		Oid left;
		Oid right;

		if (!IsA(op, OpExpr) || list_length(op->args) != 2 ||
			!means_the_same(op->inputcollid, column->collation) ||
			get_op_opfamily_strategy(op->opno, column->family) != BTEqualStrategyNumber)
			continue;
		op_input_types(op->opno, &left, &right);
		for (int i = 0; i < 2 && left == right; i++)
		{
			const Var *var = (const Var *) bare(list_nth(op->args, i));

			if (IsA(var, Var) && var->varattno == column->attnum &&
				value_of(list_nth(op->args, 1 - i), params, value))
				return true;
		}
	}
	return false;
}

/* What the conditions on this table of the statement give for its key. False: not every column. */
static bool key_values(const QueryDesc *query, const KeyIndex *key, Datum *values)
{
	List *first;
	List *second;

	if (key == NULL || key->evaluated || !conditions(query->plannedstmt->planTree, &first, &second))
		return false;
	for (int i = 0; i < key->n_columns; i++)
	{
		if (!gives(first, &key->columns[i], query->params, &values[i]) &&
			!gives(second, &key->columns[i], query->params, &values[i]))
			return false;
	}
	return true;
}

bool row_key(const QueryDesc *query, Oid relid, StringInfo image)
{
	Relation rel = table_open(relid, NoLock);
	const KeyIndex *key = relation_entry_full(rel)->info->identity;
	Datum values[INDEX_MAX_KEYS];
	bool named = key_values(query, key, values);

	initStringInfo(image);
	for (int i = 0; named && i < key->n_columns; i++)
	{
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(rel), key->columns[i].attnum - 1);
		int size = (int) datumEstimateSpace(values[i], false, column->attbyval, column->attlen);
		char *end;

		enlargeStringInfo(image, size);
		end = image->data + image->len;
		datumSerialize(values[i], false, column->attbyval, column->attlen, &end);
		image->len += size;
	}
	table_close(rel, NoLock);
	return named;
}
