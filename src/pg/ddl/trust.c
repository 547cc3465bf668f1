/*
 * trust.c: on a replica, what the origin has checked is not checked again.
 *
 * ADD CONSTRAINT and VALIDATE CONSTRAINT, of a table or of a domain, look at rows. The origin has done so at this place of the log, with everything reserved that
 * could change them, and the rows are the same here. The expression need not be: what is not immutable could refuse here what passed there, and this node would
 * stop. So a replica takes these looks out of the statement, and marks as valid what is left without one. It is faster, too, and everybody waits for it.
 *
 * NOT NULL, unique and EXCLUDE constraints are checked again, and so are replayable checks on a column whose type changes (replayable.h). Rewrites that evaluate
 * any other check of a domain send the rows themselves (rewrite.c).
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "results.h"
#include "dependents.h"
#include "replayable.h"
#include "ddl/role/roles.h"
#include "sharded.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "commands/tablecmds.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_type.h"
#include "storage/lmgr.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

/* The transaction whose next command finds its tables empty. */
static TransactionId shipping = InvalidTransactionId;

void
ddl_trust_rows_are_shipped(void)
{
	shipping = GetTopTransactionId();
}

bool
ddl_trust_has_shipped_rows(void)
{
	return TransactionIdIsValid(shipping) && shipping == GetTopTransactionIdIfAny();
}

static void mark_suspended(const DdlTrust *t, bool valid);

/* ---- before the statement runs ---- */

/* Of constraints that are added, alone or in columns. */
static void
trust_added(Node *element)
{
	ListCell   *lc;

	if (element != NULL && IsA(element, ColumnDef))
		foreach(lc, ((ColumnDef *) element)->constraints)
			trust_added(lfirst(lc));
	else if (element != NULL && IsA(element, Constraint))
	{
		Constraint *c = (Constraint *) element;

		if ((c->contype == CONSTR_CHECK || c->contype == CONSTR_FOREIGN) && !c->skip_validation)
		{
			c->skip_validation = true;
			c->initially_valid = true;
		}
	}
}

/* The name that PostgreSQL gives to a check that has none. */
static char *
generated_name(Oid domain)
{
	HeapTuple	tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(domain));
	Form_pg_type form = (Form_pg_type) GETSTRUCT(tuple);
	char	   *name = ChooseConstraintName(NameStr(form->typname), NULL, "check", form->typnamespace, NIL);

	ReleaseSysCache(tuple);
	return name;
}

static bool
is_column_somewhere(Oid relid, const char *name)
{
	ListCell   *lc;

	foreach(lc, find_all_inheritors(relid, AccessExclusiveLock, NULL))
		if (get_attnum(lfirst_oid(lc), name) != InvalidAttrNumber)
			return true;
	return false;
}

/* Whether a value of the type has to pass a check that is not immutable. An origin before 0.7 has then shipped the rows. */
static bool
type_differs(Oid type)
{
	Oid			element = get_element_type(type);
	DomainConstraintRef *checks;
	TupleDesc	row;
	bool		found = false;
	ListCell   *lc;

	if (OidIsValid(element))
		return type_differs(element);
	switch (get_typtype(type))
	{
		case TYPTYPE_DOMAIN:
			/* those that it inherits, too; the context's end has a use for it */
			checks = palloc(sizeof(*checks));
			InitDomainConstraintRef(type, checks, CurrentMemoryContext, false);
			foreach(lc, checks->constraints)
				found |= contain_mutable_functions((Node *) ((DomainConstraintState *) lfirst(lc))->check_expr);
			return found || type_differs(getBaseType(type));
		case TYPTYPE_RANGE:
			return type_differs(get_range_subtype(type));
		case TYPTYPE_MULTIRANGE:
			return type_differs(get_multirange_range(type));
		case TYPTYPE_COMPOSITE:
			row = lookup_rowtype_tupdesc(type, -1);
			for (int i = 0; !found && i < row->natts; i++)
				found = !TupleDescAttr(row, i)->attisdropped && type_differs(TupleDescAttr(row, i)->atttypid);
			ReleaseTupleDesc(row);
			return found;
		default:
			return false;
	}
}

/*
 * For records without results, as origins before 0.7 write them. PostgreSQL evaluates the default of a new column once, rows or not: not so that of a column that gets it behind that. (Below a table that has the column
 * the one is not the other.)
 */
static AlterTableCmd *
take_default(ColumnDef *column, Oid relid, bool shipped)
{
	AlterTableCmd *cmd;
	ListCell   *lc;

	foreach(lc, column->constraints)
	{
		Constraint *own = lfirst_node(Constraint, lc);

		if (own->contype != CONSTR_DEFAULT || own->raw_expr == NULL || !(shipped || type_differs(typenameTypeId(NULL, column->typeName))) ||
			is_column_somewhere(relid, column->colname))
			continue;
		column->constraints = foreach_delete_current(column->constraints, lc);
		cmd = makeNode(AlterTableCmd);
		cmd->subtype = AT_ColumnDefault;
		cmd->name = column->colname;
		cmd->def = own->raw_expr;
		return cmd;
	}
	return NULL;
}

/* Since 18 these can be added NOT VALID. Below a parent they have names of their own, which PostgreSQL finds. */
static bool
is_not_null(Oid relid, const char *name)
{
	HeapTuple	tuple = SearchSysCache1(CONSTROID, ObjectIdGetDatum(get_relation_constraint_oid(relid, name, true)));
	bool		found = HeapTupleIsValid(tuple) && ((Form_pg_constraint) GETSTRUCT(tuple))->contype == CONSTRAINT_NOTNULL;

	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return found;
}

typedef struct SuspendedCheck
{
	Oid			relid;
	char	   *name;
} SuspendedCheck;

static bool
changes_a_column(const AlterTableStmt *stmt)
{
	ListCell   *lc;

	foreach(lc, stmt->cmds)
		if (lfirst_node(AlterTableCmd, lc)->subtype == AT_AlterColumnType || pg_sets_expression(lfirst_node(AlterTableCmd, lc)))
			return true;
	return false;
}

/* Whether the statement adds or drops a constraint of this name, which is then its own to mark. */
static bool
names_constraint(const AlterTableStmt *stmt, const char *name)
{
	ListCell   *lc;

	foreach(lc, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst_node(AlterTableCmd, lc);
		Constraint *added = (Constraint *) cmd->def;

		if (cmd->subtype == AT_AddConstraint && added->conname != NULL && strcmp(added->conname, name) == 0)
			return true;
		if (cmd->subtype == AT_DropConstraint && strcmp(cmd->name, name) == 0)
			return true;
	}
	return false;
}

/* PostgreSQL adds the checks on a changed column again, and evaluates them unless they are NOT VALID. */
static void
suspend_checks(const AlterTableStmt *stmt, DdlTrust *t)
{
	ListCell   *lc;

	if (!changes_a_column(stmt))
		return;
	foreach(lc, find_all_inheritors(t->relid, AccessExclusiveLock, NULL))
	{
		Relation	rel = table_open(lfirst_oid(lc), NoLock);
		TupleConstr *constr = RelationGetDescr(rel)->constr;

		for (int i = 0; constr != NULL && i < constr->num_check; i++)
			if (constr->check[i].ccvalid && !names_constraint(stmt, constr->check[i].ccname) && !replayable_expression(stringToNode(constr->check[i].ccbin)))
			{
				SuspendedCheck *check = palloc(sizeof(SuspendedCheck));

				*check = (SuspendedCheck) {lfirst_oid(lc), pstrdup(constr->check[i].ccname)};
				t->suspended = lappend(t->suspended, check);
			}
		table_close(rel, NoLock);
	}
	mark_suspended(t, false);
}

/* Is something left to run? */
static bool
begin_table(AlterTableStmt *stmt, DdlTrust *t, bool shipped, bool has_results)
{
	List	   *cmds = NIL;
	ListCell   *lc;

	t->relid = stmt->objtype != OBJECT_TABLE && stmt->objtype != OBJECT_FOREIGN_TABLE ? InvalidOid :
		RangeVarGetRelid(stmt->relation, AlterTableGetLockLevel(stmt->cmds), stmt->missing_ok);
	if (!OidIsValid(t->relid))
		return true;
	foreach(lc, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst_node(AlterTableCmd, lc);
		AlterTableCmd *set_default = cmd->subtype == AT_AddColumn && !has_results ? take_default((ColumnDef *) cmd->def, t->relid, shipped) : NULL;

		trust_added(cmd->def);
		if (cmd->subtype == AT_ValidateConstraint && !is_not_null(t->relid, cmd->name))
			t->names = lappend(t->names, cmd->name);
		else
			cmds = lappend(cmds, cmd);
		if (set_default != NULL)
			cmds = lappend(cmds, set_default);
	}
	suspend_checks(stmt, t);
	stmt->cmds = cmds;
	return cmds != NIL;
}

static bool
begin_domain(AlterDomainStmt *stmt, DdlTrust *t)
{
	Oid			type = typenameTypeId(NULL, makeTypeNameFromNameList(stmt->typeName));
	Constraint *c = (Constraint *) stmt->def;
	ListCell   *lc;

	/* The validation would take these locks. They abort the writers of a node that has missed the origin's locks. */
	if (stmt->subtype == 'V' || stmt->subtype == 'C')
		foreach(lc, ddl_tables_with_type(type, true))
			LockRelationOid(lfirst_oid(lc), ShareLock);
	if (stmt->subtype == 'V')
	{
		t->domain = type;
		t->names = list_make1(stmt->name);
		return false;
	}
	if (stmt->subtype == 'C' && c->contype == CONSTR_CHECK && !c->skip_validation)
	{
		if (c->conname == NULL)
			c->conname = generated_name(type);
		c->skip_validation = true;
		t->domain = type;
		t->names = list_make1(c->conname);
	}
	return true;
}

static bool
has_results_besides_targets(const List *results)
{
	ListCell   *lc;

	foreach(lc, results)
		if (((DdlResult *) lfirst(lc))->kind != RESULT_TARGET)
			return true;
	return false;
}

bool
ddl_trust_begin(Node *stmt, const List *results, DdlTrust *t)
{
	bool		shipped = ddl_trust_has_shipped_rows();

	shipping = InvalidTransactionId;
	*t = (DdlTrust) {0};
	if (IsA(stmt, AlterTableStmt))
		return begin_table((AlterTableStmt *) stmt, t, shipped, has_results_besides_targets(results));
	if (IsA(stmt, AlterDomainStmt))
		return begin_domain((AlterDomainStmt *) stmt, t);
	if (IsA(stmt, DropRoleStmt))
	{
		ddl_roles_keep((DropRoleStmt *) stmt);
		return ((DropRoleStmt *) stmt)->roles != NIL;
	}
	/* The query is the origin's to run; the rows are on their way (matview.c). */
	return !IsA(stmt, RefreshMatViewStmt) || !((RefreshMatViewStmt *) stmt)->concurrent;
}

/* ---- behind it ---- */

/* As PostgreSQL: a CHECK together with those that descend from it. */
static void
mark_table(Oid relid, const char *name)
{
	Oid			constraint = get_relation_constraint_oid(relid, name, false);
	HeapTuple	tuple = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
	Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(tuple);
	bool		descends = form->contype == CONSTRAINT_CHECK && !form->connoinherit;
	List	   *relids = descends ? find_all_inheritors(relid, ShareUpdateExclusiveLock, NULL) : list_make1_oid(relid);
	ListCell   *lc;

	ReleaseSysCache(tuple);
	foreach(lc, relids)
		not_valid_mark(get_relation_constraint_oid(lfirst_oid(lc), name, false), true);
	not_valid_propagate(constraint);
}

static void
mark_suspended(const DdlTrust *t, bool valid)
{
	ListCell   *lc;

	foreach(lc, t->suspended)
	{
		const SuspendedCheck *check = lfirst(lc);
		Oid			constraint = get_relation_constraint_oid(check->relid, check->name, true);

		if (OidIsValid(constraint))	/* it may have gone with a dropped column */
			not_valid_mark(constraint, valid);
	}
	CommandCounterIncrement();
}

void
ddl_trust_finish(const DdlTrust *t)
{
	ListCell   *lc;

	mark_suspended(t, true);
	foreach(lc, t->names)
	{
		if (OidIsValid(t->domain))
			not_valid_mark(get_domain_constraint_oid(t->domain, lfirst(lc), false), true);
		else if (OidIsValid(t->relid))
			mark_table(t->relid, lfirst(lc));
	}
}
