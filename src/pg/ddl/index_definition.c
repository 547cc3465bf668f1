/*
 * index_definition.c: prints an index for other nodes, which compare or build it.
 *
 * PostgreSQL prints and parses the constants of an expression or a predicate according to the
 * session's settings. The canonical text uses fixed settings, so it is the same in all sessions on
 * all nodes.
 *
 * Versions before 0.6 set only the search path. While such a node is a member, an origin sends that
 * older text, which the member can match if its settings are those of the origin's session. A
 * replica accepts both texts, because the log may contain either.
 */
#include "index_definition.h"

#include "util/relation_name.h"
#include "util/setting_save.h"

#include "capture/writeset_internal.h"
#include "state/applier/index_notes.h"
#include "state/member/databases.h"

#include "access/genam.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "commands/defrem.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_target.h"
#include "parser/parse_utilcmd.h"
#include "parser/parser.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/ruleutils.h"

#define REPRINTS_MAX 32

/* The canonical text is as old as the support for several databases. */
static bool all_members_accept_canonical_text(void)
{
	return databases_are_supported();
}

/*
 * Print constants like the values in a write set, until the caller's GUC nest level ends. Only the
 * three settings below affect how such a text is parsed.
 */
static void pin_output(void)
{
	(void) value_settings_begin(TEXT_ALL);
	setting_save("standard_conforming_strings", "on");
	setting_save("array_nulls", "on");
	setting_save("lc_monetary", "C");
}

/* ---- an existing index ---- */

static char *print_definition(Oid index, bool canonical)
{
	int level = NewGUCNestLevel();
	char *definition;

	setting_save("search_path", "pg_catalog");
	if (canonical)
		pin_output();
	definition = TextDatumGetCString(DirectFunctionCall1(pg_get_indexdef, ObjectIdGetDatum(index)));
	AtEOXact_GUC(true, level);
	return definition;
}

char *ddl_index_definition(Oid index)
{
	return print_definition(index, all_members_accept_canonical_text());
}

bool ddl_index_has_definition(Oid index, const char *definition)
{
	return strcmp(print_definition(index, true), definition) == 0 ||
		   strcmp(print_definition(index, false), definition) == 0;
}

/* ---- an index that is to be built ---- */

/*
 * The parser moves the cast of an ARRAY constructor to its elements, so PostgreSQL's own text of
 * "name IN ('a', 'b')" gives another tree. A redundant cast directly after the constructor prevents
 * that. Sets *is_changed if it has added one.
 */
static bool protect_array_casts(Node *node, void *is_changed)
{
	ArrayCoerceExpr *cast = (ArrayCoerceExpr *) node;

	if (node == NULL)
		return false;
	if (IsA(node, ArrayCoerceExpr) && IsA(cast->arg, ArrayExpr))
	{
		cast->arg = (Expr *) makeRelabelType(cast->arg, exprType((Node *) cast->arg),
											 exprTypmod((Node *) cast->arg), InvalidOid,
											 COERCE_EXPLICIT_CAST);
		*(bool *) is_changed = true;
	}
	return expression_tree_walker(node, protect_array_casts, is_changed);
}

static char *print_expression(const Node *expression, List *context)
{
	Node *copy = copyObjectImpl(expression);

	(void) protect_array_casts(copy, &(bool){false});
	return deparse_expression(copy, context, false, false);
}

static void print_options(StringInfo out, const char *keyword, List *options)
{
	ListCell *cell;

	foreach (cell, options)
	{
		DefElem *option = lfirst_node(DefElem, cell);

		appendStringInfo(out, "%s%s", foreach_current_index(cell) == 0 ? keyword : ", ",
						 quote_qualified_identifier(option->defnamespace, option->defname));
		if (option->arg != NULL)
			appendStringInfo(out, " = %s", quote_literal_cstr(defGetString(option)));
	}
	if (options != NIL)
		appendStringInfoChar(out, ')');
}

static void print_column(StringInfo out, const IndexElem *column, List *context)
{
	if (column->expr != NULL)
		appendStringInfo(out, "(%s)", print_expression(column->expr, context));
	else
		appendStringInfoString(out, quote_identifier(column->name));
	if (column->collation != NIL)
		appendStringInfo(out, " COLLATE %s", NameListToQuotedString(column->collation));
	if (column->opclass != NIL)
		appendStringInfo(out, " %s", NameListToQuotedString(column->opclass));
	print_options(out, " (", column->opclassopts);
	if (column->ordering != SORTBY_DEFAULT)
		appendStringInfoString(out, column->ordering == SORTBY_DESC ? " DESC" : " ASC");
	if (column->nulls_ordering != SORTBY_NULLS_DEFAULT)
		appendStringInfoString(out, column->nulls_ordering == SORTBY_NULLS_FIRST ? " NULLS FIRST"
																				 : " NULLS LAST");
}

static void print_columns(StringInfo out, const char *keyword, List *columns, List *context)
{
	ListCell *cell;

	foreach (cell, columns)
	{
		appendStringInfoString(out, foreach_current_index(cell) == 0 ? keyword : ", ");
		print_column(out, lfirst_node(IndexElem, cell), context);
	}
	if (columns != NIL)
		appendStringInfoChar(out, ')');
}

static bool has_expression(List *columns)
{
	ListCell *cell;

	foreach (cell, columns)
		if (lfirst_node(IndexElem, cell)->expr != NULL)
			return true;
	return false;
}

static char *print_command(Oid table, const IndexStmt *analyzed, const char *name)
{
	List *context = deparse_context_for(get_rel_name(table), table);
	StringInfoData out;

	initStringInfo(&out);
	appendStringInfo(&out, "CREATE %sINDEX %s%s ON %s USING %s", analyzed->unique ? "UNIQUE " : "",
					 analyzed->concurrent ? "CONCURRENTLY " : "", quote_identifier(name),
					 relation_qualified_name(table), quote_identifier(analyzed->accessMethod));
	print_columns(&out, " (", analyzed->indexParams, context);
	print_columns(&out, " INCLUDE (", analyzed->indexIncludingParams, context);
	if (analyzed->nulls_not_distinct)
		appendStringInfoString(&out, " NULLS NOT DISTINCT");
	print_options(&out, " WITH (", analyzed->options);
	if (analyzed->whereClause != NULL)
		appendStringInfo(&out, " WHERE %s", print_expression(analyzed->whereClause, context));
	return out.data;
}

static IndexStmt *parse_index(const char *command)
{
	return castNode(IndexStmt,
					linitial_node(RawStmt, raw_parser(command, RAW_PARSE_DEFAULT))->stmt);
}

/*
 * Parsing a printed expression can still give another tree, for example by flattening nested ANDs.
 * A node that misses the build parses the printed index and must get the same definition, so the
 * builders need a text that no longer changes.
 */
static char *print_stable_command(Oid table, const IndexStmt *analyzed, const char *name)
{
	char *command = print_command(table, analyzed, name);

	for (int round = 0; round < REPRINTS_MAX; round++)
	{
		char *previous = command;

		command =
			print_command(table, transformIndexStmt(table, parse_index(previous), previous), name);
		if (strcmp(command, previous) == 0)
			return command;
	}
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot build index \"%s\" concurrently", name),
					errdetail("Its definition changes each time that it is printed and parsed."),
					errhint("Omit CONCURRENTLY.")));
}

char *ddl_index_command(Oid table, const IndexStmt *analyzed, const char *name, char *text)
{
	char *search_path = pstrdup(namespace_search_path);
	int level;

	/* PostgreSQL refuses an expression in INCLUDE, which the builders then report. */
	if ((analyzed->whereClause == NULL && !has_expression(analyzed->indexParams)) ||
		has_expression(analyzed->indexIncludingParams) || !all_members_accept_canonical_text())
		return text;
	level = NewGUCNestLevel();
	pin_output();
	setting_save("search_path", search_path);	  /* the builders use the session's path */
	setting_save("client_min_messages", "error"); /* the client has got the parser's warnings */
	text = print_stable_command(table, analyzed, name);
	AtEOXact_GUC(true, level);
	return text;
}

char *ddl_index_replay_command(Oid index)
{
	char *command =
		TextDatumGetCString(DirectFunctionCall1(pg_get_indexdef, ObjectIdGetDatum(index)));
	Relation rel = index_open(index, AccessShareLock);
	List *stored = index_notes_expressions(rel);
	bool is_changed = false;
	int next = 0;
	IndexStmt *stmt;
	ListCell *cell;

	index_close(rel, AccessShareLock);
	(void) protect_array_casts((Node *) stored, &is_changed);
	if (!is_changed)
		return command;
	stmt = parse_index(command);
	foreach (cell, stmt->indexParams)
		if (lfirst_node(IndexElem, cell)->expr != NULL)
			lfirst_node(IndexElem, cell)->expr = list_nth(linitial(stored), next++);
	stmt->whereClause = lsecond(stored);
	return print_command(IndexGetRelation(index, false), stmt, stmt->idxname);
}

static char *name_column(Node *column)
{
	IndexElem *element = (IndexElem *) column;
	char *name;

	if (IsA(column, String))
		return strVal(column);
	if (element->indexcolname != NULL)
		return element->indexcolname;
	name = element->name != NULL ? element->name : FigureIndexColname(element->expr);
	return name != NULL ? name : "expr";
}

/* A repeated name gets a number. */
char *ddl_index_name_columns(const List *columns)
{
	StringInfoData out;
	List *used = NIL;
	ListCell *cell;

	initStringInfo(&out);
	foreach (cell, columns)
	{
		char *base = name_column(lfirst(cell));
		String *name = makeString(base);

		for (int n = 1; list_member(used, name); n++)
			name = makeString(psprintf("%s%d", base, n));
		used = lappend(used, name);
		appendStringInfo(&out, "%s%s", out.len > 0 ? "_" : "", strVal(name));
	}
	return out.data;
}

/* A replayed build runs with these settings too, so they change only if the text may need it. */
void ddl_index_prepare_parsing(const char *command)
{
	if (!all_members_accept_canonical_text())
		return;
	if (strchr(command, '\\') != NULL)
		setting_save("standard_conforming_strings", "on");
	if (strstr(command, "NULL") != NULL && strchr(command, '{') != NULL)
		setting_save("array_nulls", "on");
	if (strchr(command, '$') != NULL)
		setting_save("lc_monetary", "C");
}
