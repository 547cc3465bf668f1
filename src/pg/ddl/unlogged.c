/*
 * unlogged.c: UNLOGGED tables and sequences in a replicated database.
 *
 * A replicated table cannot really be unlogged. After a crash it would be empty on one node, whose
 * ledger says that the rows are applied. So with nodedb.scope = server, UNLOGGED is accepted and
 * the relation is stored as logged. With nodedb.scope = database, it stays unlogged and node-local.
 *
 * Invariants:
 * 1. The keyword is removed from both the parse tree and the text, so replicas run an ordinary
 *    command and never look at nodedb.scope.
 * 2. The text keeps its length, because the parse tree has positions in it.
 */
#include "unlogged.h"

#include "convert.h"
#include "access_method.h"
#include "ddl_internal.h"

#include "shmem.h"

#include "common/keywords.h"
#include "parser/scanner.h"

#define KEYWORD "unlogged"

bool unlogged_is_replicated(void)
{
	return nodedb_scope == SCOPE_SERVER && nodedb_replicate_ddl;
}

/* Return the positions in `source` at which the command has UNLOGGED after the given keyword. */
static List *find_keywords(const PlannedStmt *pstmt, const char *source, const char *after)
{
	int start = Max(pstmt->stmt_location, 0);
	char *text =
		pstmt->stmt_len > 0 ? pnstrdup(source + start, pstmt->stmt_len) : pstrdup(source + start);
	core_yy_extra_type extra;
	core_yyscan_t scanner = scanner_init(text, &extra, &ScanKeywords, ScanKeywordTokens);
	int first = ScanKeywordTokens[ScanKeywordLookup(after, &ScanKeywords)];
	int second = ScanKeywordTokens[ScanKeywordLookup(KEYWORD, &ScanKeywords)];
	List *positions = NIL;
	core_YYSTYPE value;
	YYLTYPE position;
	int previous = 0;
	int token;

	extra.escape_string_warning = false;
	while ((token = core_yylex(&value, &position, scanner)) != 0)
	{
		if (previous == first && token == second)
			positions = lappend_int(positions, start + position);
		previous = token;
	}
	scanner_finish(scanner);
	return positions;
}

pg_noreturn static void refuse_text(void)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot replicate this use of UNLOGGED"),
					errhint("Run it as a separate statement, or omit UNLOGGED.")));
}

static void notice_logged(const char *name)
{
	ereport(NOTICE,
			(errmsg("relation \"%s\" is logged because it is replicated", name),
			 errdetail("An unlogged relation would lose its contents on a node that crashes.")));
}

/* ---- CREATE UNLOGGED ---- */

static bool would_be_replicated(const RangeVar *name, const char *access_method)
{
	RangeVar logged = *name;

	logged.relpersistence = RELPERSISTENCE_PERMANENT;
	return name->relpersistence == RELPERSISTENCE_UNLOGGED &&
		   ddl_create_scope(&logged, access_method) == DDL_CLUSTER;
}

/* Return the names of the new relations that only UNLOGGED would keep from being replicated. */
static List *unlogged_names(Node *stmt)
{
	RangeVar *name = NULL;
	const char *access_method = "nodedb";

	if (IsA(stmt, CreateStmt))
	{
		name = ((CreateStmt *) stmt)->relation;
		access_method = ddl_new_table_method((CreateStmt *) stmt);
	}
	else if (IsA(stmt, CreateTableAsStmt) && ((CreateTableAsStmt *) stmt)->objtype == OBJECT_TABLE)
	{
		name = ((CreateTableAsStmt *) stmt)->into->rel;
		access_method = ((CreateTableAsStmt *) stmt)->into->accessMethod;
	}
	else if (IsA(stmt, CreateSeqStmt))
		name = ((CreateSeqStmt *) stmt)->sequence;
	return name != NULL && would_be_replicated(name, access_method) ? list_make1(name) : NIL;
}

static List *unlogged_names_with_elements(Node *stmt)
{
	List *names = unlogged_names(stmt);
	ListCell *cell;

	if (IsA(stmt, CreateSchemaStmt))
		foreach (cell, ((CreateSchemaStmt *) stmt)->schemaElts)
			names = list_concat(names, unlogged_names(lfirst(cell)));
	return names;
}

static void create_logged(PlannedStmt *pstmt, char *source)
{
	List *names = unlogged_names_with_elements(pstmt->utilityStmt);
	List *positions = find_keywords(pstmt, source, "create");
	ListCell *cell;

	foreach (cell, names)
	{
		RangeVar *name = lfirst(cell);
		int keyword = -1;

		name->relpersistence = RELPERSISTENCE_PERMANENT;
		notice_logged(name->relname);
		/* Replicas get a generated text for this command (text.c). */
		if (IsA(pstmt->utilityStmt, CreateTableAsStmt))
			continue;
		for (int i = 0; i < list_length(positions); i++)
			if (list_nth_int(positions, i) < name->location)
				keyword = list_nth_int(positions, i);
		if (keyword < 0)
			refuse_text();
		memset(source + keyword, ' ', strlen(KEYWORD));
	}
}

static void warn_of_local(Node *stmt, bool is_restoring)
{
	List *names = unlogged_names(stmt);

	if (names == NIL || !nodedb_replicate_ddl || (nodedb_shared->n_members < 2 && !is_restoring))
		return;
	ereport(WARNING, (errmsg("unlogged %s \"%s\" exists on this node only",
							 IsA(stmt, CreateSeqStmt) ? "sequence" : "table",
							 linitial_node(RangeVar, names)->relname),
					  errhint("To use it on every node, omit UNLOGGED or set nodedb.scope to "
							  "\"server\".")));
}

/* ---- SET UNLOGGED ---- */

static List *unlogged_subcommands(Node *stmt)
{
	List *found = NIL;
	ListCell *cell;

	if (!IsA(stmt, AlterTableStmt))
		return NIL;
	foreach (cell, ((AlterTableStmt *) stmt)->cmds)
		if (lfirst_node(AlterTableCmd, cell)->subtype == AT_SetUnLogged)
			found = lappend(found, lfirst(cell));
	return found;
}

static bool alters_replicated(Node *stmt)
{
	return unlogged_subcommands(stmt) != NIL &&
		   ddl_relation_scope(convert_find_relation(((AlterTableStmt *) stmt)->relation)) ==
			   DDL_CLUSTER;
}

/* SET LOGGED changes nothing, but PostgreSQL still checks the privileges and takes the lock. */
static void keep_logged(PlannedStmt *pstmt, char *source)
{
	List *subcommands = unlogged_subcommands(pstmt->utilityStmt);
	List *positions = find_keywords(pstmt, source, "set");
	ListCell *subcommand;
	ListCell *position;

	if (list_length(positions) != list_length(subcommands))
		refuse_text();
	forboth(subcommand, subcommands, position, positions)
	{
		lfirst_node(AlterTableCmd, subcommand)->subtype = AT_SetLogged;
		memset(source + lfirst_int(position), ' ', strlen("un"));
	}
	notice_logged(((AlterTableStmt *) pstmt->utilityStmt)->relation->relname);
}

void unlogged_adapt(PlannedStmt **pstmt, const char **source, bool is_restoring)
{
	Node *stmt = (*pstmt)->utilityStmt;
	char *text;

	if (!unlogged_is_replicated())
	{
		warn_of_local(stmt, is_restoring);
		return;
	}
	if (unlogged_names_with_elements(stmt) == NIL && !alters_replicated(stmt))
		return;
	*pstmt = copyObject(*pstmt);
	*source = text = pstrdup(*source);
	if (IsA(stmt, AlterTableStmt))
		keep_logged(*pstmt, text);
	else
		create_logged(*pstmt, text);
}
