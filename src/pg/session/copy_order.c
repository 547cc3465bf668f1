/*
 * copy_order.c: makes COPY FROM store its rows one at a time where a buffer would change the result.
 *
 * COPY gives the table a whole buffer, which enters the write set at once. It then indexes each row and
 * evaluates the conditions of its AFTER triggers. If such a condition frees the key of a later row,
 * the write set has the insertion before the deletion, and other nodes would find a duplicate.
 * Without the buffer, a condition sees no later rows, as in an INSERT.
 *
 * Invariant: no row of a table is updated or deleted while the write set has one whose unique keys are
 * unchecked. A COPY that has not seen the trigger in advance fails instead.
 */
#include "copy_order.h"

#include "scope.h"
#include "util/catalog_scan.h"
#include "util/copy_line.h"
#include "util/user_code.h"

#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "commands/copyfrom_internal.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/rel.h"

typedef struct StoredBuffer
{
	const struct CopyFromStateData *copy; /* valid only while it has an error context */
	Oid relid;
	uint64 last_line;				  /* 0 if it is unknown */
	const struct StoredBuffer *outer; /* that of the COPY whose user code runs this one */
} StoredBuffer;

static StoredBuffer last_buffer; /* of the innermost COPY */

void copy_order_note_buffer(Relation rel, const CopyLines *lines)
{
	last_buffer.copy = copy_line_calling_copy();
	last_buffer.relid = RelationGetRelid(rel);
	last_buffer.last_line = lines->numbers != NULL ? lines->numbers[lines->count - 1] : 0;
}

/* While COPY indexes a buffer, its current line is that of the row which it has just indexed. */
static bool is_being_indexed(const StoredBuffer *buffer)
{
	for (const ErrorContextCallback *context = error_context_stack; context != NULL;
		 context = context->previous)
		if (context->callback == CopyFromErrorCallback && context->arg == buffer->copy)
			return buffer->copy->cur_lineno < buffer->last_line;
	return false;
}

void copy_order_before_removal(Relation rel)
{
	for (const StoredBuffer *buffer = &last_buffer; buffer != NULL; buffer = buffer->outer)
		if (buffer->relid == RelationGetRelid(rel) && is_being_indexed(buffer))
			ereport(
				ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not change table \"%s\" while COPY is indexing new rows in it",
						RelationGetRelationName(rel)),
				 errdetail("A trigger's condition or another expression has tried to update or "
						   "delete a row."),
				 errhint("Retry the COPY if the trigger is new. Otherwise, make the change in the "
						 "trigger's function.")));
}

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

/* Built-in functions that run queries or check domains are not immutable. */
static bool may_write(Oid function, void *context)
{
	return func_volatile(function) != PROVOLATILE_IMMUTABLE || function_may_read_session(function);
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
	StoredBuffer outer = last_buffer;

	if (!IsA(stmt, CopyStmt))
	{
		utility_next(call);
		return;
	}
	if (needs_single_rows((const CopyStmt *) stmt))
		copy_order_store_singly(call);
	last_buffer = (StoredBuffer){.outer = &outer};
	PG_TRY();
	{
		utility_next(call);
	}
	PG_FINALLY();
	{
		last_buffer = outer;
	}
	PG_END_TRY();
}
