/*
 * roles.c: keeps roles the same on all nodes, and detects nodes that differ.
 *
 * A role can be missing on a node if it was created before the server joined, with
 * nodedb.replicate_ddl off, or by a version that did not replicate the commands of other databases.
 * So each node's lease worker publishes the node's roles in nodedb.node_roles, and the view
 * nodedb.role_differences compares them. A node that lacks a role refuses a command before its
 * commit (preparation.h). While a member runs 0.6, the origin checks that table instead.
 *
 * Invariants:
 * 1. A replica never substitutes another role. nodedb.node_roles can be a minute old, so a command
 *    can pass the check by mistake. The node that lacks the role then waits (replay.c).
 * 2. A role command of the home database updates the rows of all nodes in its own transaction, so a
 *    new role does not appear as a difference. It skips that if it would have to wait for another
 *    transaction. After any role command, each node publishes its roles at once.
 */
#include "ddl/database/database_apply.h"
#include "ddl/database/database_cleanup.h"
#include "ddl/database/database_hook.h"
#include "ddl/ddl_internal.h"
#include "ddl/reserve.h"
#include "ddl/schema_keys.h"
#include "internal.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "role_local.h"
#include "roles.h"

#include "state/member/cluster_version.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "session/session.h"
#include "shmem.h"
#include "stop_event.h"
#include "capture/writeset.h"
#include "state/member/node_properties.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_parameter_acl.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type_d.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/user.h"
#include "executor/spi.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/varlena.h"

/* ---- server-wide commands ---- */

/*
 * A database that is missing here may have just been created on another node. The command then
 * reserves the schema, and either finds the database or fails.
 */
static bool is_replicated_database(const char *name)
{
	Oid database = get_database_oid(name, true);

	return OidIsValid(database) ? databases_is_replicated(database) : nodedb_scope == SCOPE_SERVER;
}

/* With scope database, each node has its own options for the home database. */
static bool alters_replicated_database(const AlterDatabaseStmt *stmt)
{
	return is_replicated_database(stmt->dbname) && !database_moves_files(stmt) &&
		   (nodedb_scope == SCOPE_SERVER || strcmp(stmt->dbname, nodedb_database) != 0);
}

static bool names_replicated_database(ObjectType type, Node *object)
{
	return type == OBJECT_DATABASE && object != NULL && IsA(object, String) &&
		   is_replicated_database(strVal(object));
}

/* The first replicated database among the command's objects, or NULL. */
static const char *granted_replicated_database(const GrantStmt *grant)
{
	ListCell *lc;

	foreach (lc, grant->objects)
		if (names_replicated_database(grant->objtype, lfirst(lc)))
			return strVal(lfirst(lc));
	return NULL;
}

static bool grants_only_on_replicated_databases(const GrantStmt *grant)
{
	ListCell *lc;

	foreach (lc, grant->objects)
		if (!names_replicated_database(grant->objtype, lfirst(lc)))
			return false;
	return grant->objects != NIL;
}

bool ddl_is_of_server(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateRoleStmt:
		case T_AlterRoleStmt:
		case T_DropRoleStmt:
		case T_GrantRoleStmt:
			return true;
		case T_AlterRoleSetStmt:
			return ((AlterRoleSetStmt *) stmt)->database == NULL ||
				   is_replicated_database(((AlterRoleSetStmt *) stmt)->database);
		case T_AlterDatabaseSetStmt:
			return is_replicated_database(((AlterDatabaseSetStmt *) stmt)->dbname);
		case T_AlterDatabaseStmt:
			return alters_replicated_database((AlterDatabaseStmt *) stmt);
		case T_RenameStmt:
			return ((RenameStmt *) stmt)->renameType == OBJECT_ROLE ||
				   (((RenameStmt *) stmt)->renameType == OBJECT_DATABASE &&
					is_replicated_database(((RenameStmt *) stmt)->subname));
		case T_CommentStmt:
			return ((CommentStmt *) stmt)->objtype == OBJECT_ROLE ||
				   names_replicated_database(((CommentStmt *) stmt)->objtype,
											 ((CommentStmt *) stmt)->object);
		case T_AlterOwnerStmt:
			return names_replicated_database(((AlterOwnerStmt *) stmt)->objectType,
											 ((AlterOwnerStmt *) stmt)->object);
		case T_GrantStmt:
			return ((GrantStmt *) stmt)->objtype == OBJECT_PARAMETER_ACL ||
				   grants_only_on_replicated_databases((GrantStmt *) stmt);
		default:
			return false;
	}
}

/* The part about the replicated database would take effect on this node only. */
static void refuse_mixed_databases(const GrantStmt *grant)
{
	const char *name = granted_replicated_database(grant);

	if (nodedb_replicate_ddl && name != NULL && !grants_only_on_replicated_databases(grant) &&
		OidIsValid(get_database_oid(name, true)))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot change privileges on the replicated database \"%s\" "
							   "and on other databases in one command",
							   name),
						errhint("Use a separate command for the replicated database.")));
}

void ddl_roles_notice(Node *stmt)
{
	if (IsA(stmt, GrantStmt))
		refuse_mixed_databases((GrantStmt *) stmt);
	if (IsA(stmt, AlterRoleSetStmt) && !ddl_is_of_server(stmt))
		ereport(NOTICE, (errmsg("settings for database \"%s\" are changed on this node only",
								((AlterRoleSetStmt *) stmt)->database),
						 errdetail("That database is not replicated.")));
}

/* Does the role own the database, or have a privilege on it? */
static bool depends_on_role(HeapTuple row, Oid role)
{
	bool null;
	Datum acl = SysCacheGetAttr(DATABASEOID, row, Anum_pg_database_datacl, &null);
	Oid *members;
	int n = null ? 0 : aclmembers(DatumGetAclP(acl), &members);

	for (int i = 0; i < n; i++)
		if (members[i] == role)
			return true;
	return ((Form_pg_database) GETSTRUCT(row))->datdba == role;
}

/* Whether the role appears in the privileges on a setting. */
static bool has_parameter_privileges(Oid role)
{
	Relation catalog = table_open(SharedDependRelationId, AccessShareLock);
	ScanKeyData keys[2];
	SysScanDesc scan;
	bool found;

	ScanKeyInit(&keys[0], Anum_pg_shdepend_classid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(ParameterAclRelationId));
	ScanKeyInit(&keys[1], Anum_pg_shdepend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(role));
	scan = systable_beginscan(catalog, InvalidOid, false, NULL, 2, keys);
	found = HeapTupleIsValid(systable_getnext(scan));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return found;
}

static void refuse_owners_of(Oid database, List *roles)
{
	HeapTuple row = SearchSysCacheCopy1(DATABASEOID, ObjectIdGetDatum(database));
	ListCell *lc;

	foreach (lc, roles)
		if (HeapTupleIsValid(row) && depends_on_role(row, get_rolespec_oid(lfirst(lc), false)))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("role \"%s\" owns or has privileges on replicated database \"%s\"",
							get_rolespec_name(lfirst(lc)), get_database_name(database)),
					 errdetail("This command would change them on this node only."),
					 errhint("Run the command in that database first.")));
}

void ddl_roles_refuse_owned(Node *stmt)
{
	List *roles = IsA(stmt, ReassignOwnedStmt) ? ((ReassignOwnedStmt *) stmt)->roles
				  : IsA(stmt, DropOwnedStmt)   ? ((DropOwnedStmt *) stmt)->roles
											   : NIL;
	ListCell *lc;

	if (roles == NIL || !nodedb_replicate_ddl)
		return;
	foreach (lc, roles)
		if (IsA(stmt, DropOwnedStmt) &&
			has_parameter_privileges(get_rolespec_oid(lfirst(lc), false)))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("role \"%s\" has privileges on configuration parameters",
								   get_rolespec_name(lfirst(lc))),
							errdetail("This command would revoke them on this node only."),
							errhint("Run it in database \"%s\" first.", nodedb_database)));
	foreach (lc, databases_list())
		refuse_owners_of(lfirst_oid(lc), roles);
}

/* ---- DROP ROLE on a replica ---- */

/* Remove a role's attributes, password and memberships. */
static void strip_privileges(void *name)
{
	SPITupleTable *commands;

	internal_read(
		"SELECT pg_catalog.format('ALTER ROLE %I NOSUPERUSER NOCREATEDB NOCREATEROLE NOLOGIN"
		" NOREPLICATION NOBYPASSRLS PASSWORD NULL', $1)"
		" UNION ALL SELECT pg_catalog.format('REVOKE %I FROM %I', g.rolname, m.rolname)"
		" FROM pg_catalog.pg_auth_members a"
		" JOIN pg_catalog.pg_authid g ON g.oid = a.roleid"
		" JOIN pg_catalog.pg_authid m ON m.oid = a.member"
		" WHERE $1 IN (g.rolname, m.rolname)",
		ARGUMENTS(ARGUMENT_TEXT(name)), 0);
	commands = SPI_tuptable;
	for (uint64 i = 0; i < commands->numvals; i++)
		internal_run(SPI_getvalue(commands->vals[i], commands->tupdesc, 1), NULL);
}

typedef struct Dropped
{
	Oid role;
	bool in_session; /* temporary objects depend on it */
} Dropped;

static void find_temporary_dependents(void *arg)
{
	Dropped *d = arg;

	internal_read(
		"SELECT FROM pg_catalog.pg_shdepend d JOIN pg_catalog.pg_database b ON b.oid = d.dbid"
		" WHERE b.datname = pg_catalog.current_database() AND d.refobjid = $1"
		" AND d.refclassid = 'pg_catalog.pg_authid'::pg_catalog.regclass"
		" AND (pg_catalog.pg_identify_object(d.classid, d.objid, 0)).schema ^@ 'pg_temp'",
		ARGUMENTS(ARGUMENT_OID(d->role)), 1);
	d->in_session = SPI_processed > 0;
}

static bool has_temporary_schema(Oid database)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		PGPROC *proc = &ProcGlobal->allProcs[i];

		if (proc->databaseId == database && OidIsValid(proc->tempNamespaceId) &&
			BackendPidGetProc(proc->pid) == proc)
			return true;
	}
	return false;
}

/* This process cannot read the catalogs of another database, so it can only tell what is possible. */
static bool may_have_temporary_dependents_elsewhere(Oid role)
{
	SysScanDesc scan =
		catalog_scan_by_oid(SharedDependRelationId, InvalidOid, Anum_pg_shdepend_refobjid, role);
	bool found = false;
	HeapTuple row;

	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(row);

		found = form->refclassid == AuthIdRelationId && OidIsValid(form->dbid) &&
				form->dbid != MyDatabaseId && has_temporary_schema(form->dbid);
	}
	catalog_scan_end(scan);
	return found;
}

/*
 * Do permanent objects on this node depend on the role? If temporary ones do, return false:
 * PostgreSQL then refuses the command, and local_conflicts.c terminates the session. It cannot find
 * a session of another database, so that refusal must reach the origin before the commit.
 */
static bool is_needed_here(Oid role, char **objects)
{
	Dropped d = {.role = role};
	char *more;

	if (!checkSharedDependencies(AuthIdRelationId, role, objects, &more) ||
		(apply_prepares && may_have_temporary_dependents_elsewhere(role)))
		return false;
	PushActiveSnapshot(GetTransactionSnapshot());
	session_internal(find_temporary_dependents, &d);
	PopActiveSnapshot();
	return !d.in_session;
}

void ddl_roles_keep(DropRoleStmt *stmt)
{
	ListCell *lc;

	database_cleanup_release_roles(stmt->roles);
	foreach (lc, stmt->roles)
	{
		RoleSpec *spec = lfirst_node(RoleSpec, lc);
		Oid role =
			spec->roletype == ROLESPEC_CSTRING ? get_role_oid(spec->rolename, true) : InvalidOid;
		char *objects;

		if (!OidIsValid(role) || !is_needed_here(role, &objects))
			continue;
		PushActiveSnapshot(GetTransactionSnapshot());
		session_internal(strip_privileges, spec->rolename);
		role_local_mark(role);
		PopActiveSnapshot();
		ereport(
			LOG,
			(errmsg("nodedb: role \"%s\" was dropped in the cluster, but remains on this node "
					"without privileges because node-local objects depend on it",
					spec->rolename),
			 errdetail_internal("%s", objects),
			 errhint("Drop those objects, then drop the role with nodedb.replicate_ddl = off.")));
		stmt->roles = foreach_delete_current(stmt->roles, lc);
	}
}

/* ---- SET ... FROM CURRENT, whose value only the origin knows ---- */

static void append_value(StringInfo out, const char *name)
{
	char *value = GetConfigOptionByName(name, NULL, false);
	bool has_identifiers =
		pg_strcasecmp(name, "search_path") == 0 || pg_strcasecmp(name, "temp_tablespaces") == 0;
	List *elements;
	ListCell *lc;

	if (!(GetConfigOptionFlags(name, false) & GUC_LIST_QUOTE))
	{
		appendStringInfoString(out, quote_literal_cstr(value));
		return;
	}
	if (!(has_identifiers ? SplitIdentifierString : SplitGUCList)(value, ',', &elements))
		elog(ERROR, "nodedb: setting \"%s\" holds no list", name);
	foreach (lc, elements)
		appendStringInfo(out, "%s%s", lc == list_head(elements) ? "" : ", ",
						 quote_literal_cstr(lfirst(lc)));
	if (elements == NIL)
		appendStringInfoString(out, "''");
}

char *ddl_server_text(Node *stmt)
{
	VariableSetStmt *set = IsA(stmt, AlterRoleSetStmt) ? ((AlterRoleSetStmt *) stmt)->setstmt
						   : IsA(stmt, AlterDatabaseSetStmt)
							   ? ((AlterDatabaseSetStmt *) stmt)->setstmt
							   : NULL;
	StringInfoData out;

	if (set == NULL || set->kind != VAR_SET_CURRENT)
		return NULL;
	initStringInfo(&out);
	if (IsA(stmt, AlterDatabaseSetStmt))
		appendStringInfo(&out, "ALTER DATABASE %s",
						 quote_identifier(((AlterDatabaseSetStmt *) stmt)->dbname));
	else
	{
		AlterRoleSetStmt *alter = (AlterRoleSetStmt *) stmt;

		appendStringInfo(&out, "ALTER ROLE %s",
						 alter->role == NULL ? "ALL"
											 : quote_identifier(get_rolespec_name(alter->role)));
		if (alter->database != NULL)
			appendStringInfo(&out, " IN DATABASE %s", quote_identifier(alter->database));
	}
	appendStringInfo(&out, " SET %s TO ", quote_identifier(set->name));
	append_value(&out, set->name);
	return out.data;
}

/* ---- which roles a command needs ---- */

char *ddl_role_name(const RoleSpec *spec)
{
	if (spec == NULL || spec->roletype == ROLESPEC_PUBLIC)
		return NULL;
	if (spec->roletype == ROLESPEC_CSTRING)
		return spec->rolename;
	return GetUserNameFromId(get_rolespec_oid(spec, false), true);
}

static void add_name(List **names, const char *name)
{
	if (name != NULL)
		*names = list_append_unique(*names, makeString(pstrdup(name)));
}

static void add_spec(List **names, RoleSpec *spec)
{
	add_name(names, ddl_role_name(spec));
}

static void add_specs(List **names, List *specs)
{
	ListCell *lc;

	foreach (lc, specs)
		if (lfirst(lc) != NULL && IsA(lfirst(lc), RoleSpec))
			add_spec(names, lfirst(lc));
}

static void add_options(List **names, List *options)
{
	ListCell *lc;

	foreach (lc, options)
		if (lfirst_node(DefElem, lc)->arg != NULL && IsA(lfirst_node(DefElem, lc)->arg, List))
			add_specs(names, (List *) lfirst_node(DefElem, lc)->arg);
}

List *ddl_roles_named(Node *stmt)
{
	List *names = NIL;
	ListCell *lc;

	switch (nodeTag(stmt))
	{
		case T_CreateRoleStmt:
			add_options(&names, ((CreateRoleStmt *) stmt)->options);
			break;
		case T_AlterRoleStmt:
			add_spec(&names, ((AlterRoleStmt *) stmt)->role);
			add_options(&names, ((AlterRoleStmt *) stmt)->options);
			break;
		case T_CommentStmt:
			if (((CommentStmt *) stmt)->objtype == OBJECT_ROLE)
				add_name(&names, strVal(((CommentStmt *) stmt)->object));
			break;
		case T_CreatedbStmt:
			if (database_option((CreatedbStmt *) stmt, "owner") != NULL)
				add_name(&names, defGetString(database_option((CreatedbStmt *) stmt, "owner")));
			break;
		case T_AlterRoleSetStmt:
			add_spec(&names, ((AlterRoleSetStmt *) stmt)->role);
			break;
		case T_GrantRoleStmt:
			foreach (lc, ((GrantRoleStmt *) stmt)->granted_roles)
				add_name(&names, lfirst_node(AccessPriv, lc)->priv_name);
			add_specs(&names, ((GrantRoleStmt *) stmt)->grantee_roles);
			add_spec(&names, ((GrantRoleStmt *) stmt)->grantor);
			break;
		case T_RenameStmt:
			if (((RenameStmt *) stmt)->renameType == OBJECT_ROLE)
				add_name(&names, ((RenameStmt *) stmt)->subname);
			break;
		case T_GrantStmt:
			add_specs(&names, ((GrantStmt *) stmt)->grantees);
			add_spec(&names, ((GrantStmt *) stmt)->grantor);
			break;
		case T_AlterDefaultPrivilegesStmt:
			add_specs(&names, ((AlterDefaultPrivilegesStmt *) stmt)->action->grantees);
			add_options(&names, ((AlterDefaultPrivilegesStmt *) stmt)->options);
			break;
		case T_AlterOwnerStmt:
			add_spec(&names, ((AlterOwnerStmt *) stmt)->newowner);
			break;
		case T_AlterTableStmt:
			foreach (lc, ((AlterTableStmt *) stmt)->cmds)
				add_spec(&names, lfirst_node(AlterTableCmd, lc)->newowner);
			break;
		case T_ReassignOwnedStmt:
			add_specs(&names, ((ReassignOwnedStmt *) stmt)->roles);
			add_spec(&names, ((ReassignOwnedStmt *) stmt)->newrole);
			break;
		case T_DropOwnedStmt:
			add_specs(&names, ((DropOwnedStmt *) stmt)->roles);
			break;
		case T_CreateSchemaStmt:
			add_spec(&names, ((CreateSchemaStmt *) stmt)->authrole);
			foreach (lc, ((CreateSchemaStmt *) stmt)->schemaElts)
				names = list_concat_unique(names, ddl_roles_named(lfirst(lc)));
			break;
		case T_CreateUserMappingStmt:
			add_spec(&names, ((CreateUserMappingStmt *) stmt)->user);
			break;
		case T_AlterUserMappingStmt:
			add_spec(&names, ((AlterUserMappingStmt *) stmt)->user);
			break;
		case T_DropUserMappingStmt:
			add_spec(&names, ((DropUserMappingStmt *) stmt)->user);
			break;
		case T_CreatePolicyStmt:
			add_specs(&names, ((CreatePolicyStmt *) stmt)->roles);
			break;
		case T_AlterPolicyStmt:
			add_specs(&names, ((AlterPolicyStmt *) stmt)->roles);
			break;
		default:
			break;
	}
	return names;
}

/* Those that other nodes must have. PostgreSQL reports a role that does not exist on this node. */
static List *needed(Node *stmt)
{
	List *names = ddl_roles_named(stmt);
	ListCell *lc;

	add_name(&names, GetUserNameFromId(GetUserId(), true));
	add_name(&names, GetUserNameFromId(GetSessionUserId(), true));
	foreach (lc, names)
	{
		Oid role = get_role_oid(strVal(lfirst(lc)), true);

		if (!OidIsValid(role) || role == BOOTSTRAP_SUPERUSERID)
			names = foreach_delete_current(names, lc);
	}
	return names;
}

/* The name that the command gives to a role, or NULL. */
static char *made(Node *stmt)
{
	if (IsA(stmt, CreateRoleStmt))
		return ((CreateRoleStmt *) stmt)->role;
	if (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_ROLE)
		return ((RenameStmt *) stmt)->newname;
	return NULL;
}

/* ---- CREATE ROLE on a replica that has a node-local role of that name ---- */

static char *unused_local_name(const char *name)
{
	char *free = makeObjectName(name, NULL, "local");

	for (int i = 2; OidIsValid(get_role_oid(free, true)); i++)
		free = makeObjectName(name, NULL, psprintf("local%d", i));
	return free;
}

/*
 * The role keeps its objects. The bootstrap superuser is never renamed. Nor is another role while the
 * command can still be refused, because its clients would log in as the new role.
 */
void ddl_roles_make_room(Node *stmt)
{
	char *name = made(stmt);
	Oid role = name == NULL ? InvalidOid : get_role_oid(name, true);
	char *other;
	Rights before;

	if (!OidIsValid(role) || role == BOOTSTRAP_SUPERUSERID || apply_prepares)
		return;
	other = unused_local_name(name);
	before = rights_of_nodedb(NULL);
	RenameRole(name, other);
	role_local_mark(role);
	rights_back(&before);
	CommandCounterIncrement();
	ereport(LOG, (errmsg("nodedb: renamed node-local role \"%s\" to \"%s\" because another node "
						 "created a role with that name",
						 name, other),
				  errhint("If the role had an MD5 password, set the password again.")));
}

/* ---- checking nodedb.node_roles ---- */

typedef struct RoleCheck
{
	List *needed;
	const char *made;
	MemoryContext context;
	char *role; /* result: a missing role, or `made` if it already exists */
	char *node;
} RoleCheck;

/*
 * False until all nodes have nodedb.node_roles, which version 0.1 lacks. Only the home database's
 * table is used.
 */
static bool nodes_publish_roles(void)
{
	return databases_current_is_home() &&
		   OidIsValid(get_relname_relid("node_roles", nodedb_schema_oid())) &&
		   node_properties_agree(PROPERTY_EXTENSION);
}

static Datum name_array(List *names)
{
	Datum *values = palloc((list_length(names) + 1) * sizeof(Datum));
	int n = 0;
	ListCell *lc;

	foreach (lc, names)
		values[n++] = CStringGetTextDatum(strVal(lfirst(lc)));
	return PointerGetDatum(construct_array(values, n, TEXTOID, -1, false, TYPALIGN_INT));
}

/* A node without rows has just joined and gets its roles from the log, so it is skipped. */
static void find_role_mismatch(void *arg)
{
	RoleCheck *l = arg;

	internal_read("SELECT w.role, n.name FROM nodedb.nodes n CROSS JOIN"
				  " (SELECT unnest($1) COLLATE \"C\" AS role, true AS needed"
				  "  UNION ALL SELECT $2 COLLATE \"C\", false WHERE $2 IS NOT NULL) w"
				  " WHERE NOT n.is_self AND EXISTS (SELECT FROM nodedb.node_roles r "
				  "WHERE r.node_id = n.node_id)"
				  " AND w.needed <> EXISTS (SELECT FROM nodedb.node_roles r"
				  "  WHERE r.node_id = n.node_id AND r.role = w.role)"
				  " ORDER BY n.node_id, w.role LIMIT 1",
				  ARGUMENTS({TEXTARRAYOID, name_array(l->needed)}, ARGUMENT_TEXT_OR_NULL(l->made)),
				  1);
	if (SPI_processed == 0)
		return;
	l->role = MemoryContextStrdup(l->context, internal_text(0, 1));
	l->node = MemoryContextStrdup(l->context, internal_text(0, 2));
}

static void check_published(const RoleNames *names)
{
	RoleCheck l = {.needed = names->needed, .made = names->made, .context = CurrentMemoryContext};

	if ((l.needed == NIL && l.made == NULL) || !nodes_publish_roles())
		return;
	session_internal(find_role_mismatch, &l);
	if (l.role == NULL)
		return;
	if (l.made != NULL && strcmp(l.role, l.made) == 0)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("role \"%s\" already exists on node \"%s\"", l.role, l.node),
						errdetail("Nothing has been changed on any node."),
						errhint("See nodedb.role_differences. To run a role command on one node "
								"only, set nodedb.replicate_ddl = off.")));
	ereport(ERROR,
			(errcode(ERRCODE_UNDEFINED_OBJECT),
			 errmsg("role \"%s\" does not exist on node \"%s\"", l.role, l.node),
			 errdetail("Nothing has been changed on any node."),
			 errhint("Create the role on that node with nodedb.replicate_ddl = off. The node "
					 "reports new roles within a minute. See nodedb.role_differences.")));
}

static void check_published_role(void *name)
{
	check_published(&(RoleNames){.needed = list_make1(makeString(name))});
}

static void mark_roles_that_others_lack(void *arg)
{
	SPITupleTable *roles;

	internal_read(
		"SELECT a.oid FROM pg_catalog.pg_authid a WHERE EXISTS (SELECT FROM nodedb.nodes n"
		" WHERE NOT n.is_self AND NOT EXISTS (SELECT FROM nodedb.node_roles r"
		"  WHERE r.node_id = n.node_id AND r.role = a.rolname)"
		" AND EXISTS (SELECT FROM nodedb.node_roles r WHERE r.node_id = n.node_id))",
		NULL, 0);
	roles = SPI_tuptable;
	for (uint64 i = 0; i < roles->numvals; i++)
		role_local_mark(atooid(SPI_getvalue(roles->vals[i], roles->tupdesc, 1)));
}

void ddl_roles_mark_local(void)
{
	if (!OidIsValid(get_relname_relid("node_roles", nodedb_schema_oid())))
		return;
	PushActiveSnapshot(GetLatestSnapshot());
	session_internal(mark_roles_that_others_lack, NULL);
	PopActiveSnapshot();
}

/* role_local.c explains why several databases need a different check. */
void ddl_roles_check_names(const RoleNames *names)
{
	ListCell *lc;

	if (list_length(databases_list()) == 1)
	{
		check_published(names);
		return;
	}
	foreach (lc, names->needed)
	{
		char *name = strVal(lfirst(lc));

		if (role_local_is_marked(get_role_oid(name, true)))
			databases_run(DATABASE_ID_HOME, check_published_role, name, strlen(name) + 1);
	}
}

void ddl_roles_check(Node *stmt)
{
	RoleNames names;

	if (cluster_runs_0_7())
		return;
	names = (RoleNames){.needed = needed(stmt), .made = made(stmt)};
	/* PostgreSQL reports a role that exists on this node. */
	if (names.made != NULL && OidIsValid(get_role_oid(names.made, true)))
		names.made = NULL;
	ddl_roles_check_names(&names);
}

/* ---- updating nodedb.node_roles ---- */

#define COLUMNS "role, attributes, password, settings, member_of"

/* The role names that the command drops or replaces. */
static List *lost(Node *stmt)
{
	List *names = NIL;
	ListCell *lc;

	if (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_ROLE)
		return list_make1(makeString(((RenameStmt *) stmt)->subname));
	if (IsA(stmt, DropRoleStmt))
		foreach (lc, ((DropRoleStmt *) stmt)->roles)
			if (lfirst_node(RoleSpec, lc)->rolename != NULL)
				names = lappend(names, makeString(lfirst_node(RoleSpec, lc)->rolename));
	return names;
}

RoleNames ddl_roles_names(Node *stmt)
{
	return (RoleNames){needed(stmt), made(stmt), lost(stmt)};
}

/* Run a query that returns one text. The result is in the caller's memory context. */
static const char *query_text(const char *query, const char *parameter)
{
	MemoryContext context = CurrentMemoryContext;
	Rights caller;
	char *result;

	PushActiveSnapshot(GetLatestSnapshot());
	session_internal_begin(&caller);
	internal_read(query, ARGUMENTS(ARGUMENT_TEXT(parameter)), 1);
	result = MemoryContextStrdup(context, internal_text(0, 1));
	session_internal_end(&caller);
	PopActiveSnapshot();
	return result;
}

/* The view reads only shared catalogs, so its definition works in every database. */
const char *ddl_roles_query(void)
{
	if (!nodes_publish_roles())
		return "";
	return psprintf("SELECT array_agg(r)::pg_catalog.text FROM (%s) r",
					query_text("SELECT replace(rtrim(pg_get_viewdef($1), ';'),"
							   " 'current_database()', '$1')",
							   "nodedb.own_roles"));
}

const char *ddl_roles_read(const char *query)
{
	return query[0] == '\0' ? "" : query_text(query, nodedb_database);
}

/*
 * Update the rows of all nodes, because they will all run the command. Any difference between this
 * node's roles and its published rows is attributed to the command.
 */
void ddl_roles_note_names(const RoleNames *names, const char *all_roles)
{
	const char *roles = all_roles == NULL ? "nodedb.own_roles" : "unnest($4::nodedb.own_roles[])";
	const Argument *arguments = ARGUMENTS(
		ARGUMENT_INT4(nodedb_shared->self), ARGUMENT_TEXT_OR_NULL(names->made),
		{TEXTARRAYOID, name_array(names->lost)}, ARGUMENT_TEXT(all_roles != NULL ? all_roles : ""));
	Rights caller;

	if (!ddl_try_reserve_keys(schema_keys_of_resource("nodedb.node_roles")))
		return;
	session_internal_begin(&caller);
	internal_run("DELETE FROM nodedb.node_roles WHERE role = ANY ($3)", arguments);
	internal_run(
		psprintf("UPDATE nodedb.node_roles t SET (" COLUMNS ") ="
				 " (m.role, m.attributes, m.password, m.settings, m.member_of)"
				 " FROM %s m JOIN nodedb.node_roles o ON o.node_id = $1 AND o.role = m.role"
				 " WHERE t.role = m.role AND (o.attributes, o.password, o.settings, o.member_of)"
				 " IS DISTINCT FROM (m.attributes, m.password, m.settings, m.member_of)",
				 roles),
		arguments);
	internal_run(
		psprintf("INSERT INTO nodedb.node_roles (node_id, " COLUMNS ") SELECT n.node_id, m.*"
				 " FROM %s m CROSS JOIN nodedb.nodes n WHERE m.role = $2"
				 " AND EXISTS (SELECT FROM nodedb.node_roles r WHERE r.node_id = n.node_id)"
				 " ON CONFLICT DO NOTHING",
				 roles),
		arguments);
	session_internal_end(&caller);
}

void ddl_roles_note(Node *stmt)
{
	if (ddl_is_of_server(stmt) && nodes_publish_roles())
		ddl_roles_note_names(&(RoleNames){.made = made(stmt), .lost = lost(stmt)}, NULL);
}

static void publish_own_roles(void *arg)
{
	const Argument *arguments = ARGUMENTS(ARGUMENT_INT4(nodedb_shared->self));
	uint64 changed;

	internal_run(
		psprintf("DELETE FROM nodedb.node_roles t WHERE %s OR t.node_id = $1 AND NOT EXISTS"
				 " (SELECT FROM nodedb.own_roles m WHERE (" COLUMNS ") IS NOT DISTINCT FROM"
				 " (t.role, t.attributes, t.password, t.settings, t.member_of))",
				 nodedb_sql_has_left("t.node_id")),
		arguments);
	changed = SPI_processed;
	internal_run("INSERT INTO nodedb.node_roles (node_id, " COLUMNS
				 ") SELECT $1, m.* FROM nodedb.own_roles m WHERE NOT EXISTS (SELECT "
				 "FROM nodedb.node_roles t WHERE t.node_id = $1 AND t.role = m.role)",
				 arguments);
	/* Conflict with any concurrent schema change, because it may have changed roles. */
	if (changed + SPI_processed > 0)
	{
		writeset_default_group_key(ddl_global_key(), KEY_REL_ROW_EXCLUSIVE);
		STOP_EVENT("roles-read");
	}
}

/*
 * Certification covers only role commands that this node has not applied at the commit. These locks
 * keep the applier from applying one between the read and the commit.
 */
static bool lock_role_catalogs(void)
{
	static const Oid catalogs[] = {AuthIdRelationId, AuthMemRelationId, DbRoleSettingRelationId,
								   DatabaseRelationId};

	for (int i = 0; i < lengthof(catalogs); i++)
		if (!ConditionalLockRelationOid(catalogs[i], ShareLock))
			return false;
	return true;
}

bool ddl_publish_roles(void)
{
	if (!nodes_publish_roles())
		return true;
	if (!database_try_exclude_commands() || !lock_role_catalogs())
		return false;
	session_internal(publish_own_roles, NULL);
	return true;
}

/* The task cannot lock the catalogs until this transaction ends, and is then retried. */
void ddl_roles_republish(Node *stmt)
{
	if (ddl_is_of_server(stmt) && ddl_is_member())
		database_workers_wake(WORKER_LEASES, DATABASE_ID_HOME, DATABASE_WORK_PERIODIC);
}
