/*
 * definitions.c: adapts the definitions of columns, constraints and indexes to a sharded table.
 *
 * PostgreSQL analyzes an expression again for each partition, where the table's name means nothing.
 * It also refuses the default tablespace for a partitioned index.
 *
 * Invariant: the log carries the user's command, and every node adapts it in the same way.
 */
#include "as_table.h"

#include "shard_tree.h"

#include "catalog/namespace.h"
#include "commands/tablespace.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "utils/lsyscache.h"

typedef struct Target
{
	Oid relid;
	const char *name;
	bool has_namesake; /* a column has the table's name, or the command adds such a column */
} Target;

static bool is_named(const Node *field, const char *name)
{
	return IsA(field, String) && strcmp(((const String *) field)->sval, name) == 0;
}

static void remove_table_name(ColumnRef *column, const Target *table)
{
	List *fields = column->fields;

	if (list_length(fields) == 3 &&
		is_named(linitial(fields), get_namespace_name(get_rel_namespace(table->relid))))
		fields = list_copy_tail(fields, 1);
	if (list_length(fields) > 2 || !is_named(linitial(fields), table->name))
		return;
	if (list_length(fields) == 1 ? !table->has_namesake : IsA(llast(fields), A_Star))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot use a whole row in the definition of sharded table \"%s\"",
							   table->name),
						errdetail("Each shard has a row type of its own."),
						errhint("Name the columns instead.")));
	column->fields = list_make1(llast(fields));
}

/* Returns true if the index must go to the database's tablespace without naming it. */
static bool remove_default_tablespace(char **tablespace)
{
	const char *name =
		*tablespace != NULL ? *tablespace : GetConfigOption("default_tablespace", false, false);

	if (get_tablespace_oid(name, true) != MyDatabaseTableSpace)
		return false;
	*tablespace = NULL;
	return true;
}

static bool adapt_expression(Node *node, Target *table)
{
	if (node != NULL && IsA(node, ColumnRef))
		remove_table_name((ColumnRef *) node, table);
	return raw_expression_tree_walker(node, adapt_expression, table);
}

static void adapt_constraint(Constraint *constraint, Target *table)
{
	(void) adapt_expression(
		(Node *) list_make3(constraint->raw_expr, constraint->where_clause, constraint->exclusions),
		table);
	constraint->reset_default_tblspc |= remove_default_tablespace(&constraint->indexspace);
}

static void adapt_subcommand(const AlterTableCmd *cmd, Target *table)
{
	const ColumnDef *column = (ColumnDef *) cmd->def;
	ListCell *cell;

	if (cmd->subtype == AT_AddConstraint)
		adapt_constraint((Constraint *) cmd->def, table);
	if (cmd->subtype == AT_AlterColumnType)
		(void) adapt_expression(column->raw_default, table);
	foreach (cell, cmd->subtype == AT_AddColumn ? column->constraints : NIL)
		adapt_constraint(lfirst(cell), table);
	if (pg_sets_expression(cmd))
		(void) adapt_expression(cmd->def, table);
}

static void adapt_alteration(const AlterTableStmt *stmt, Target *table)
{
	ListCell *cell;

	foreach (cell, stmt->cmds)
	{
		const AlterTableCmd *cmd = lfirst(cell);

		table->has_namesake |= cmd->subtype == AT_AddColumn &&
							   strcmp(((ColumnDef *) cmd->def)->colname, table->name) == 0;
	}
	foreach (cell, stmt->cmds)
		adapt_subcommand(lfirst(cell), table);
}

static void adapt_index(IndexStmt *stmt, Target *table)
{
	if (!stmt->transformed)
		(void) adapt_expression((Node *) list_make2(stmt->indexParams, stmt->whereClause), table);
	if (!stmt->concurrent)
		stmt->reset_default_tblspc |= remove_default_tablespace(&stmt->tableSpace);
}

void shard_definitions_adapt(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	const RangeVar *name = IsA(stmt, IndexStmt)		   ? ((IndexStmt *) stmt)->relation
						   : IsA(stmt, AlterTableStmt) ? ((AlterTableStmt *) stmt)->relation
													   : NULL;
	Target table = {name != NULL ? RangeVarGetRelid(name, NoLock, true) : InvalidOid};

	if (name == NULL || !shard_tree_is_sharded(table.relid) || !shard_tree_is_supported())
		return;
	table.name = name->relname;
	table.has_namesake = get_attnum(table.relid, table.name) != InvalidAttrNumber;
	if (call->read_only_tree)
		call->pstmt = copyObject(call->pstmt);
	if (IsA(stmt, IndexStmt))
		adapt_index((IndexStmt *) call->pstmt->utilityStmt, &table);
	else
		adapt_alteration((AlterTableStmt *) call->pstmt->utilityStmt, &table);
}
