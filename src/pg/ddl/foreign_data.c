/*
 * foreign_data.c: replicates the definitions of foreign data (foreign_data.h).
 *
 * They are ordinary schema changes. A new object has the scope of its wrapper or server (scope.c),
 * so the node-local objects of release 0.6 keep working.
 *
 * Invariants:
 * 1. A replay never contacts the foreign server. IMPORT FOREIGN SCHEMA is replicated as the commands
 *    that it generates, and the origin alone validates options and truncates (truncate.c).
 * 2. No command on foreign data is replicated while a member runs 0.6.
 */
#include "foreign_data.h"

#include "hooks.h"
#include "state/member/cluster_version.h"
#include "util/process_mode.h"

#include "catalog/pg_foreign_data_wrapper.h"
#include "catalog/pg_foreign_server.h"
#include "catalog/pg_type.h"
#include "catalog/pg_user_mapping.h"
#include "common/keywords.h"
#include "foreign/foreign.h"
#include "parser/scanner.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* ---- scope ---- */

static ObjectAddress find_wrapper(const char *name)
{
	return (ObjectAddress){ForeignDataWrapperRelationId, get_foreign_data_wrapper_oid(name, true)};
}

static ObjectAddress find_server(const char *name)
{
	return (ObjectAddress){ForeignServerRelationId, get_foreign_server_oid(name, true)};
}

static ObjectAddress find_mapping(const RoleSpec *user, const char *server)
{
	Oid role = user->roletype == ROLESPEC_PUBLIC ? ACL_ID_PUBLIC : get_rolespec_oid(user, true);
	ObjectAddress mapping = {UserMappingRelationId};

	if (OidIsValid(role) || user->roletype == ROLESPEC_PUBLIC)
		mapping.objectId =
			GetSysCacheOid2(USERMAPPINGUSERSERVER, Anum_pg_user_mapping_oid, ObjectIdGetDatum(role),
							ObjectIdGetDatum(find_server(server).objectId));
	return mapping;
}

/* The existing object whose scope the command has. Its OID is invalid if there is none. */
static ObjectAddress find_subject(const Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_AlterFdwStmt:
			return find_wrapper(((const AlterFdwStmt *) stmt)->fdwname);
		case T_CreateForeignServerStmt:
			return find_wrapper(((const CreateForeignServerStmt *) stmt)->fdwname);
		case T_AlterForeignServerStmt:
			return find_server(((const AlterForeignServerStmt *) stmt)->servername);
		case T_CreateForeignTableStmt:
			return find_server(((const CreateForeignTableStmt *) stmt)->servername);
		case T_CreateUserMappingStmt:
			return find_server(((const CreateUserMappingStmt *) stmt)->servername);
		case T_AlterUserMappingStmt:
			return find_mapping(((const AlterUserMappingStmt *) stmt)->user,
								((const AlterUserMappingStmt *) stmt)->servername);
		case T_DropUserMappingStmt:
			return find_mapping(((const DropUserMappingStmt *) stmt)->user,
								((const DropUserMappingStmt *) stmt)->servername);
		default:
			return InvalidObjectAddress;
	}
}

static bool creates_existing_object(const Node *stmt)
{
	const CreateUserMappingStmt *mapping = (const CreateUserMappingStmt *) stmt;

	if (IsA(stmt, CreateForeignServerStmt))
		return OidIsValid(
			find_server(((const CreateForeignServerStmt *) stmt)->servername).objectId);
	return IsA(stmt, CreateUserMappingStmt) &&
		   OidIsValid(find_mapping(mapping->user, mapping->servername).objectId);
}

void foreign_data_classify(DdlCommand *c)
{
	ObjectAddress subject = find_subject(c->stmt);

	if (IsA(c->stmt, CreateFdwStmt))
		c->scope = cluster_runs_0_7() ? DDL_CLUSTER : DDL_NODE;
	else if (OidIsValid(subject.objectId) && !creates_existing_object(c->stmt))
		c->scope = ddl_object_scope(&subject);
	else
		c->retry_fresh = true;
}

void foreign_data_warn_of_local(const Node *stmt)
{
	ObjectAddress subject;

	if (!nodedb_replicate_ddl ||
		!(IsA(stmt, CreateForeignServerStmt) || IsA(stmt, CreateForeignTableStmt)))
		return;
	subject = find_subject(stmt);
	if (OidIsValid(subject.objectId) && ddl_object_scope(&subject) == DDL_NODE)
		ereport(WARNING, (errmsg("%s takes effect on this node only",
								 GetCommandTagName(CreateCommandTag(unconstify(Node *, stmt)))),
						  cluster_runs_0_7() ? errdetail("The new object depends on node-local %s.",
														 getObjectDescription(&subject, false))
											 : errdetail("Not all nodes run nodedb 0.7 yet.")));
}

/* ---- IMPORT FOREIGN SCHEMA ---- */

/* The offset of the last part of the qualified name that the text begins with. */
static int skip_qualifiers(const char *text)
{
	core_yy_extra_type extra;
	core_yyscan_t scanner = scanner_init(text, &extra, &ScanKeywords, ScanKeywordTokens);
	core_YYSTYPE value;
	YYLTYPE name = 0;
	YYLTYPE next;

	do
		(void) core_yylex(&value, &name, scanner);
	while (core_yylex(&value, &next, scanner) == '.');
	scanner_finish(scanner);
	return name;
}

char *foreign_data_imported_text(const DdlCommand *c)
{
	const RangeVar *table = ((const CreateStmt *) c->stmt)->relation;
	char *text = ddl_source_text(c->call->pstmt, c->source);
	int name = table->location - Max(c->call->pstmt->stmt_location, 0);

	if (table->schemaname == NULL || name < 0)
		return text;
	return psprintf("%s %s.%s", pnstrdup(text, name), quote_identifier(table->schemaname),
					text + name + skip_qualifiers(text + name));
}

/* ---- validators ---- */

/* Some validators open the file or the connection that the options describe. */
bool foreign_data_wants_call(Oid function)
{
	Oid *types;
	int count;

	if (!apply_active || !SearchSysCacheExists1(PROCOID, ObjectIdGetDatum(function)) ||
		get_func_nargs(function) != 2)
		return false;
	return get_func_signature(function, &types, &count) == VOIDOID && types[0] == TEXTARRAYOID &&
		   types[1] == OIDOID && function_is_used_by(function, ForeignDataWrapperRelationId);
}

Datum foreign_data_wrap_call(WatchedCall *call)
{
	return foreign_data_wants_call(call->function) ? (Datum) 0 : function_calls_continue(call);
}
