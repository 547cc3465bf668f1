/*
 * local_conflicts.c: finds the node-local objects that block a replicated command.
 *
 * PostgreSQL refuses, for example, to change a column that a view reads. The origin does not know
 * the local objects of other nodes, so the command succeeds there, and every replica must then
 * apply it too. A replica removes the obstacle:
 *
 * - For a temporary object, it terminates the session. Dropping only the object would be worse,
 *   because the session's later statements could resolve the name to another table.
 * - A permanent object is renamed, converted or dropped (local_rename.c, local_resolve.c).
 *
 * The obstacles are identified by locks: a failed command still holds the locks on the objects that
 * it examined. This file therefore does not need to know what each command does.
 *
 * Invariants:
 * 1. A command that succeeds pays nothing. A failure before the command's turn in commit order is
 *    inconclusive, so local objects are examined only after two failures.
 * 2. No catalog is read after the error. The candidates are listed before the command runs.
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "local_conflicts.h"
#include "util/catalog_scan.h"

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_shdepend.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/sinvaladt.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#include <signal.h>

/* The third attempt at a command finds the obstacles, and the fourth removes them. */
#define ATTEMPTS_TO_RESOLVE 4

/* A lock that would indicate a conflict with a node-local object. */
typedef struct ConflictLock
{
	int pid;				 /* the session with the temporary object, or 0 */
	ObjectAddress dependent; /* the permanent object, if pid is 0 */
	LOCKTAG tag;
	LOCKMODE mode_min; /* the weakest mode that indicates a conflict */
} ConflictLock;

/* The failed commands (DdlRefused *) of the transaction that is being applied. */
static List *refusals = NIL;
static MemoryContext refused_context = NULL;
static uint64 current_command;	 /* checksum of the latest command */
static ObjectAddress refused_by; /* the obstacle; classId is 0 if unknown */
static bool may_yield;			 /* see ddl_local_conflicts_may_yield() */

static ConflictLock *add_lock(DdlLocalConflicts *t, int pid, const ObjectAddress *object,
							  LOCKMODE mode_min)
{
	ConflictLock *h = palloc0(sizeof(ConflictLock));

	h->pid = pid;
	h->mode_min = mode_min;
	if (object->classId == RelationRelationId)
		SET_LOCKTAG_RELATION(h->tag, MyDatabaseId, object->objectId);
	else
		SET_LOCKTAG_OBJECT(h->tag, object->classId == AuthIdRelationId ? InvalidOid : MyDatabaseId,
						   object->classId, object->objectId, 0);
	t->holdings = lappend(t->holdings, h);
	return h;
}

/* Is the object outside the session's temporary schema? */
static bool is_outside_schema(const ObjectAddress *object, Oid schema)
{
	if (object->classId == NamespaceRelationId)
		return false;
	return object->classId != RelationRelationId || get_rel_namespace(object->objectId) != schema;
}

static void add_dependencies(DdlLocalConflicts *t, int pid, Oid schema, const ObjectAddress *object)
{
	SysScanDesc scan = catalog_scan_dependencies(object->classId, object->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress on;

		ObjectAddressSet(on, form->refclassid, form->refobjid);
		if (!is_outside_schema(&on, schema))
			continue;
		add_lock(t, pid, &on, ShareUpdateExclusiveLock);
		/* A composite type is locked through its relation. */
		if (on.classId == TypeRelationId && OidIsValid(get_typ_typrelid(on.objectId)))
		{
			ObjectAddressSet(on, RelationRelationId, get_typ_typrelid(on.objectId));
			add_lock(t, pid, &on, ShareUpdateExclusiveLock);
		}
	}
	catalog_scan_end(scan);

	scan = catalog_scan_shared_dependencies(object->classId, object->objectId);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(tuple);
		ObjectAddress on;

		ObjectAddressSet(on, form->refclassid, form->refobjid);
		add_lock(t, pid, &on, ShareUpdateExclusiveLock);
	}
	catalog_scan_end(scan);
}

/* Add the objects in the schema and their rules, defaults, constraints and row types. */
static void add_dependents(DdlLocalConflicts *t, int pid, Oid schema, const ObjectAddress *on,
						   int depth)
{
	SysScanDesc scan = catalog_scan_dependents(on->classId, on->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress object;

		ObjectAddressSet(object, form->classid, form->objid);
		add_lock(t, pid, &object, AccessShareLock);
		add_dependencies(t, pid, schema, &object);
		if (depth > 0)
			add_dependents(t, pid, schema, &object, depth - 1);
	}
	catalog_scan_end(scan);
}

/*
 * Drop the temporary objects of a crashed backend. PostgreSQL would do so only when another backend
 * reuses the schema.
 */
static void drop_orphaned_objects(const ObjectAddress *schema)
{
	PushActiveSnapshot(GetTransactionSnapshot()); /* needed to read TOAST values */
	performDeletion(schema, DROP_CASCADE,
					PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY |
						PERFORM_DELETION_SKIP_ORIGINAL | PERFORM_DELETION_SKIP_EXTENSIONS);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

static void list_temporary(DdlLocalConflicts *t)
{
	SysScanDesc scan = catalog_scan_all(NamespaceRelationId);
	List *schemas = NIL;
	ListCell *lc;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (strncmp(NameStr(((Form_pg_namespace) GETSTRUCT(tuple))->nspname), "pg_temp_", 8) == 0)
			schemas = lappend_oid(schemas, ((Form_pg_namespace) GETSTRUCT(tuple))->oid);
	catalog_scan_end(scan);

	foreach (lc, schemas)
	{
		Oid schema = lfirst_oid(lc);
		PGPROC *owner = ProcNumberGetProc(GetTempNamespaceProcNumber(schema));
		ObjectAddress address;

		ObjectAddressSet(address, NamespaceRelationId, schema);
		if (owner == NULL || owner->databaseId != MyDatabaseId || owner->tempNamespaceId != schema)
			drop_orphaned_objects(&address);
		else
			add_dependents(t, owner->pid, schema, &address, 2);
	}
}

/* ---- permanent objects ---- */

/* Is this a column other than those whose type the command changes? */
static bool is_unaffected_column(const DdlLocalConflicts *t, const ObjectAddress *on)
{
	char *column;
	ListCell *lc;

	if (t->retyped == NIL || on->classId != RelationRelationId || on->objectSubId <= 0)
		return false;
	column = get_attname(on->objectId, on->objectSubId, true);
	foreach (lc, t->retyped)
		if (column != NULL && strcmp(lfirst(lc), column) == 0)
			return false;
	return true;
}

static void add_needed_by(DdlLocalConflicts *t, Form_pg_depend form, const ObjectAddress *on)
{
	ConflictLock *h = add_lock(t, 0, on, ShareUpdateExclusiveLock);

	ObjectAddressSubSet(h->dependent, form->classid, form->objid, form->objsubid);
}

/* Add the replicated objects that this node-local object depends on. */
static void add_permanent(DdlLocalConflicts *t, const ObjectAddress *object)
{
	SysScanDesc scan = catalog_scan_dependencies(object->classId, object->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress on;
		Oid relid;

		ObjectAddressSubSet(on, form->refclassid, form->refobjid, form->refobjsubid);
		if (on.classId == NamespaceRelationId || on.classId == ExtensionRelationId ||
			ddl_object_scope(&on) != DDL_CLUSTER || is_unaffected_column(t, &on))
			continue;
		add_needed_by(t, form, &on);
		relid = on.classId == TypeRelationId ? get_typ_typrelid(on.objectId) : InvalidOid;
		if (!OidIsValid(relid))
			continue;
		ObjectAddressSet(on, RelationRelationId, relid);
		add_needed_by(t, form, &on);
	}
	catalog_scan_end(scan);
}

/* Add a table's rules, defaults, constraints, triggers, indexes and row type. */
static void add_parts(DdlLocalConflicts *t, const ObjectAddress *whole)
{
	SysScanDesc scan = catalog_scan_dependents(whole->classId, whole->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress part;

		ObjectAddressSet(part, form->classid, form->objid);
		if (form->deptype != DEPENDENCY_NORMAL)
			add_permanent(t, &part);
	}
	catalog_scan_end(scan);
}

static void list_permanent(DdlLocalConflicts *t)
{
	static const Oid catalogs[] = {RelationRelationId, ProcedureRelationId, TypeRelationId};

	for (int i = 0; i < lengthof(catalogs); i++)
	{
		SysScanDesc scan = catalog_scan_all(catalogs[i]);
		HeapTuple tuple;

		while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		{
			bool isnull;
			ObjectAddress object;
			Oid schema;

			/* The OID is the first column of each of these catalogs. */
			ObjectAddressSet(object, catalogs[i],
							 DatumGetObjectId(heap_getattr(
								 tuple, 1, RelationGetDescr(scan->heap_rel), &isnull)));
			schema = DatumGetObjectId(heap_getattr(tuple, get_object_attnum_namespace(catalogs[i]),
												   RelationGetDescr(scan->heap_rel), &isnull));
			/* A terminated session drops its temporary objects itself, at any moment. */
			if (object.objectId < FirstNormalObjectId || isAnyTempNamespace(schema) ||
				ddl_object_scope(&object) != DDL_NODE)
				continue;
			add_permanent(t, &object);
			if (catalogs[i] == RelationRelationId)
				add_parts(t, &object);
		}
		catalog_scan_end(scan);
	}
}

/* ---- a command ---- */

static DdlRefused *find_earlier_failure(void)
{
	ListCell *lc;

	foreach (lc, refusals)
		if (((DdlRefused *) lfirst(lc))->command == current_command)
			return lfirst(lc);
	return NULL;
}

void ddl_local_conflicts_forget(void)
{
	refusals = NIL;
	if (refused_context != NULL)
		MemoryContextReset(refused_context);
}

static List *retyped_columns(const char *text)
{
	Node *stmt = linitial_node(RawStmt, pg_parse_query(text))->stmt;
	List *columns = NIL;
	ListCell *lc;

	if (IsA(stmt, AlterTableStmt))
		foreach (lc, ((AlterTableStmt *) stmt)->cmds)
			if (lfirst_node(AlterTableCmd, lc)->subtype == AT_AlterColumnType)
				columns = lappend(columns, lfirst_node(AlterTableCmd, lc)->name);
	return columns;
}

const DdlRefused *ddl_local_conflicts_begin(DdlLocalConflicts *t, const DdlRecord *r,
											uint64 checksum)
{
	const DdlRefused *refused;

	t->holdings = NIL;
	t->retyped = NIL;
	refused_by.classId = InvalidOid;
	if (r->kind != DDL_RECORD_NAMES)
		current_command = checksum;
	refused = find_earlier_failure();
	if (refused == NULL || refused->times < 2)
		return NULL;
	if (r->kind == DDL_RECORD_COMMAND)
		t->retyped = retyped_columns(r->text);
	list_temporary(t);
	list_permanent(t);
	return refused;
}

void ddl_refused_by(const ObjectAddress *object)
{
	refused_by = *object;
}

static bool command_holds_lock(const ConflictLock *h)
{
	for (LOCKMODE mode = h->mode_min; mode <= MaxLockMode; mode++)
		if (pg_holds_lock(&h->tag, mode))
			return true;
	return false;
}

static void remember_obstacle(DdlRefused *refused, const ObjectAddress *object)
{
	ListCell *lc;
	ObjectAddress *copy;

	foreach (lc, refused->objects)
		if (memcmp(lfirst(lc), object, sizeof(ObjectAddress)) == 0)
			return;
	copy = palloc(sizeof(ObjectAddress));
	*copy = *object;
	refused->objects = lappend(refused->objects, copy);
	may_yield = true;
}

/* Does the error mean that a name was taken or ambiguous, or that PostgreSQL chose a different one? */
static bool is_name_conflict(int code)
{
	return code == ERRCODE_DUPLICATE_TABLE || code == ERRCODE_DUPLICATE_OBJECT ||
		   code == ERRCODE_DUPLICATE_FUNCTION || code == ERRCODE_AMBIGUOUS_FUNCTION;
}

static void remember_failure(const DdlLocalConflicts *t, const DdlRecord *r, int code)
{
	DdlRefused *refused = find_earlier_failure();
	MemoryContext old;
	ListCell *lc;

	if (refused_context == NULL)
		refused_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb refused command", ALLOCSET_SMALL_SIZES);
	old = MemoryContextSwitchTo(refused_context);
	if (refused == NULL)
	{
		refused = palloc0(sizeof(DdlRefused));
		refused->command = current_command;
		refusals = lappend(refusals, refused);
	}
	refused->times++;
	may_yield |= refused->times <= ATTEMPTS_TO_RESOLVE;
	refused->by_name |= is_name_conflict(code);
	refused->by_overload |= code == ERRCODE_AMBIGUOUS_FUNCTION;
	for (int i = 0; r->kind == DDL_RECORD_NAMES && i < r->n_pairs; i++)
		refused->names = lappend(refused->names, pstrdup(r->values[i]));
	if (OidIsValid(refused_by.classId))
		remember_obstacle(refused, &refused_by);
	else if (!is_name_conflict(code))
		foreach (lc, t->holdings)
			if (((ConflictLock *) lfirst(lc))->pid == 0 && command_holds_lock(lfirst(lc)))
				remember_obstacle(refused, &((ConflictLock *) lfirst(lc))->dependent);
	MemoryContextSwitchTo(old);
}

int ddl_local_conflicts_refused(const DdlLocalConflicts *t, const DdlRecord *r, int code)
{
	int ended = 0;
	ListCell *lc;

	remember_failure(t, r, code);
	foreach (lc, t->holdings)
	{
		ConflictLock *h = lfirst(lc);

		if (h->pid == 0 || h->pid == ended || !command_holds_lock(h))
			continue;
		ended = h->pid;
		if (kill(ended, SIGTERM) == 0)
			ereport(LOG, (errmsg("nodedb: terminating process %d because another node changed an "
								 "object that its temporary objects depend on",
								 ended)));
	}
	may_yield |= ended != 0;
	return ended;
}

bool ddl_local_conflicts_may_yield(void)
{
	bool result = may_yield;

	may_yield = false;
	return result;
}
