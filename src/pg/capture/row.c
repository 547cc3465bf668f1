/*
 * row.c: finds the single row that a statement selects by its key (see row.h).
 *
 * The statement's conditions must give a value for every column of the table's identity index,
 * which is the index that appliers use to find rows. Additional conditions can only exclude that
 * row.
 */
#include "capture/row.h"

#include "capture/writeset_internal.h"
#include "state/replica/replicas.h"

#include "access/stratnum.h"
#include "access/table.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_type.h"
#include "nodes/plannodes.h"
#include "optimizer/optimizer.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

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

/* A plan for one tenant can have an unused entry before its shard (scale/tenant/prune.c). */
static int count_used_entries(const PlannedStmt *plan)
{
	int count = list_length(plan->rtable);

	return count == 3 && lsecond_node(RangeTblEntry, plan->rtable)->rtekind == RTE_RESULT &&
				   lsecond_node(RangeTblEntry, plan->rtable)->self_reference
			   ? 2
			   : count;
}

/* Whether the plan's tables are a partitioned table and the only partition that was not pruned. */
static bool scans_one_remote_shard(const PlannedStmt *plan)
{
	const RangeTblEntry *shard;

	if (count_used_entries(plan) != 2 || list_length(plan->appendRelations) != 1 ||
		linitial_node(RangeTblEntry, plan->rtable)->relkind != RELKIND_PARTITIONED_TABLE)
		return false;
	shard = llast(plan->rtable);
	return replicas_are_partial() && shard->relkind == RELKIND_RELATION &&
		   nodedb_relid_is_distributed(shard->relid) &&
		   replicas_group_is_remote(relation_entry(shard->relid)->group);
}

/* If the plan scans only the statement's table, return its conditions in *first and *second. */
static bool find_scan_conditions(const PlannedStmt *statement, List **first, List **second)
{
	const Plan *plan = statement->planTree;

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
	return ((const Scan *) plan)->scanrelid ==
		   (scans_one_remote_shard(statement) ? (Index) list_length(statement->rtable) : 1);
}

static Node *strip_relabel(Node *node)
{
	while (IsA(node, RelabelType))
		node = (Node *) ((RelabelType *) node)->arg;
	return node;
}

bool row_constant_value(Node *node, ParamListInfo params, Datum *value)
{
	node = strip_relabel(node);
	if (IsA(node, Const))
	{
		*value = ((Const *) node)->constvalue;
		return !((Const *) node)->constisnull;
	}
	if (IsA(node, Param) && ((Param *) node)->paramkind == PARAM_EXTERN && params != NULL &&
		((Param *) node)->paramid <= params->numParams)
	{
		int id = ((Param *) node)->paramid;
		ParamExternData workspace;
		const ParamExternData *p = params->paramFetch != NULL
									   ? params->paramFetch(params, id, true, &workspace)
									   : &params->params[id - 1];

		*value = p->value;
		return !p->isnull && p->ptype == ((Param *) node)->paramtype;
	}
	return false;
}

/* Do the two collations consider the same values equal? */
static bool have_same_equality(Oid collation, Oid other)
{
	return collation == other ||
		   (OidIsValid(collation) && OidIsValid(other) &&
			get_collation_isdeterministic(collation) && get_collation_isdeterministic(other));
}

/* Returns false if the other integer type does not have the value. */
static bool convert_integer(Oid from, Oid to, Datum *value)
{
	int64 number;

	if (from == INT2OID)
		number = DatumGetInt16(*value);
	else if (from == INT4OID)
		number = DatumGetInt32(*value);
	else if (from == INT8OID)
		number = DatumGetInt64(*value);
	else
		return false;
	if (to == INT2OID && number == (int16) number)
		*value = Int16GetDatum((int16) number);
	else if (to == INT4OID && number == (int32) number)
		*value = Int32GetDatum((int32) number);
	else if (to == INT8OID)
		*value = Int64GetDatum(number);
	else
		return false;
	return true;
}

/* Find a condition "column = value" that uses the index's equality, and return the value. */
static bool find_equality_value(const List *quals, const KeyColumn *column, ParamListInfo params,
								Datum *value)
{
	ListCell *lc;

	foreach (lc, quals)
	{
		const OpExpr *op = lfirst(lc);
		Oid left;
		Oid right;

		if (!IsA(op, OpExpr) || list_length(op->args) != 2 ||
			!have_same_equality(op->inputcollid, column->collation) ||
			get_op_opfamily_strategy(op->opno, column->family) != BTEqualStrategyNumber)
			continue;
		op_input_types(op->opno, &left, &right);
		for (int i = 0; i < 2; i++)
		{
			const Var *var = (const Var *) strip_relabel(list_nth(op->args, i));

			if (IsA(var, Var) && var->varattno == column->attnum &&
				row_constant_value(list_nth(op->args, 1 - i), params, value) &&
				(left == right ||
				 (column->family == INTEGER_BTREE_FAM_OID &&
				  convert_integer(i == 0 ? right : left, i == 0 ? left : right, value))))
				return true;
		}
	}
	return false;
}

/* Extract the key's values from the conditions. Returns false if a column has no value. */
static bool key_values(const QueryDesc *query, const KeyIndex *key, Datum *values)
{
	List *first;
	List *second;

	if (key == NULL || key->evaluated || !find_scan_conditions(query->plannedstmt, &first, &second))
		return false;
	for (int i = 0; i < key->n_columns; i++)
	{
		if (!find_equality_value(first, &key->columns[i], query->params, &values[i]) &&
			!find_equality_value(second, &key->columns[i], query->params, &values[i]))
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

/* ---- the row that a statement is going to lock ---- */

static bool blocking_row_mark(const PlannedStmt *plan, LockTupleMode *mode)
{
	const PlanRowMark *mark =
		list_length(plan->rowMarks) == count_used_entries(plan) ? llast(plan->rowMarks) : NULL;

	if (mark == NULL || mark->waitPolicy != LockWaitBlock || mark->strength == LCS_NONE)
		return false;
	*mode = (LockTupleMode) (LockTupleKeyShare + mark->strength - LCS_FORKEYSHARE);
	return true;
}

Oid row_locked_table(const PlannedStmt *plan, LockTupleMode *mode)
{
	const RangeTblEntry *rte =
		list_length(plan->rtable) == 1 || scans_one_remote_shard(plan) ? llast(plan->rtable) : NULL;

	if (rte == NULL || rte->relkind != RELKIND_RELATION || plan->subplans != NIL)
		return InvalidOid;
	if (plan->commandType == CMD_UPDATE)
		*mode = LockTupleNoKeyExclusive;
	else if (plan->commandType == CMD_DELETE)
		*mode = LockTupleExclusive;
	else if (plan->commandType != CMD_SELECT || !blocking_row_mark(plan, mode))
		return InvalidOid;
	return nodedb_relid_is_distributed(rte->relid) ? rte->relid : InvalidOid;
}

/* Such a function may sleep or wait for another lock before the row is locked. */
static bool calls_volatile_function(const Plan *plan)
{
	for (; plan != NULL; plan = plan->lefttree)
		if (contain_volatile_functions((Node *) plan->qual) ||
			contain_volatile_functions((Node *) plan->targetlist) ||
			(IsA(plan, Result) && ((const Result *) plan)->resconstantqual != NULL))
			return true;
	return false;
}

bool row_key_hash(const QueryDesc *query, Relation rel, uint64 *hash)
{
	KeyIndex *key = relation_entry_full(rel)->info->identity;
	Datum values[INDEX_MAX_KEYS];

	if (!key_values(query, key, values) || calls_volatile_function(query->plannedstmt->planTree))
		return false;
	*hash = keys_value(key, values);
	return true;
}
