/*
 * named_objects.c: watches schema changes on behalf of values that name objects or have row types.
 *
 * Invariants:
 * 1. A replicated command takes the key of each name and row type that it ends
 *    (capture/value_names.h). PostgreSQL's object access hook reports them before the change is
 *    visible, also those of CASCADE and of an extension's script.
 * 2. If a replicated table can hold a reference to a dropped object, every node records the object's
 *    token (capture/value_tokens.h). Other databases get none.
 * 3. A new value names only objects that all nodes have.
 */
#include "named_objects.h"

#include "ddl.h"
#include "ddl_internal.h"
#include "dependents.h"
#include "preexisting.h"
#include "ddl/role/roles.h"
#include "token_sweep.h"
#include "type_oids.h"

#include "capture/value_names.h"
#include "capture/value_tokens.h"
#include "capture/writeset_internal.h"
#include "hooks.h"
#include "state/member/cluster_version.h"
#include "scope.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/catcache.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* The result of named_objects_reference_tables(), until a relation changes or the transaction ends. */
static LocalTransactionId searched_lxid = InvalidLocalTransactionId;
static bool has_reference_column;

/* ---- objects in new values ---- */

/* An extension's script creates even its node-local tables on every node. */
static bool is_node_local(const ObjectAddress *object)
{
	if (object->classId == NamespaceRelationId && isAnyTempNamespace(object->objectId))
		return true;
	return ddl_object_scope(object) != DDL_CLUSTER &&
		   !OidIsValid(getExtensionOfObject(object->classId, object->objectId));
}

pg_noreturn static void refuse_object(const ObjectAddress *object, const char *detail)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("cannot replicate a value that refers to %s",
						   getObjectDescription(object, false)),
					errdetail_internal("%s", detail),
					errhint("Store the object's name as text, or make the object replicated.")));
}

/* Roles and objects that are older than the cluster have no mark, so this needs a query. */
static void require_on_all_nodes(const ObjectAddress *object)
{
	static ObjectAddress accepted[256];
	ObjectAddress *known = &accepted[object->objectId % lengthof(accepted)];
	char *node = NULL;

	if (known->classId == object->classId && known->objectId == object->objectId)
		return;
	PushActiveSnapshot(GetLatestSnapshot());
	if (object->classId == AuthIdRelationId)
		ddl_roles_check_names(&(RoleNames){
			.needed = list_make1(makeString(GetUserNameFromId(object->objectId, false)))});
	else
		node = preexisting_node_without(object);
	PopActiveSnapshot();
	if (node != NULL)
		refuse_object(
			object,
			psprintf("The object is older than the cluster, and node \"%s\" lacks it.", node));
	*known = *object;
}

static void require_replicated(Oid catalog, Oid oid)
{
	ObjectAddress object = {catalog, oid};

	if (oid < FirstNormalObjectId || catalog == EnumRelationId ||
		(catalog == RelationRelationId && nodedb_relid_is_distributed(oid)))
		return;
	if (catalog != AuthIdRelationId && is_node_local(&object))
		refuse_object(&object, "The object is temporary or node-local, so the value would mean "
							   "something else on other nodes.");
	require_on_all_nodes(&object);
}

/* Every dump script turns this setting off. */
static bool restores_number(Oid relation)
{
	ObjectAddress object = {RelationRelationId, relation};

	if (check_function_bodies || !is_node_local(&object))
		return false;
	ereport(WARNING,
			(errmsg("a restored value refers to %s", getObjectDescription(&object, false)),
			 errdetail("That object is node-local, so the value names nothing on other nodes.")));
	return true;
}

/* ---- keys ---- */

static void change_labels(Oid type)
{
	CatCList *labels = SearchSysCacheList1(ENUMTYPOIDNAME, ObjectIdGetDatum(type));

	for (int i = 0; i < labels->n_members; i++)
		value_names_change_object(value_objects_catalog(EnumRelationId),
								  ((Form_pg_enum) GETSTRUCT(&labels->members[i]->tuple))->oid,
								  false);
	ReleaseSysCacheList(labels);
}

/*
 * A build may rename the indexes that it creates (shards/commands.c). No value has their first names,
 * and the keys would make concurrent builds abort each other.
 */
static bool names_new_index(Oid relid, const ObjectAccessPostAlter *change)
{
	Relation index;
	bool is_new;

	if (!change->is_internal || get_rel_relkind(relid) != RELKIND_INDEX)
		return false;
	index = RelationIdGetRelation(relid);
	is_new = index->rd_createSubid != InvalidSubTransactionId;
	RelationClose(index);
	return is_new;
}

static void take_keys(ObjectAccessType access, const NameCatalog *catalog, Oid object, int column)
{
	if (column != 0)
	{
		/* PostgreSQL refuses to change a column's type while a table stores the row type. */
		if (access != OAT_POST_ALTER)
			value_names_change_row_type(object);
		return;
	}
	if (access != OAT_POST_CREATE)
		value_names_change_object(catalog, object, access == OAT_DROP);
	if (access == OAT_POST_ALTER && catalog->relation == TypeRelationId && type_is_enum(object))
		change_labels(object);
}

/* ---- tokens ---- */

List *named_objects_reference_tables(bool only_first)
{
	return ddl_tables_with_column(value_holds_oid_aliases, only_first ? COLUMNS_ONLY_FIRST : 0);
}

static bool needs_token(const ObjectAddress *object, int drop_flags)
{
	/* The tables of any database can refer to a role, and any database can drop it. */
	if (object->classId == AuthIdRelationId)
		return (apply_active || nodedb_replicate_ddl) && ddl_is_member();
	if (!apply_active && !ddl_is_running())
		return false;
	/* A rewrite drops a transient table with its types, and replaces the indexes. */
	if ((drop_flags & PERFORM_DELETION_INTERNAL) &&
		(object->classId != RelationRelationId || ddl_owning_table(object) == object->objectId))
		return false;
	if (searched_lxid != pg_lxid(MyProc))
	{
		has_reference_column = named_objects_reference_tables(true) != NIL;
		searched_lxid = pg_lxid(MyProc);
	}
	return has_reference_column && !is_node_local(object);
}

/*
 * CREATE OR REPLACE reports an existing object as new. The OIDs of replicated types are not from the
 * counter. They are the same on all nodes, so a stored number gets the same meaning everywhere.
 */
static bool has_new_oid(const NameCatalog *catalog, Oid object)
{
	if (catalog->relation == EnumRelationId ||
		(catalog->relation == TypeRelationId && object >= TYPE_OIDS_FIRST &&
		 object <= TYPE_OIDS_LAST))
		return false;
	return value_tokens_find(catalog, object) != 0 &&
		   !SearchSysCacheExists1(catalog->oid_cache, ObjectIdGetDatum(object));
}

/* ---- the hook ---- */

void named_objects_object_access(ObjectAccessType access, Oid classid, Oid objid, int subid,
								 void *arg)
{
	const NameCatalog *catalog;

	if (access != OAT_POST_CREATE && access != OAT_POST_ALTER && access != OAT_DROP)
		return;
	catalog = value_objects_catalog(classid);
	if (catalog == NULL)
		return;
	if (classid == RelationRelationId && access != OAT_DROP)
		searched_lxid = InvalidLocalTransactionId;
	if (access == OAT_POST_CREATE && subid == 0 && has_new_oid(catalog, objid))
		value_tokens_check_new_object(catalog, objid);
	if (ddl_is_running() &&
		!(access == OAT_POST_ALTER && classid == RelationRelationId && names_new_index(objid, arg)))
		take_keys(access, catalog, objid, subid);
	if (access == OAT_DROP && subid == 0 && cluster_runs_0_7() &&
		needs_token(&(ObjectAddress){classid, objid}, ((ObjectAccessDrop *) arg)->dropflags))
	{
		uint64 token = value_objects_record_drop(catalog, objid);

		if (classid != AuthIdRelationId)
			token_sweep_note_token(token);
	}
}

void named_objects_init(void)
{
	value_names_require_replicated = require_replicated;
	value_objects_restores_number = restores_number;
}
