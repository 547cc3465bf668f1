/*
 * text.c: the text of a command as it travels: its own part of the query string, or one that means the same without this session.
 *
 * Invariants:
 * 1. The text parses to exactly one statement of the same kind.
 * 2. A CREATE TABLE AS never travels as a query: it may read parameters, prepared statements, temporary and local tables. Its shape travels, and its rows.
 * 3. No clear password travels.
 */
#include "ddl_internal.h"

#include "util/setting_save.h"

#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_collation.h"
#include "commands/defrem.h"
#include "commands/prepare.h"
#include "commands/tablecmds.h"
#include "commands/user.h"
#include "common/keywords.h"
#include "executor/executor.h"
#include "lib/stringinfo.h"
#include "libpq/crypt.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parser.h"
#include "parser/scanner.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"

char *
ddl_source_part(const PlannedStmt *pstmt, const char *source)
{
	int			from = Max(pstmt->stmt_location, 0);

	return pstmt->stmt_len > 0 ? pnstrdup(source + from, pstmt->stmt_len) : pstrdup(source + from);
}

static bool
parses_to(const char *text, const Node *stmt, bool with_standard_strings)
{
	MemoryContext caller = CurrentMemoryContext;
	volatile bool is_same = false;

	setting_save("standard_conforming_strings", with_standard_strings ? "on" : "off");
	PG_TRY();
	{
		List	   *parsed = raw_parser(text, RAW_PARSE_DEFAULT);

		is_same = list_length(parsed) == 1 && equal(linitial_node(RawStmt, parsed)->stmt, stmt);
	}
	PG_CATCH();
	{
		/* The parser holds no resources, so this needs no subtransaction. */
		if (geterrcode() != ERRCODE_SYNTAX_ERROR && geterrcode() != ERRCODE_FEATURE_NOT_SUPPORTED &&
			ERRCODE_TO_CATEGORY(geterrcode()) != ERRCODE_DATA_EXCEPTION)
			PG_RE_THROW();
		MemoryContextSwitchTo(caller);
		FlushErrorState();
	}
	PG_END_TRY();
	return is_same;
}

/* A whole message or a cached plan is parsed before it runs, but the other nodes parse with the present settings. */
static void
refuse_reinterpreted_strings(const char *text, const Node *stmt)
{
	bool		is_standard = standard_conforming_strings;
	int			level = NewGUCNestLevel();

	setting_save("escape_string_warning", "off");
	if (!parses_to(text, stmt, is_standard) && parses_to(text, stmt, !is_standard))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("standard_conforming_strings has changed since this command was parsed"),
				 errdetail("The other nodes would read its backslashes differently."),
				 errhint("Send the SET command separately, or write the strings as E'...'.")));
	AtEOXact_GUC(true, level);
}

char *
ddl_source_text(PlannedStmt *pstmt, const char *source)
{
	char	   *text = ddl_source_part(pstmt, source);
	int			level = NewGUCNestLevel();
	List	   *parsed;

	setting_save("client_min_messages", "error");	/* the client already has the parser's notices */
	if (strchr(text, '\\') != NULL)
		refuse_reinterpreted_strings(text, pstmt->utilityStmt);
	parsed = pg_parse_query(text);
	AtEOXact_GUC(true, level);
	/* Another module may run statements that stand in no text, or in one that holds more. */
	if (list_length(parsed) != 1 || nodeTag(linitial_node(RawStmt, parsed)->stmt) != nodeTag(pstmt->utilityStmt))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replicate this command because its source text is not available"),
				 errhint("Run it as a separate statement.")));
	return text;
}

/* ---- CREATE TABLE AS ---- */

static void
append_column(StringInfo out, const char *name, Oid type, int32 typmod, Oid collation)
{
	appendStringInfo(out, "%s%s %s", out->data[out->len - 1] == '(' ? "" : ", ", quote_identifier(name),
					 format_type_extended(type, typmod, FORMAT_TYPE_TYPEMOD_GIVEN | FORMAT_TYPE_FORCE_QUALIFY));
	if (OidIsValid(collation) && collation != get_typcollation(type))
		appendStringInfo(out, " COLLATE %s", generate_collation_name(collation));
}

/* The name that the next column gets: the command's own list comes first. */
static const char *
next_name(ListCell **given, List *names, const char *otherwise)
{
	const char *name = otherwise;

	if (*given != NULL)
	{
		name = strVal(lfirst(*given));
		*given = lnext(names, *given);
	}
	return name;
}

TupleDesc
ddl_ctas_columns(CreateTableAsStmt *stmt)
{
	Query	   *query = castNode(Query, stmt->query);

	if (query->commandType != CMD_UTILITY)
		return ExecCleanTypeFromTL(query->targetList);
	return FetchPreparedStatementResultDesc(FetchPreparedStatement(castNode(ExecuteStmt, query->utilityStmt)->name, true));
}

/* PostgreSQL takes the type modifiers from the plan, where inlining or folding may have changed them. */
void
ddl_ctas_keep_columns(QueryDesc *query)
{
	const DdlCommand *c = ddl_running_command();

	if (c == NULL || c->columns == NULL || query->dest->mydest != DestIntoRel || query->tupDesc->natts != c->columns->natts)
		return;
	for (int i = 0; i < c->columns->natts; i++)
		TupleDescAttr(query->tupDesc, i)->atttypmod = TupleDescAttr(c->columns, i)->atttypmod;
}

static void
append_columns(StringInfo out, List *names, TupleDesc columns)
{
	ListCell   *given = list_head(names);

	for (int i = 0; columns != NULL && i < columns->natts; i++)
	{
		Form_pg_attribute att = TupleDescAttr(columns, i);

		append_column(out, next_name(&given, names, NameStr(att->attname)), att->atttypid, att->atttypmod, att->attcollation);
	}
}

char *
ddl_ctas_text(CreateTableAsStmt *stmt, TupleDesc columns)
{
	IntoClause *into = stmt->into;
	StringInfoData out;
	ListCell   *lc;

	initStringInfo(&out);
	appendStringInfo(&out, "CREATE TABLE %s (",
					 quote_qualified_identifier(get_namespace_name(RangeVarGetCreationNamespace(into->rel)), into->rel->relname));
	append_columns(&out, into->colNames, columns);
	appendStringInfoString(&out, ") USING nodedb");
	foreach(lc, into->options)
	{
		DefElem    *option = lfirst_node(DefElem, lc);

		appendStringInfo(&out, "%s%s%s%s", lc == list_head(into->options) ? " WITH (" : ", ",
						 option->defnamespace ? quote_identifier(option->defnamespace) : "", option->defnamespace ? "." : "",
						 quote_identifier(option->defname));
		if (option->arg != NULL)
			appendStringInfo(&out, " = %s", quote_literal_cstr(defGetString(option)));
	}
	if (into->options != NIL)
		appendStringInfoChar(&out, ')');
	return out.data;
}

/* ---- passwords ---- */

/* Tokens of the core scanner that parser/scanner.h promises to keep. */
#define TOKEN_SCONST 261
#define TOKEN_USCONST 262

/* Put `hash` in the place of the first string literal behind `from`. */
static char *
replace_literal(const char *text, int from, const char *hash)
{
	core_yy_extra_type extra;
	core_yyscan_t scanner = scanner_init(text, &extra, &ScanKeywords, ScanKeywordTokens);
	int			literal = -1;
	int			end = strlen(text);
	core_YYSTYPE value;
	YYLTYPE		at;
	StringInfoData out;
	int			token;

	while ((token = core_yylex(&value, &at, scanner)) != 0)
	{
		if (literal < 0)
		{
			if (at > from && (token == TOKEN_SCONST || token == TOKEN_USCONST))
				literal = at;
		}
		else if (pg_strncasecmp(text + at, "uescape", 7) == 0)
			(void) core_yylex(&value, &at, scanner);	/* U&'...' UESCAPE 'x' is one literal */
		else
		{
			end = at;
			break;
		}
	}
	scanner_finish(scanner);
	if (literal < 0)
		elog(ERROR, "nodedb: password not found in the text of the command");
	initStringInfo(&out);
	appendBinaryStringInfo(&out, text, literal);
	appendStringInfo(&out, "%s %s", quote_literal_cstr(hash), text + end);
	return out.data;
}

char *
ddl_hash_password(Node *stmt, char *text)
{
	List	   *options = IsA(stmt, CreateRoleStmt) ? ((CreateRoleStmt *) stmt)->options : ((AlterRoleStmt *) stmt)->options;
	const char *role = IsA(stmt, CreateRoleStmt) ? ((CreateRoleStmt *) stmt)->role : get_rolespec_name(((AlterRoleStmt *) stmt)->role);
	List	   *parsed = pg_parse_query(text);
	Node	   *own = linitial_node(RawStmt, parsed)->stmt;	/* its positions are those of `text` */
	List	   *own_options = IsA(own, CreateRoleStmt) ? ((CreateRoleStmt *) own)->options : ((AlterRoleStmt *) own)->options;
	ListCell   *lc;
	ListCell   *own_lc;

	forboth(lc, options, own_lc, own_options)
	{
		DefElem    *option = lfirst_node(DefElem, lc);
		const char *password;
		const char *hash;

		if (strcmp(option->defname, "password") != 0 || option->arg == NULL)
			continue;
		password = strVal(option->arg);
		if (password[0] == '\0' || get_password_type(password) != PASSWORD_TYPE_PLAINTEXT)
			return text;
		if (check_password_hook)
			(*check_password_hook) (role, password, PASSWORD_TYPE_PLAINTEXT, (Datum) 0, true);
		hash = encrypt_password(Password_encryption, role, password);
		option->arg = (Node *) makeString(pstrdup(hash));
		return replace_literal(text, lfirst_node(DefElem, own_lc)->location, hash);
	}
	return text;
}
