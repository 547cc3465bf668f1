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
#include "state/member/databases.h"

#include "catalog/namespace.h"
#include "commands/defrem.h"
#include "parser/parse_target.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/ruleutils.h"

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
		appendStringInfo(out, "(%s)", deparse_expression(column->expr, context, false, false));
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

char *ddl_index_command(Oid table, const IndexStmt *analyzed, const char *name, char *text)
{
	char *search_path = pstrdup(namespace_search_path);
	List *context;
	StringInfoData out;
	int level;

	/* PostgreSQL refuses an expression in INCLUDE, which the builders then report. */
	if ((analyzed->whereClause == NULL && !has_expression(analyzed->indexParams)) ||
		has_expression(analyzed->indexIncludingParams) || !all_members_accept_canonical_text())
		return text;
	context = deparse_context_for(get_rel_name(table), table);
	level = NewGUCNestLevel();
	pin_output();
	setting_save("search_path", search_path); /* the builders use the session's path */
	initStringInfo(&out);
	appendStringInfo(&out, "CREATE %sINDEX CONCURRENTLY %s ON %s USING %s",
					 analyzed->unique ? "UNIQUE " : "", quote_identifier(name),
					 relation_qualified_name(table), quote_identifier(analyzed->accessMethod));
	print_columns(&out, " (", analyzed->indexParams, context);
	print_columns(&out, " INCLUDE (", analyzed->indexIncludingParams, context);
	if (analyzed->nulls_not_distinct)
		appendStringInfoString(&out, " NULLS NOT DISTINCT");
	print_options(&out, " WITH (", analyzed->options);
	if (analyzed->whereClause != NULL)
		appendStringInfo(&out, " WHERE %s",
						 deparse_expression(analyzed->whereClause, context, false, false));
	AtEOXact_GUC(true, level);
	return out.data;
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
