/*
 * validate.c: checks new constraints against remote rows (validate.h).
 *
 * A branch replays a command as an applier does, and so takes CHECK constraints and foreign keys on
 * trust (trust.c). The origin validates them after the command instead. An expression that depends
 * only on its row is evaluated at the table's place. Any other one is evaluated at the origin,
 * because it may read tables or the session's state.
 */
#include "validate.h"

#include "branches.h"
#include "locked_rows.h"
#include "sharded.h"

#include "placement.h"
#include "state/replica/replicas.h"
#include "util/permission_hook.h"
#include "util/user_code.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct ConstraintInfo
{
	FormData_pg_constraint form; /* the fixed part */
	Node *expression;			 /* of a CHECK constraint */
} ConstraintInfo;

/* Returns false if the constraint has been dropped. */
static bool read_constraint(Oid constraint, ConstraintInfo *info)
{
	HeapTuple tuple = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
	Datum source;
	bool isnull;

	memset(info, 0, sizeof(*info));
	if (!HeapTupleIsValid(tuple))
		return false;
	memcpy(&info->form, GETSTRUCT(tuple), offsetof(FormData_pg_constraint, connoinherit));
	source = SysCacheGetAttr(CONSTROID, tuple, Anum_pg_constraint_conbin, &isnull);
	if (!isnull)
		info->expression = stringToNode(TextDatumGetCString(source));
	ReleaseSysCache(tuple);
	return true;
}

/* ---- CHECK constraints ---- */

typedef struct Check
{
	Relation rel;
	const char *name;
	ExprState *state;
	ExprContext *context;
	List *columns; /* for a domain: the numbers of the columns that have it */
} Check;

static void check_table_row(TupleTableSlot *row, void *arg)
{
	Check *check = arg;

	ResetExprContext(check->context);
	check->context->ecxt_scantuple = row;
	if (!ExecCheck(check->state, check->context))
		ereport(ERROR, (errcode(ERRCODE_CHECK_VIOLATION),
						errmsg("check constraint \"%s\" of relation \"%s\" is violated by some row",
							   check->name, RelationGetRelationName(check->rel)),
						errtableconstraint(check->rel, check->name)));
}

static void check_domain_row(TupleTableSlot *row, void *arg)
{
	Check *check = arg;
	ListCell *cell;

	ResetExprContext(check->context);
	foreach (cell, check->columns)
	{
		int column = lfirst_int(cell);
		Datum passes;
		bool isnull;

		check->context->domainValue_datum =
			slot_getattr(row, column, &check->context->domainValue_isNull);
		passes = ExecEvalExpr(check->state, check->context, &isnull);
		if (!isnull && !DatumGetBool(passes))
			ereport(ERROR,
					(errcode(ERRCODE_CHECK_VIOLATION),
					 errmsg("column \"%s\" of table \"%s\" contains values that violate the new "
							"constraint",
							NameStr(TupleDescAttr(row->tts_tupleDescriptor, column - 1)->attname),
							RelationGetRelationName(check->rel)),
					 errtablecol(check->rel, column)));
	}
}

static bool is_based_on(Oid type, Oid domain)
{
	while (OidIsValid(type) && type != domain)
		type = GetSysCacheOid1(TYPEOID, Anum_pg_type_typbasetype, ObjectIdGetDatum(type));
	return type == domain;
}

void validate_check_constraint(Oid relid, Oid constraint)
{
	EState *estate = CreateExecutorState();
	Check check = {.rel = table_open(relid, AccessShareLock),
				   .context = GetPerTupleExprContext(estate)};
	TupleDesc desc = RelationGetDescr(check.rel);
	ConstraintInfo info;

	if (!read_constraint(constraint, &info))
		elog(ERROR, "cache lookup failed for constraint %u", constraint);
	check.name = NameStr(info.form.conname);
	for (int i = 0; OidIsValid(info.form.contypid) && i < desc->natts; i++)
		if (is_based_on(TupleDescAttr(desc, i)->atttypid, info.form.contypid))
			check.columns = lappend_int(check.columns, i + 1);
	check.state = ExecPrepareExpr((Expr *) pg_expand_generated(info.expression, check.rel), estate);
	locked_rows_read(check.rel, OidIsValid(info.form.contypid) ? check_domain_row : check_table_row,
					 &check);
	FreeExecutorState(estate);
	table_close(check.rel, NoLock);
}

static bool user_code_walker(Node *node, void *context)
{
	if (node == NULL)
		return false;
	return IsA(node, CoerceToDomain) ||
		   check_functions_in_node(node, user_function_checker, NULL) ||
		   expression_tree_walker(node, user_code_walker, context);
}

bool validate_runs_user_code(Node *expression)
{
	return user_code_walker(expression, NULL);
}

static void validate_remote_check(Oid relid, const ConstraintInfo *info)
{
	Relation rel = table_open(relid, AccessShareLock);

	/* Users declare functions that read tables IMMUTABLE to use them in constraints. */
	if (!replicas_table_is_remote(rel) || contain_mutable_functions(info->expression) ||
		validate_runs_user_code(info->expression))
		validate_check_constraint(relid, info->form.oid);
	else
		branches_check_constraint(rel, info->form.contypid, NameStr(info->form.conname));
	table_close(rel, NoLock);
}

/* ---- foreign keys ---- */

static void check_referencing_row(TupleTableSlot *row, void *arg)
{
	LOCAL_FCINFO(call, 0);
	TriggerData *event = arg;

	MemSet(call, 0, SizeForFunctionCallInfo(0));
	event->tg_trigtuple = ExecFetchSlotHeapTuple(row, false, NULL);
	event->tg_trigslot = row;
	call->context = (Node *) event;
	(void) RI_FKey_check_ins(call);
}

/*
 * RI_Initial_Check() tests the privileges before it runs its query. Other modules see only the
 * query's own test, because pgaudit crashes on one outside a statement that it knows.
 */
static bool check_with_one_query(Trigger *trigger, Relation rel, Relation referenced)
{
	volatile bool checked = false;
	FormData_pg_class index;

	/* The query would accept a PERIOD that is only partly covered. */
	if (nodedb_pg_class(trigger->tgconstrindid, &index) && index.relam == GIST_AM_OID)
		return false;
	WITH_PERMISSION_HOOK(permission_hook_skip_once,
						 checked = RI_Initial_Check(trigger, rel, referenced));
	return checked;
}

/* The key's other parts stand for the partitions of the referenced table. */
static void validate_each_partition(const ConstraintInfo *key)
{
	ConstraintInfo part;
	ListCell *cell;

	foreach (cell, not_valid_find_parts(key->form.oid))
		if (read_constraint(lfirst_oid(cell), &part) && part.form.conrelid != key->form.conrelid)
			validate_foreign_key(part.form.oid);
}

/* One query does it if the role may read both tables. Otherwise each row counts as inserted. */
void validate_foreign_key(Oid constraint)
{
	ConstraintInfo info;
	Relation rel;
	Relation referenced;
	Trigger trigger = {
		.tgenabled = TRIGGER_FIRES_ON_ORIGIN, .tgisinternal = true, .tgconstraint = constraint};

	if (!read_constraint(constraint, &info))
		elog(ERROR, "cache lookup failed for constraint %u", constraint);
	rel = table_open(info.form.conrelid, AccessShareLock);
	referenced = table_open(info.form.confrelid, RowShareLock);
	trigger.tgname = NameStr(info.form.conname);
	trigger.tgconstrrelid = info.form.confrelid;
	trigger.tgconstrindid = info.form.conindid;
	if (!check_with_one_query(&trigger, rel, referenced))
	{
		TriggerData event = {.type = T_TriggerData,
							 .tg_event = TRIGGER_EVENT_INSERT | TRIGGER_EVENT_ROW,
							 .tg_relation = rel,
							 .tg_trigger = &trigger};

		if (rel->rd_rel->relkind == RELKIND_PARTITIONED_TABLE)
			validate_each_partition(&info);
		else
			locked_rows_read(rel, check_referencing_row, &event);
	}
	table_close(referenced, NoLock);
	table_close(rel, NoLock);
}

/* A key that references a partitioned table has one such constraint for each partition. */
static bool stands_for_referenced_partition(const ConstraintInfo *info)
{
	ConstraintInfo parent;

	return read_constraint(info->form.conparentid, &parent) &&
		   parent.form.conrelid == info->form.conrelid;
}

/* ---- foreign keys that are added to a sharded table ---- */

static bool adds_checked_key(const AlterTableCmd *cmd)
{
	const Constraint *key = (const Constraint *) cmd->def;

	return cmd->subtype == AT_AddConstraint && key->contype == CONSTR_FOREIGN &&
		   !key->skip_validation;
}

bool validate_can_postpone_keys(const Node *stmt)
{
	const AlterTableStmt *alter = (const AlterTableStmt *) stmt;
	bool adds_key = false;
	ListCell *cell;

	if (!IsA(stmt, AlterTableStmt) || placement_groups() <= 1)
		return false;
	foreach (cell, alter->cmds)
	{
		if (adds_checked_key(lfirst(cell)))
			adds_key = true;
		else if (lfirst_node(AlterTableCmd, cell)->subtype != AT_DropConstraint)
			return false;
	}
	return adds_key && sharded_shards(RangeVarGetRelid(alter->relation, NoLock, true)) != NIL;
}

void validate_postpone_keys(Node *stmt)
{
	ListCell *cell;

	foreach (cell, ((AlterTableStmt *) stmt)->cmds)
		if (adds_checked_key(lfirst(cell)))
			((Constraint *) lfirst_node(AlterTableCmd, cell)->def)->skip_validation = true;
}

void validate_postponed_keys(const DdlCommand *c)
{
	ConstraintInfo info;
	ListCell *cell;

	CommandCounterIncrement();
	foreach (cell, c->created)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId == ConstraintRelationId && read_constraint(object->objectId, &info) &&
			info.form.contype == CONSTRAINT_FOREIGN && info.form.convalidated &&
			!OidIsValid(info.form.conparentid))
			validate_foreign_key(object->objectId);
	}
}

/* ---- after a command ---- */

static void validate_constraint(Oid constraint, const List *relids)
{
	ConstraintInfo info;
	const ListCell *cell;

	if (!read_constraint(constraint, &info) || !info.form.convalidated)
		return;
	foreach (cell, relids)
	{
		Oid relid = lfirst_oid(cell);

		if (!nodedb_relid_is_distributed(relid) ||
			(relid != info.form.conrelid && !OidIsValid(info.form.contypid)))
			continue;
		if (info.form.contype == CONSTRAINT_CHECK)
			validate_remote_check(relid, &info);
		else if (info.form.contype == CONSTRAINT_FOREIGN && !stands_for_referenced_partition(&info))
			validate_foreign_key(constraint);
	}
}

void validate_remote_rows(const DdlCommand *c, const List *relids)
{
	List *constraints = NIL;
	ListCell *cell;

	if (relids == NIL)
		return;
	foreach (cell, list_concat_copy(c->created, c->altered))
		if (((ObjectAddress *) lfirst(cell))->classId == ConstraintRelationId)
			constraints =
				list_append_unique_oid(constraints, ((ObjectAddress *) lfirst(cell))->objectId);
	/* A STABLE function would find a table empty that the branches have rewritten. */
	if (c->changed_tables != NIL)
		PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, constraints)
		validate_constraint(lfirst_oid(cell), relids);
	if (c->changed_tables != NIL)
		PopActiveSnapshot();
}
