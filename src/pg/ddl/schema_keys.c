/*
 * schema_keys.c: computes the keys that order a schema change against the others.
 *
 * A node that was down replays a command at its commit, after everything that has committed since
 * the command ran. The schema lock of a database keeps that database's catalogs unchanged for so
 * long. The shared catalogs have keys for single roles and databases instead, so that migrations of
 * several databases can create roles and grant privileges at the same time.
 *
 * Invariants:
 * 1. If one command can change the result of another's replay, their keys conflict.
 * 2. Every command has the global key. Release 0.6 knows no other and takes it exclusively, and so
 *    does this file until all members run 0.7.
 * 3. A key is computed from names, which are the same on all nodes. A name has its key whether or
 *    not the object exists.
 */
#include "schema_keys.h"

#include "ddl_internal.h"
#include "ddl/database/database_create.h"
#include "ddl/role/roles.h"

#include "capture/value_names.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "util/catalog_scan.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_shdepend.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/catcache.h"
#include "utils/syscache.h"

/* Commands that change a thing in ways that commute take CHANGES. They exclude only its users. */
#define USES KEY_REL_SHARE
#define CHANGES KEY_REL_ROW_EXCLUSIVE
#define REPLACES KEY_REL_EXCLUSIVE

/* What a key stands for. The values seed the hashes, so all releases must agree on them. */
typedef enum Subject
{
	RESOURCE = 1,
	DATABASE_SCHEMA = 2, /* the catalogs of one database */
	DATABASE_NAME = 3,	 /* which database has the name, if any */
	DATABASE_ROW = 4,	 /* its row in pg_database */
	DATABASE_RIGHTS = 5, /* what ordinary roles may do with it */
	DATABASE_COMMENT = 6,
	ROLE_NAME = 7,	 /* which role has the name, if any */
	ROLE_ROW = 8,	 /* its row in pg_authid */
	ROLE_RIGHTS = 9, /* its attributes, and the roles that it is a direct or indirect member of */
	ROLE_COMMENT = 10,
	ROLE_SHARED_OBJECTS = 11, /* the objects in shared catalogs that depend on it */
	MEMBERSHIP = 12,		  /* of one role in another */
	SETTINGS = 13			  /* a row of pg_db_role_setting */
} Subject;

#define SHARED_CATALOGS "the shared catalogs"

typedef struct Keys
{
	List *list;
	bool needs_cluster; /* the command's effects are too wide for single keys */
} Keys;

static void add_key(Keys *keys, uint64 hash, uint8 mode)
{
	EntryKey *key = palloc(sizeof(EntryKey));

	*key = (EntryKey){.hash = hash, .mode = mode};
	keys->list = lappend(keys->list, key);
}

/* A NULL name stands for all roles or databases, as in ALTER ROLE ALL. */
static uint64 hash_name(const char *name, uint64 seed)
{
	const char *text = name != NULL ? name : "";

	return nd_checksum(text, strlen(text) + 1, seed);
}

static void add(Keys *keys, Subject subject, const char *name, uint8 mode)
{
	add_key(keys, hash_name(name, subject), mode);
}

static void replace_pair(Keys *keys, Subject subject, const char *first, const char *second)
{
	add_key(keys, hash_name(second, hash_name(first, subject)), REPLACES);
}

uint64 schema_keys_database(void)
{
	return hash_name(psprintf("%u", databases_current_id()), DATABASE_SCHEMA);
}

/* ---- roles ---- */

/* Whether this transaction has created the role. Others cannot have given it any privilege. */
static bool is_new_role(Oid role)
{
	HeapTuple row = SearchSysCacheCopy1(AUTHOID, ObjectIdGetDatum(role));

	return HeapTupleIsValid(row) && (row->t_data->t_infomask & HEAP_UPDATED) == 0 &&
		   TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
}

/* Whether a membership in the role cannot matter to the commands of other transactions. */
static bool confers_nothing(const char *name)
{
	Oid role = get_role_oid(name, true);
	CatCList *groups = SearchSysCacheList1(AUTHMEMMEMROLE, ObjectIdGetDatum(role));
	bool is_in_group = groups->n_members > 0;

	ReleaseSysCacheList(groups);
	return !is_in_group && is_new_role(role);
}

/* The role, followed by its direct and indirect members. */
static List *with_members(Oid first)
{
	List *roles = list_make1_oid(first);

	for (int i = 0; i < list_length(roles); i++)
	{
		Oid role = list_nth_oid(roles, i);
		CatCList *rows = SearchSysCacheList1(AUTHMEMROLEMEM, ObjectIdGetDatum(role));
		bool is_new = rows->n_members > 0 && is_new_role(role);

		for (int k = 0; k < rows->n_members; k++)
		{
			Oid member = ((Form_pg_auth_members) GETSTRUCT(&rows->members[k]->tuple))->member;

			/* From PostgreSQL 16 on, a role's creator is a member that inherits nothing. */
			if (!is_new || (!superuser_arg(member) && has_privs_of_role(member, role)))
				roles = list_append_unique_oid(roles, member);
		}
		ReleaseSysCacheList(rows);
	}
	return roles;
}

/*
 * The role gains or loses rights, and so do its members. A gain matters too, because it can change
 * a grantor or the schema in which a name is found. Memberships give a superuser nothing.
 */
static void change_rights(Keys *keys, const char *name, bool by_membership)
{
	Oid role = name != NULL ? get_role_oid(name, true) : InvalidOid;
	List *roles;
	ListCell *cell;

	if (!OidIsValid(role))
		return;
	roles = with_members(role);
	if (by_membership && list_length(roles) == 1 && superuser_arg(role))
	{
		add(keys, ROLE_RIGHTS, name, USES);
		return;
	}
	foreach (cell, roles)
		add(keys, ROLE_RIGHTS, GetUserNameFromId(lfirst_oid(cell), true), CHANGES);
}

static void change_membership(Keys *keys, const char *group, const char *member, bool is_harmless)
{
	replace_pair(keys, MEMBERSHIP, group, member);
	add(keys, ROLE_RIGHTS, group, USES);
	if (!is_harmless)
		change_rights(keys, member, true);
}

static void change_members(Keys *keys, const char *group, List *members, bool is_harmless)
{
	ListCell *cell;

	foreach (cell, members)
		change_membership(keys, group, ddl_role_name(lfirst(cell)), is_harmless);
}

static bool is_option(const DefElem *option, const char *name)
{
	return strcmp(option->defname, name) == 0;
}

static void create_role(Keys *keys, const CreateRoleStmt *stmt)
{
	bool is_in_group = false;
	ListCell *cell;
	ListCell *group;

	add(keys, ROLE_NAME, stmt->role, REPLACES);
	foreach (cell, stmt->options)
		if (is_option(lfirst(cell), "addroleto"))
			foreach (group, (List *) lfirst_node(DefElem, cell)->arg)
			{
				change_membership(keys, ddl_role_name(lfirst(group)), stmt->role, true);
				is_in_group = true;
			}
	foreach (cell, stmt->options)
		if (is_option(lfirst(cell), "rolemembers") || is_option(lfirst(cell), "adminmembers"))
			change_members(keys, stmt->role, (List *) lfirst_node(DefElem, cell)->arg,
						   !is_in_group);
}

static void alter_role(Keys *keys, const AlterRoleStmt *stmt)
{
	const char *name = ddl_role_name(stmt->role);
	ListCell *cell;

	add(keys, ROLE_ROW, name, REPLACES);
	foreach (cell, stmt->options)
	{
		DefElem *option = lfirst_node(DefElem, cell);

		if (is_option(option, "rolemembers"))
			change_members(keys, name, (List *) option->arg, false);
		/* A replay does not log in. */
		else if (!is_option(option, "password") && !is_option(option, "validUntil") &&
				 !is_option(option, "canlogin") && !is_option(option, "connectionlimit"))
			change_rights(keys, name, false);
	}
}

static void grant_role(Keys *keys, const GrantRoleStmt *stmt)
{
	ListCell *cell;

	keys->needs_cluster |= !stmt->is_grant && stmt->behavior == DROP_CASCADE;
	add(keys, ROLE_SHARED_OBJECTS, GetUserNameFromId(GetUserId(), false), CHANGES);
	if (stmt->grantor != NULL)
		add(keys, ROLE_RIGHTS, ddl_role_name(stmt->grantor), USES);
	foreach (cell, stmt->granted_roles)
	{
		const char *group = lfirst_node(AccessPriv, cell)->priv_name;

		if (group != NULL)
			change_members(keys, group, stmt->grantee_roles, confers_nothing(group));
	}
}

static void drop_roles(Keys *keys, const DropRoleStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->roles)
	{
		add(keys, ROLE_NAME, ddl_role_name(lfirst(cell)), REPLACES);
		change_rights(keys, ddl_role_name(lfirst(cell)), false);
	}
}

/* ---- databases ---- */

static void use_database(Keys *keys, const char *name)
{
	if (name == NULL)
		return;
	add(keys, DATABASE_NAME, name, USES);
	if (!superuser())
		add(keys, DATABASE_RIGHTS, name, USES);
}

/* A new privilege on a database can only make a refused command succeed, and none is replayed. */
static void alter_database(Keys *keys, const char *name, bool removes_rights)
{
	use_database(keys, name);
	add(keys, DATABASE_ROW, name, REPLACES);
	if (removes_rights)
		add(keys, DATABASE_RIGHTS, name, CHANGES);
}

/* The choice of a new database's OID depends on the databases that exist. */
static void create_or_drop_database(Keys *keys, const char *name)
{
	add(keys, DATABASE_NAME, name, REPLACES);
	add(keys, RESOURCE, "the OIDs of databases", REPLACES);
}

static void create_database(Keys *keys, const CreatedbStmt *stmt)
{
	create_or_drop_database(keys, stmt->dbname);
	use_database(keys, database_template_name(stmt));
	add(keys, DATABASE_ROW, database_template_name(stmt), USES);
	add(keys, DATABASE_COMMENT, database_template_name(stmt), USES);
	add(keys, ROLE_SHARED_OBJECTS, GetUserNameFromId(GetUserId(), false), CHANGES);
}

static void grant_on_shared_objects(Keys *keys, const GrantStmt *stmt)
{
	ListCell *cell;

	if (stmt->objtype == OBJECT_DATABASE)
		foreach (cell, stmt->objects)
			alter_database(keys, strVal(lfirst(cell)), !stmt->is_grant);
	else if (stmt->objtype == OBJECT_PARAMETER_ACL)
	{
		add(keys, RESOURCE, "privileges on settings", REPLACES);
		keys->needs_cluster |= !stmt->is_grant;
	}
}

/* DROP OWNED and REASSIGN OWNED also change the shared objects that depend on the role. */
static void disown_shared_objects(Keys *keys, const char *name, const RoleSpec *heir)
{
	SysScanDesc scan;
	HeapTuple row;
	Oid role = name != NULL ? get_role_oid(name, true) : InvalidOid;

	add(keys, ROLE_SHARED_OBJECTS, name, USES);
	scan = catalog_scan_by_oid(SharedDependRelationId, SharedDependDependerIndexId,
							   Anum_pg_shdepend_dbid, InvalidOid);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(row);

		if (form->refclassid != AuthIdRelationId || form->refobjid != role)
			continue;
		if (form->classid == DatabaseRelationId)
			alter_database(keys, get_database_name(form->objid), true);
		else
			keys->needs_cluster = true;
		add(keys, RESOURCE, SHARED_CATALOGS, CHANGES);
		if (heir != NULL)
			add(keys, ROLE_SHARED_OBJECTS, ddl_role_name(heir), CHANGES);
	}
	catalog_scan_end(scan);
}

static void disown(Keys *keys, List *roles, const RoleSpec *heir)
{
	ListCell *cell;

	foreach (cell, roles)
		disown_shared_objects(keys, ddl_role_name(lfirst(cell)), heir);
}

/* ---- commands ---- */

static void rename_shared_object(Keys *keys, const RenameStmt *stmt)
{
	Subject subject = stmt->renameType == OBJECT_ROLE ? ROLE_NAME : DATABASE_NAME;

	if (stmt->renameType != OBJECT_ROLE && stmt->renameType != OBJECT_DATABASE)
		return;
	add(keys, subject, stmt->subname, REPLACES);
	add(keys, subject, stmt->newname, REPLACES);
	/* A change of a group has the keys of its members under their old names. */
	if (stmt->renameType == OBJECT_ROLE)
		add(keys, ROLE_RIGHTS, stmt->subname, REPLACES);
}

static void comment_on_shared_object(Keys *keys, const CommentStmt *stmt)
{
	if (stmt->objtype == OBJECT_ROLE)
		add(keys, ROLE_COMMENT, strVal(stmt->object), REPLACES);
	else if (stmt->objtype == OBJECT_DATABASE)
	{
		use_database(keys, strVal(stmt->object));
		add(keys, DATABASE_COMMENT, strVal(stmt->object), REPLACES);
	}
}

static void change_settings(Keys *keys, const RoleSpec *role, const char *database)
{
	use_database(keys, database);
	replace_pair(keys, SETTINGS, ddl_role_name(role), database);
}

static void add_changes(Keys *keys, Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateRoleStmt:
			create_role(keys, (CreateRoleStmt *) stmt);
			break;
		case T_AlterRoleStmt:
			alter_role(keys, (AlterRoleStmt *) stmt);
			break;
		case T_GrantRoleStmt:
			grant_role(keys, (GrantRoleStmt *) stmt);
			break;
		case T_DropRoleStmt:
			drop_roles(keys, (DropRoleStmt *) stmt);
			break;
		case T_AlterRoleSetStmt:
			change_settings(keys, ((AlterRoleSetStmt *) stmt)->role,
							((AlterRoleSetStmt *) stmt)->database);
			break;
		case T_AlterDatabaseSetStmt:
			change_settings(keys, NULL, ((AlterDatabaseSetStmt *) stmt)->dbname);
			break;
		case T_AlterDatabaseStmt:
			alter_database(keys, ((AlterDatabaseStmt *) stmt)->dbname, false);
			break;
		case T_AlterOwnerStmt:
			if (((AlterOwnerStmt *) stmt)->objectType == OBJECT_DATABASE)
				alter_database(keys, strVal(((AlterOwnerStmt *) stmt)->object), true);
			break;
		case T_CreatedbStmt:
			create_database(keys, (CreatedbStmt *) stmt);
			break;
		case T_DropdbStmt:
			create_or_drop_database(keys, ((DropdbStmt *) stmt)->dbname);
			break;
		case T_GrantStmt:
			grant_on_shared_objects(keys, (GrantStmt *) stmt);
			break;
		case T_RenameStmt:
			rename_shared_object(keys, (RenameStmt *) stmt);
			break;
		case T_CommentStmt:
			comment_on_shared_object(keys, (CommentStmt *) stmt);
			break;
		case T_DropOwnedStmt:
			disown(keys, ((DropOwnedStmt *) stmt)->roles, NULL);
			break;
		case T_ReassignOwnedStmt:
			disown(keys, ((ReassignOwnedStmt *) stmt)->roles,
				   ((ReassignOwnedStmt *) stmt)->newrole);
			break;
		case T_AlterExtensionStmt:
			/* New databases get the home database's version. */
			keys->needs_cluster |= strcmp(ddl_extension_name(stmt), "nodedb") == 0;
			break;
		default:
			break;
	}
}

static bool is_server_command(Node *stmt)
{
	return IsA(stmt, CreatedbStmt) || IsA(stmt, DropdbStmt) || ddl_is_of_server(stmt);
}

/* Whether PostgreSQL checks the rights of the roles that the command names, such as a new owner. */
static bool checks_named_roles(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateSchemaStmt:
			return !superuser() || ((CreateSchemaStmt *) stmt)->schemaElts != NIL;
		case T_GrantStmt:
			return !((GrantStmt *) stmt)->is_grant;
		case T_CreateRoleStmt:
		case T_GrantRoleStmt:
		case T_CreatePolicyStmt:
		case T_AlterPolicyStmt:
		case T_AlterDefaultPrivilegesStmt:
			return false;
		default:
			return !superuser();
	}
}

static void use_named_roles(Keys *keys, Node *stmt)
{
	bool is_of_server = is_server_command(stmt);
	bool checks_rights = checks_named_roles(stmt);
	ListCell *cell;

	foreach (cell, ddl_roles_named(stmt))
	{
		add(keys, ROLE_NAME, strVal(lfirst(cell)), USES);
		if (checks_rights)
			add(keys, ROLE_RIGHTS, strVal(lfirst(cell)), USES);
		if (is_of_server)
			add(keys, ROLE_SHARED_OBJECTS, strVal(lfirst(cell)), CHANGES);
	}
}

/* A replay runs as these roles. One that is gone has no name, and no replay uses it. */
static void use_session(Keys *keys)
{
	const Oid roles[] = {GetUserId(), GetSessionUserId()};
	ListCell *cell;

	for (int i = 0; i < (roles[0] == roles[1] ? 1 : 2); i++)
	{
		const char *name = GetUserNameFromId(roles[i], true);

		add(keys, ROLE_NAME, name, USES);
		add(keys, ROLE_RIGHTS, name, USES);
	}
	if (databases_current_is_replicated())
		use_database(keys, get_database_name(MyDatabaseId));
	/* The command is the last point at which these are checked (value_names.h). */
	foreach (cell, value_names_unsettled_roles())
		add(keys, ROLE_NAME, lfirst(cell), USES);
}

/* Any command ends the checks of the names in the transaction's earlier rows (value_names.h). */
bool schema_keys_need_database(Node *stmt)
{
	return stmt == NULL || !is_server_command(stmt) || value_names_are_used();
}

List *schema_keys_of_command(Node *stmt)
{
	Keys keys = {0};

	if (!cluster_runs_0_7())
		return schema_keys_of_cluster();
	add_key(&keys, ddl_global_key(), GLOBAL_KEY_SHARED);
	if (schema_keys_need_database(stmt))
		add_key(&keys, schema_keys_database(), REPLACES);
	use_session(&keys);
	if (stmt != NULL)
	{
		use_named_roles(&keys, stmt);
		add_changes(&keys, stmt);
		if (is_server_command(stmt))
			add(&keys, RESOURCE, SHARED_CATALOGS, CHANGES);
	}
	return keys.needs_cluster ? schema_keys_of_cluster() : keys.list;
}

List *schema_keys_of_cluster(void)
{
	Keys keys = {0};

	add_key(&keys, ddl_global_key(), GLOBAL_KEY_ALONE);
	return keys.list;
}

List *schema_keys_of_shared_query(void)
{
	Keys keys = {0};

	add(&keys, RESOURCE, SHARED_CATALOGS, USES);
	return keys.list;
}

List *schema_keys_of_resource(const char *name)
{
	Keys keys = {0};

	add(&keys, RESOURCE, name, REPLACES);
	return keys.list;
}

static bool contains_key(const List *keys, const EntryKey *wanted)
{
	ListCell *cell;

	foreach (cell, keys)
		if (((EntryKey *) lfirst(cell))->hash == wanted->hash &&
			((EntryKey *) lfirst(cell))->mode == wanted->mode)
			return true;
	return false;
}

bool schema_keys_contain(const List *keys, const List *wanted)
{
	ListCell *cell;

	foreach (cell, wanted)
		if (!contains_key(keys, lfirst(cell)))
			return false;
	return true;
}
