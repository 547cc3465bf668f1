/*
 * own_access.c: stores and follows a dump's note that the shards differ in access (own_access.h).
 */
#include "own_access.h"

#include "ddl/ddl_internal.h"
#include "ddl/restore_local.h"
#include "placement.h"
#include "shard_tree.h"
#include "util/relation_name.h"

#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "commands/seclabel.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#define NOTE_SEPARATOR "; "

static void set_label(const char *kind, Oid shard, const char *label)
{
	ddl_run(psprintf("SECURITY LABEL FOR " PLACEMENT_PROVIDER " ON %s %s IS %s", kind,
					 relation_qualified_name(shard), quote_literal_cstr(label)));
}

static bool restore_label(const SecLabelStmt *stmt)
{
	const char *end = stmt->label != NULL ? strstr(stmt->label, NOTE_SEPARATOR) : NULL;
	NdGroupId group =
		end != NULL ? placement_of_label(pnstrdup(stmt->label, end - stmt->label)) : 0;
	Oid shard;

	if (stmt->objtype != OBJECT_TABLE || stmt->provider == NULL || group == 0 ||
		strcmp(stmt->provider, PLACEMENT_PROVIDER) != 0 ||
		!shard_tree_is_access_note(end + strlen(NOTE_SEPARATOR)))
		return false;
	shard = RangeVarGetRelid(makeRangeVarFromNameList((List *) stmt->object), NoLock, false);
	set_label("TABLE", shard, placement_label(group));
	if (shard_tree_is_supported())
		set_label("TYPE", shard, end + strlen(NOTE_SEPARATOR));
	return true;
}

/* Returns the shards whose note begins with this text. */
static List *find_notes(Oid relid, const char *text)
{
	List *shards = NIL;
	ListCell *cell;

	foreach (cell, shard_tree_is_sharded(relid) ? find_inheritance_children(relid, NoLock) : NIL)
	{
		ObjectAddress type = {TypeRelationId, get_rel_type_id(lfirst_oid(cell)), 0};
		const char *note = GetSecurityLabel(&type, PLACEMENT_PROVIDER);

		if (note != NULL && strncmp(note, text, strlen(text)) == 0)
			shards = lappend_oid(shards, lfirst_oid(cell));
	}
	return shards;
}

/* Run and record the command as release 0.6 does, so that every node leaves out the shards. */
static void run_without_shards(UtilityCall *call)
{
	static const bool has_mark = false;
	const bool *outer_mark = shard_tree_replayed_mark;

	PG_TRY();
	{
		shard_tree_replayed_mark = &has_mark;
		utility_next(call);
	}
	PG_FINALLY();
	{
		shard_tree_replayed_mark = outer_mark;
	}
	PG_END_TRY();
}

static bool is_owner(const RoleSpec *role, Oid relid)
{
	FormData_pg_class table;

	return role->roletype != ROLESPEC_PUBLIC && nodedb_pg_class(relid, &table) &&
		   get_rolespec_oid(role, true) == table.relowner;
}

/* A dump names one table and one role at a time, and revokes only from the owner. */
static bool restore_privileges(UtilityCall *call, const GrantStmt *stmt)
{
	Oid relid;

	if (stmt->objtype != OBJECT_TABLE || stmt->targtype != ACL_TARGET_OBJECT ||
		list_length(stmt->objects) != 1 || list_length(stmt->grantees) != 1)
		return false;
	relid = RangeVarGetRelid(linitial(stmt->objects), NoLock, true);
	if (find_notes(relid, SHARD_TREE_OWN_PRIVILEGES) == NIL ||
		!(stmt->is_grant || is_owner(linitial(stmt->grantees), relid)))
		return false;
	run_without_shards(call);
	return true;
}

static bool restore_row_security(UtilityCall *call, const AlterTableStmt *stmt)
{
	List *shards;
	ListCell *cell;

	if (list_length(stmt->cmds) != 1 ||
		linitial_node(AlterTableCmd, stmt->cmds)->subtype != AT_EnableRowSecurity)
		return false;
	shards =
		find_notes(RangeVarGetRelid(stmt->relation, NoLock, true), SHARD_TREE_OWN_ROW_SECURITY);
	if (shards == NIL)
		return false;
	run_without_shards(call);
	foreach (cell, shards)
		set_label("TYPE", lfirst_oid(cell), SHARD_TREE_OWN_PRIVILEGES);
	return true;
}

bool own_access_restore(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;

	if (IsA(stmt, SecLabelStmt))
		return restore_label((SecLabelStmt *) stmt);
	if (IsA(stmt, GrantStmt))
		return restore_is_running() && restore_privileges(call, (GrantStmt *) stmt);
	return IsA(stmt, AlterTableStmt) && restore_is_running() &&
		   restore_row_security(call, (AlterTableStmt *) stmt);
}
