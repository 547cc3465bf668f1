/*
 * preexisting_check.c: refuses a replicated command that some member could not run because of an
 * object that is older than the cluster (preexisting.h).
 *
 * The checks run at the origin after the command, while it holds the reservation for schema
 * changes. An error rolls the command back before any other node has seen it.
 *
 * They refuse a command only while a member runs 0.6. Later the nodes run each command before its
 * commit (preparation.h), and a finding only explains why a node has refused it.
 *
 * Invariants:
 * 1. Once a command that needs an object has committed, the object is listed for every node,
 *    because no node can apply that command without it.
 * 2. Dropping a listed object is always allowed, because replicas ignore a missing object.
 */
#include "preexisting.h"

#include "ddl_internal.h"
#include "definitions.h"

#include "state/member/cluster_version.h"
#include "internal.h"
#include "shmem.h"

#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_type_d.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "storage/proc.h"
#include "tsearch/ts_cache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* ---- queries about one object ---- */

/* clang-format off */
/* o is the object, and `listed` has the rows for its name or for the name that it last reported. */
static const char common_tables[] =
	"WITH o AS (SELECT type COLLATE \"C\", " PREEXISTING_IDENTITY("identity") " AS identity"
	"  FROM pg_catalog.pg_identify_object($2, $3, 0)),"
	" names AS (SELECT * FROM o UNION SELECT type, identity FROM nodedb.preexisting_objects"
	"  WHERE (node_id, classid, objid) = ($1, $2, $3)),"
	" listed AS (SELECT * FROM nodedb.preexisting_objects JOIN names USING (type, identity)) ";

static const char node_without_object[] =
	"SELECT n.name FROM nodedb.nodes n WHERE NOT n.is_self AND EXISTS (TABLE listed)"
	" AND NOT EXISTS (SELECT FROM listed l"
	"  WHERE l.node_id IN (n.node_id, " PREEXISTING_EVERY_NODE ")) ORDER BY n.node_id";

/* Relations and types share their names. */
static const char node_with_name[] =
	"SELECT n.name FROM o JOIN nodedb.preexisting_objects p USING (identity)"
	" JOIN nodedb.nodes n USING (node_id) WHERE NOT n.is_self AND (p.classid = $2"
	"  OR ARRAY[p.classid, $2] <@"
	"   '{pg_catalog.pg_class, pg_catalog.pg_type}'::pg_catalog.regclass[]::pg_catalog.oid[])"
	" AND NOT EXISTS (SELECT FROM listed l WHERE l.identity = o.identity"
	"  AND (l.node_id = " PREEXISTING_EVERY_NODE " OR (l.node_id, l.objid) = ($1, $3)))"
	" ORDER BY n.node_id";

static const char list_for_every_node[] =
	"INSERT INTO nodedb.preexisting_objects"
	" SELECT type, identity, " PREEXISTING_EVERY_NODE ", $2, 0 FROM o"
	" WHERE identity IS NOT NULL AND EXISTS (TABLE listed) ON CONFLICT DO NOTHING";

static const char forget_object[] =
	"DELETE FROM nodedb.preexisting_objects WHERE (type, identity) IN (TABLE names)";
/* clang-format on */

/* Return the query's first value, or NULL. */
static char *query_object(const char *query, const ObjectAddress *object)
{
	MemoryContext context = CurrentMemoryContext;
	Oid types[] = {INT4OID, OIDOID, OIDOID};
	Datum values[] = {Int32GetDatum(nodedb_shared->self), ObjectIdGetDatum(object->classId),
					  ObjectIdGetDatum(object->objectId)};
	bool read_only = query == node_without_object || query == node_with_name;
	char *result = NULL;
	Rights caller;

	PushActiveSnapshot(GetLatestSnapshot());
	session_internal_begin(&caller);
	if (SPI_execute_with_args(psprintf("%s%s", common_tables, query), 3, types, values, NULL,
							  read_only, 0) < 0)
		elog(ERROR, "nodedb: could not use nodedb.preexisting_objects");
	MemoryContextSwitchTo(context);
	if (read_only && SPI_processed > 0)
		result = internal_text(0, 1);
	session_internal_end(&caller);
	PopActiveSnapshot();
	return result;
}

/* Whether objects of this class can be listed (preexisting.c). */
static bool is_listable(const ObjectAddress *object)
{
	return object->objectId >= FirstNormalObjectId && !IsSharedRelation(object->classId) &&
		   is_objectclass_supported(object->classId);
}

/* ---- dependencies ---- */

/* Return the independent object that this one is a part of, such as the extension of a type. */
static ObjectAddress whole_of(ObjectAddress object)
{
	List *dependencies = definitions_dependencies(&object);
	ListCell *cell;

	foreach (cell, dependencies)
	{
		Form_pg_depend on = lfirst(cell);

		if (on->objsubid == 0 &&
			(on->deptype == DEPENDENCY_EXTENSION || on->deptype == DEPENDENCY_INTERNAL))
			return whole_of((ObjectAddress){on->refclassid, on->refobjid, 0});
	}
	object.objectSubId = 0;
	return object;
}

/* ---- checks ---- */

/* The last object of a transaction that a node lacks, or whose name is taken there. */
static struct
{
	LocalTransactionId lxid;
	SubTransactionId subtransaction;
	bool is_taken;
	char *object; /* in TopTransactionContext, like the next */
	char *node;
} finding;

void preexisting_explain_refusal(void)
{
	if (finding.lxid != pg_lxid(MyProc) || !SubTransactionIsActive(finding.subtransaction))
		return;
	if (finding.is_taken)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("the name of %s is already in use on node \"%s\"", finding.object,
							   finding.node),
						errdetail("That node has an object with this name that is older than the "
								  "cluster."),
						errhint("Drop the object on that node, or choose another name.")));
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("a replicated command cannot use %s, which node \"%s\" does not have",
					finding.object, finding.node),
			 errdetail("The object is older than the cluster. Existing objects are replicated "
					   "only by nodedb.init_cluster(scope => 'server')."),
			 errhint("Drop the object and create it again, or repeat its CREATE command with "
					 "OR REPLACE or IF NOT EXISTS. To keep it on this node only, run SECURITY "
					 "LABEL FOR nodedb ON ... IS 'local'.")));
}

static void note_finding(const ObjectAddress *object, const char *node, bool is_taken)
{
	finding.object =
		MemoryContextStrdup(TopTransactionContext, getObjectDescription(object, false));
	finding.node = MemoryContextStrdup(TopTransactionContext, node);
	finding.is_taken = is_taken;
	finding.subtransaction = GetCurrentSubTransactionId();
	finding.lxid = pg_lxid(MyProc);
	if (!cluster_runs_0_7())
		preexisting_explain_refusal();
}

/* Returns false if the object needs no check, or has had it. */
static bool is_unchecked(const ObjectAddress *whole, ObjectAddresses *checked)
{
	if (!is_listable(whole) || object_address_present(whole, checked))
		return false;
	add_exact_object_address(whole, checked);
	return true;
}

static void require_on_all_nodes(ObjectAddress object, ObjectAddresses *checked)
{
	ObjectAddress whole = whole_of(object);
	char *node;

	if (!is_unchecked(&whole, checked))
		return;
	node = query_object(node_without_object, &whole);
	if (node != NULL)
		note_finding(&whole, node, false);
	else
		(void) query_object(list_for_every_node, &whole);
}

static void require_free_name(const ObjectAddress *object)
{
	char *node = is_listable(object) ? query_object(node_with_name, object) : NULL;

	if (node != NULL)
		note_finding(object, node, true);
}

/* With `may_exist`, the command also works on a node that already has the object. */
static void note_created(ObjectAddress object, bool may_exist, ObjectAddresses *checked)
{
	ObjectAddress whole = whole_of(object);

	if (object.objectSubId != 0 || whole.classId != object.classId ||
		whole.objectId != object.objectId || !is_unchecked(&whole, checked))
		return;
	if (!may_exist)
		require_free_name(&whole);
	(void) query_object(list_for_every_node, &whole);
}

/* ---- what a command needs ---- */

static List *add_address(List *objects, Oid classid, Oid objid)
{
	ObjectAddress *object = palloc(sizeof(ObjectAddress));

	ObjectAddressSet(*object, classid, objid);
	return lappend(objects, object);
}

static bool accepts_existing(const Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_CreateFunctionStmt:
			return ((const CreateFunctionStmt *) stmt)->replace;
		case T_ViewStmt:
			return ((const ViewStmt *) stmt)->replace;
		case T_DefineStmt:
			return ((const DefineStmt *) stmt)->replace ||
				   ((const DefineStmt *) stmt)->if_not_exists;
		case T_CreateSchemaStmt:
			return ((const CreateSchemaStmt *) stmt)->if_not_exists;
		case T_CreateExtensionStmt:
			return true; /* ddl_extension_text() */
		default:
			return false;
	}
}

/* Return the objects that the command creates on the nodes that lack them. */
static List *created_objects(const DdlCommand *c)
{
	List *objects = list_copy(c->created);

	if (IsA(c->stmt, ViewStmt))
		return list_concat(objects, c->named);
	if (IsA(c->stmt, CreateExtensionStmt))
		return add_address(objects, ExtensionRelationId,
						   get_extension_oid(ddl_extension_name(c->stmt), true));
	if (IsA(c->stmt, CreateSchemaStmt) && ((CreateSchemaStmt *) c->stmt)->schemaname != NULL)
		return add_address(objects, NamespaceRelationId,
						   get_namespace_oid(((CreateSchemaStmt *) c->stmt)->schemaname, true));
	return objects;
}

/* Return the existing objects that a replica needs to run the command, except dependencies. */
static List *named_objects(const DdlCommand *c)
{
	List *objects = list_concat_copy(c->named, c->altered);
	ListCell *cell;

	/* The command's record has this setting. */
	objects = add_address(objects, TSConfigRelationId, getTSCurrentConfig(false));
	if (IsA(c->stmt, AlterExtensionStmt) || IsA(c->stmt, AlterExtensionContentsStmt))
		objects = add_address(objects, ExtensionRelationId,
							  get_extension_oid(ddl_extension_name(c->stmt), true));
	if (IsA(c->stmt, GrantStmt) && ((GrantStmt *) c->stmt)->targtype == ACL_TARGET_ALL_IN_SCHEMA)
		foreach (cell, ((GrantStmt *) c->stmt)->objects)
			objects = add_address(objects, NamespaceRelationId,
								  get_namespace_oid(strVal(lfirst(cell)), true));
	return objects;
}

static bool creates_required_extensions(const Node *stmt)
{
	const ListCell *cell;

	if (IsA(stmt, CreateExtensionStmt))
		foreach (cell, ((const CreateExtensionStmt *) stmt)->options)
			if (strcmp(lfirst_node(DefElem, cell)->defname, "cascade") == 0)
				return true;
	return false;
}

static void check_dependencies(const DdlCommand *c, const ObjectAddress *object,
							   ObjectAddresses *checked)
{
	List *dependencies = definitions_dependencies(object);
	ListCell *cell;

	foreach (cell, dependencies)
	{
		Form_pg_depend form = lfirst(cell);
		ObjectAddress on = {form->refclassid, form->refobjid, 0};

		if (on.classId == ExtensionRelationId && creates_required_extensions(c->stmt))
			note_created(on, true, checked);
		else
			require_on_all_nodes(on, checked);
	}
}

void preexisting_check_command(DdlCommand *c)
{
	ObjectAddresses *checked;
	List *objects;
	ListCell *cell;

	if (!preexisting_any())
		return;
	foreach (cell, c->dropped)
		if (((ObjectAddress *) lfirst(cell))->objectSubId == 0 && is_listable(lfirst(cell)))
			(void) query_object(forget_object, lfirst(cell));
	/* These commands affect whatever each node has. */
	if (IsA(c->stmt, DropStmt) || IsA(c->stmt, DropOwnedStmt) || IsA(c->stmt, ReassignOwnedStmt))
		return;
	if (IsA(c->stmt, RenameStmt) || IsA(c->stmt, AlterObjectSchemaStmt))
		foreach (cell, c->altered)
			require_free_name(lfirst(cell));
	checked = new_object_addresses();
	objects = created_objects(c);
	foreach (cell, objects)
		note_created(*(ObjectAddress *) lfirst(cell), accepts_existing(c->stmt), checked);
	objects = list_concat(objects, c->altered);
	foreach (cell, objects)
		check_dependencies(c, lfirst(cell), checked);
	objects = named_objects(c);
	foreach (cell, objects)
		require_on_all_nodes(*(ObjectAddress *) lfirst(cell), checked);
	free_object_addresses(checked);
}

void preexisting_check_use(const ObjectAddress *object)
{
	if (is_listable(object) && preexisting_any())
		require_on_all_nodes(*object, new_object_addresses());
}

char *preexisting_node_without(const ObjectAddress *object)
{
	ObjectAddress whole;

	if (!is_listable(object) || !preexisting_any())
		return NULL;
	whole = whole_of(*object);
	return query_object(node_without_object, &whole);
}
