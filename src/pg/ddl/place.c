/*
 * place.c: SECURITY LABEL FOR nodedb ON TABLE ... IS 'group 3' as the schema change that gives a table another data group; nodedb.place_table() issues it, and
 * behind CREATE TABLE nodedb.default_data_group does.
 *
 * It is a command of PostgreSQL's own, so it travels, is recorded and replayed like any other, and pg_dump writes it: what is restored has its place again. Other
 * labels of the provider are a matter of the node (scope.c).
 *
 * Invariants:
 * 1. At the origin and on replicas the table is locked ACCESS EXCLUSIVE before the label is set: whoever has changed, locked or read it has ended by then, and has gone
 *    through the old group's log, or has lost; whoever comes behind finds the new group.
 * 2. Sessions hear of a new group by an invalidation of the table.
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "gather.h"
#include "place_schema.h"

#include "capture/parts.h"
#include "placement.h"
#include "session/read.h"
#include "session/session.h"
#include "shard_tree.h"
#include "shmem.h"

#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "commands/seclabel.h"
#include "commands/tablecmds.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "util/process_mode.h"
#include "util/relation_name.h"
#include "capture/writeset_internal.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/varlena.h"

PG_FUNCTION_INFO_V1(nodedb_place_table);
PG_FUNCTION_INFO_V1(nodedb_table_group);
PG_FUNCTION_INFO_V1(nodedb_create_reference_table);

bool
ddl_is_placement(SecLabelStmt *stmt)
{
	Oid			relid;

	if (stmt->objtype != OBJECT_TABLE || (stmt->provider != NULL && strcmp(stmt->provider, PLACEMENT_PROVIDER) != 0))
		return false;
	if (stmt->label != NULL)
		return placement_of_label(stmt->label) != 0;
	/* without a label: back in the default group */
	relid = RangeVarGetRelid(makeRangeVarFromNameList((List *) stmt->object), NoLock, true);
	return OidIsValid(relid) && ddl_relation_scope(relid) == DDL_CLUSTER;
}

bool
ddl_places(Node *stmt)
{
	return (IsA(stmt, SecLabelStmt) && ddl_is_placement((SecLabelStmt *) stmt)) || (IsA(stmt, CallStmt) && shard_tree_is_sharding_call((CallStmt *) stmt));
}

/* PostgreSQL's own lock for a label is a weaker one. */
void
ddl_placement_lock(SecLabelStmt *stmt)
{
	if (ddl_is_placement(stmt))
		(void) RangeVarGetRelidExtended(makeRangeVarFromNameList((List *) stmt->object), AccessExclusiveLock, 0, RangeVarCallbackOwnsRelation, NULL);
}

static void
check_reference_support(void)
{
	if (pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_META]) < WIRE_META_FORMAT_PLACEMENT)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot create a reference table until all nodes run nodedb 0.6 or later"),
				 errhint("Upgrade the remaining nodes.")));
}

static void
placement_check(const ObjectAddress *object, const char *label)
{
	NdGroupId	group = placement_of_label(label);

	if (object->classId == NamespaceRelationId && group != 0 && strcmp(label, PLACEMENT_REFERENCE) != 0)
	{
		place_schema_check(object->objectId, group);
		return;
	}
	if (object->classId != RelationRelationId || object->objectSubId != 0 || !nodedb_relid_is_distributed(object->objectId))
	{
		if (group != 0)
			ereport(ERROR,
					(errcode(ERRCODE_WRONG_OBJECT_TYPE),
					 errmsg("only a replicated table can be placed in a data group"),
					 errhint("To place all partitions of a partitioned table, use nodedb.place_table().")));
		return;
	}
	if (label != NULL && group == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("security label \"%s\" is not valid for a replicated table", label),
				 errhint("Use a label such as 'group 2' to choose a data group, or NULL for the default group. See also nodedb.place_table().")));
	if (get_rel_namespace(object->objectId) == nodedb_schema_oid())
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("nodedb's own tables must stay in group %d", PLACEMENT_DEFAULT)));
	if (group > placement_groups() && !apply_active)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("there is no data group %u in this cluster", group),
				 errdetail("The cluster has data groups 1 to %u.", placement_groups()),
				 errhint("See nodedb.groups. To restore a dump into a cluster with fewer data groups, use pg_restore --no-security-labels.")));
	if (label != NULL && strcmp(label, PLACEMENT_REFERENCE) == 0 && !apply_active)
		check_reference_support();
	CacheInvalidateRelcacheByRelid(object->objectId);
}

static char *
label_command(Oid relid, const char *label)
{
	return psprintf("SECURITY LABEL FOR " PLACEMENT_PROVIDER " ON TABLE %s IS %s",
					quote_qualified_identifier(get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid)), quote_literal_cstr(label));
}

static char *
command(Oid relid, NdGroupId group)
{
	return label_command(relid, placement_label(group));
}

/* ---- tables that are made ---- */

static NdGroupId
group_of_new(Oid relid)
{
	uint32		groups = Max(placement_groups(), 1);
	NdGroupId	of_schema = place_schema_group_of_new(relid);

	if (of_schema != 0)
		return of_schema;
	if (nodedb_default_data_group == 0)
		return (NdGroupId) (1 + writeset_relation_hash(get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid)) % groups);
	if (nodedb_default_data_group > groups)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("there is no data group %d in this cluster", nodedb_default_data_group),
				 errhint("Set nodedb.default_data_group to an existing data group.")));
	return (NdGroupId) nodedb_default_data_group;
}

void
ddl_placement_of_new(DdlCommand *c)
{
	ListCell   *lc;

	if (!IsA(c->stmt, CreateStmt) && !IsA(c->stmt, CreateTableAsStmt))
		return;
	foreach(lc, c->created)
	{
		ObjectAddress *object = lfirst(lc);
		NdGroupId	group;

		/* An event trigger may have given it away: then it is the new owner's affair. */
		if (object->classId != RelationRelationId || object->objectSubId != 0 || !nodedb_relid_is_distributed(object->objectId) ||
			!object_ownercheck(RelationRelationId, object->objectId, GetUserId()))
			continue;
		group = group_of_new(object->objectId);
		if (group == PLACEMENT_DEFAULT)
			continue;
		parts_add_placement_key(KEY_REL_ACCESS_EXCLUSIVE);
		gather_keep(object->objectId);
		ddl_record_command(command(object->objectId, group));
		placement_check(object, placement_label(group));
		SetSecurityLabel(object, PLACEMENT_PROVIDER, placement_label(group));
		CommandCounterIncrement();
	}
}

/* ---- labels of the provider ---- */

static void
check_label(const ObjectAddress *object, const char *label)
{
	if (object->classId == RelationRelationId && object->objectSubId > 0 && get_rel_relkind(object->objectId) == RELKIND_PARTITIONED_TABLE &&
		shard_tree_parse_label(label) != NIL && shard_tree_is_supported())
		return;
	if (object->classId == TypeRelationId && shard_tree_is_access_note(label) && shard_tree_is_supported() &&
		nodedb_relid_is_distributed(get_typ_typrelid(object->objectId)))
		return;
	placement_check(object, label);
	if (label != NULL && strcmp(label, PLACEMENT_LOCAL) != 0 && placement_of_label(label) == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("security label \"%s\" is not valid for provider \"%s\"", label, PLACEMENT_PROVIDER),
				 errhint("Use 'local' to mark the object as node-local, or NULL to mark it as replicated. A replicated object must exist on every node.")));
}

void
ddl_labels_register(const SecLabelStmt *stmt)
{
	static bool registered = false;

	/* A provider changes what SECURITY LABEL without FOR means, so other databases get it only if they name it. */
	if (registered || !(session_in_replicated_database() || (stmt->provider != NULL && strcmp(stmt->provider, PLACEMENT_PROVIDER) == 0)))
		return;
	register_label_provider(PLACEMENT_PROVIDER, check_label);
	registered = true;
}

/* ---- nodedb.place_table() ---- */

/*
 * Locks the table with its partitions, and lists them. A command without effect takes the locks together with the schema lock,
 * so that the list stays valid. A writer that held a later shard while an earlier one is copied could also cause a deadlock.
 */
static List *
lock_partitions(Oid relid)
{
	const char *name = relation_qualified_name(relid);

	ddl_run_unreported(psprintf("ALTER TABLE %s SET WITHOUT OIDS", name));
	return find_all_inheritors(RangeVarGetRelid(makeRangeVarFromNameList(textToQualifiedNameList(cstring_to_text(name))), NoLock, false), NoLock, NULL);
}

Datum
nodedb_place_table(PG_FUNCTION_ARGS)
{
	Oid			relid = PG_GETARG_OID(0);
	int			group = PG_GETARG_INT32(1);
	char		relkind = get_rel_relkind(relid);
	ListCell   *lc;

	session_check_node();
	if (group < 1)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("data group number must be at least 1")));
	if (ddl_relation_scope(relid) != DDL_CLUSTER || (relkind != RELKIND_RELATION && relkind != RELKIND_PARTITIONED_TABLE))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("\"%s\" is not a replicated table", OidIsValid(relid) && get_rel_name(relid) ? get_rel_name(relid) : "-")));
	if (IsolationUsesXactSnapshot() && gather_must_ship(relid))
		read_committed_if_alone();
	if (relkind == RELKIND_RELATION)
		ddl_run(command(relid, group));
	else
	{
		if (!object_ownercheck(RelationRelationId, relid, GetUserId()))
			aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, get_rel_name(relid));
		foreach(lc, lock_partitions(relid))
			if (nodedb_relid_is_distributed(lfirst_oid(lc)))
				ddl_run(command(lfirst_oid(lc), group));
	}
	PG_RETURN_VOID();
}

/* The label alone is always safe. The other checks refuse tables on which it would have no effect. */
Datum
nodedb_create_reference_table(PG_FUNCTION_ARGS)
{
	Oid			relid = PG_GETARG_OID(0);
	const char *name = get_rel_name(relid);
	const char *cause = NULL;
	const char *hint = NULL;

	session_check_node();
	if (name == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("relation with OID %u does not exist", relid)));
	if (!object_ownercheck(RelationRelationId, relid, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, name);
	if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE || get_rel_relispartition(relid))
	{
		cause = "A reference table cannot be sharded or partitioned, or be a partition.";
		hint = "For a sharded table, call nodedb.undistribute_table() first.";
	}
	else if (get_rel_relkind(relid) != RELKIND_RELATION || !nodedb_relid_is_distributed(relid))
	{
		cause = "It is not a replicated table.";
		hint = "See nodedb.shards for the replicated tables.";
	}
	if (cause != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("cannot make \"%s\" a reference table", name),
				 errdetail("%s", cause),
				 errhint("%s", hint)));
	ddl_run(label_command(relid, PLACEMENT_REFERENCE));
	PG_RETURN_VOID();
}

Datum
nodedb_table_group(PG_FUNCTION_ARGS)
{
	Oid			relid = PG_GETARG_OID(0);

	if (!nodedb_relid_is_distributed(relid))
		PG_RETURN_NULL();
	PG_RETURN_INT32((int32) placement_group(relid));
}
