/*
 * copy_order.c: makes COPY FROM store its rows one at a time where a buffer would change the result.
 *
 * COPY gives the table a whole buffer, which enters the write set at once. It then indexes each row and
 * evaluates the conditions of its AFTER triggers. If such a condition frees the key of a later row,
 * the write set has the insertion before the deletion, and other nodes would find a duplicate.
 *
 * Invariant: no user code runs while the write set has a row whose unique keys are unchecked.
 */
#include "copy_order.h"

#include "scope.h"
#include "util/catalog_scan.h"
#include "util/user_code.h"

#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/rel.h"

/* COPY buffers nothing if its WHERE clause is volatile. */
void copy_order_store_singly(UtilityCall *call)
{
	NullTest *always = makeNode(NullTest);
	CopyStmt *copy;

	always->arg =
		(Expr *) makeFuncCall(list_make2(makeString("pg_catalog"), makeString("clock_timestamp")),
							  NIL, COERCE_EXPLICIT_CALL, -1);
	always->nulltesttype = IS_NOT_NULL;
	always->location = -1;
	call->pstmt = copyObject(call->pstmt);
	copy = (CopyStmt *) call->pstmt->utilityStmt;
	copy->whereClause =
		copy->whereClause == NULL
			? (Node *) always
			: (Node *) makeBoolExpr(AND_EXPR, list_make2(copy->whereClause, always), -1);
}

static bool may_write(Oid function, void *context)
{
	return function_may_read_session(function);
}

static bool calls_writer(Node *node, void *context)
{
	return node != NULL &&
		   (IsA(node, CoerceToDomain) || check_functions_in_node(node, may_write, NULL) ||
			expression_tree_walker(node, calls_writer, NULL));
}

static bool has_writing_condition(Oid relid)
{
	FormData_pg_class form;
	SysScanDesc scan;
	HeapTuple row;
	bool found = false;

	if (!nodedb_pg_class(relid, &form) || !form.relhastriggers ||
		!nodedb_relid_is_distributed(relid))
		return false;
	scan = catalog_scan_by_oid(TriggerRelationId, TriggerRelidNameIndexId, Anum_pg_trigger_tgrelid,
							   relid);
	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		bool is_null;
		Datum condition =
			heap_getattr(row, Anum_pg_trigger_tgqual, RelationGetDescr(scan->heap_rel), &is_null);

		found = !is_null &&
				TRIGGER_TYPE_MATCHES(((Form_pg_trigger) GETSTRUCT(row))->tgtype, TRIGGER_TYPE_ROW,
									 TRIGGER_TYPE_AFTER, TRIGGER_TYPE_INSERT) &&
				calls_writer(stringToNode(TextDatumGetCString(condition)), NULL);
	}
	catalog_scan_end(scan);
	return found;
}

static bool needs_single_rows(const CopyStmt *copy)
{
	Oid relid = copy->is_from ? RangeVarGetRelid(copy->relation, NoLock, true) : InvalidOid;
	ListCell *cell;

	if (get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE)
		return has_writing_condition(relid);
	foreach (cell, find_all_inheritors(relid, NoLock, NULL))
		if (has_writing_condition(lfirst_oid(cell)))
			return true;
	return false;
}

void copy_order_utility(UtilityCall *call)
{
	const Node *stmt = call->pstmt->utilityStmt;

	if (IsA(stmt, CopyStmt) && needs_single_rows((const CopyStmt *) stmt))
		copy_order_store_singly(call);
	utility_next(call);
}
