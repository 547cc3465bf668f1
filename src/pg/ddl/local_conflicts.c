/*
 * local_conflicts.c: which objects of this node alone stand in the way of a replicated command.
 *
 * On one server PostgreSQL refuses to change a column that somebody's view reads. The node of the
 * command knows nothing of what other nodes have for themselves, so there it is done, and has to be
 * done here:
 *
 *   temporary objects   their session is ended. To drop the object alone would be worse: its name
 *                       could mean another table from then on
 *   permanent ones      give way (local_resolve.c, local_rename.c)
 *
 * What is in the way is found out by locks: a command that was refused still holds those on what it
 * looked at. So nothing here knows what a command does to its objects.
 *
 * Invariants:
 * 1. Without an error this costs nothing; an error that comes before the command's turn says
 *    nothing, so objects are looked at from the second repetition on.
 * 2. Behind the error no catalog is read: what may be in the way is listed before.
 */
#include "ddl.h"
#include "ddl_internal.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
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
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#include <signal.h>

/* Something that an object of this node alone consists of, or depends on. */
typedef struct Holding
{
	int pid;			  /* whose temporary objects need it; 0: a permanent one does */
	ObjectAddress needer; /* ... this one */
	LOCKTAG tag;
	LOCKMODE least; /* of the command's lock on it */
} Holding;

/* DdlRefused *: commands of the transaction at hand. A list, for several of them may collide. */
static List *refusals = NIL;
static MemoryContext refused_context = NULL;
static uint64 at_command;		 /* the latest one that was begun */
static ObjectAddress refused_by; /* seen in its error; classId 0: nothing */

static Holding *add_lock(DdlLocalConflicts *t, int pid, const ObjectAddress *object, LOCKMODE least)
{
	Holding *h = palloc0(sizeof(Holding));

	h->pid = pid;
	h->least = least;
	if (object->classId == RelationRelationId)
		SET_LOCKTAG_RELATION(h->tag, MyDatabaseId, object->objectId);
	else
		SET_LOCKTAG_OBJECT(h->tag, object->classId == AuthIdRelationId ? InvalidOid : MyDatabaseId,
						   object->classId, object->objectId, 0);
	t->holdings = lappend(t->holdings, h);
	return h;
}

/* Rows of pg_depend or pg_shdepend by their first two columns behind the database, if any. */
static SysScanDesc begin_scan(Relation catalog, Oid index, AttrNumber class_column, Oid classid,
							  AttrNumber object_column, Oid objid)
{
	ScanKeyData keys[3];
	int n = 0;

	if (index == SharedDependDependerIndexId)
		ScanKeyInit(&keys[n++], Anum_pg_shdepend_dbid, BTEqualStrategyNumber, F_OIDEQ,
					ObjectIdGetDatum(MyDatabaseId));
	ScanKeyInit(&keys[n++], class_column, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(classid));
	ScanKeyInit(&keys[n++], object_column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(objid));
	return systable_beginscan(catalog, index, true, NULL, n, keys);
}

/* The session's own objects are not in its own way. */
static bool is_anothers(const ObjectAddress *object, Oid schema)
{
	if (object->classId == NamespaceRelationId)
		return false;
	return object->classId != RelationRelationId || get_rel_namespace(object->objectId) != schema;
}

static void add_needed(DdlLocalConflicts *t, int pid, Oid schema, const ObjectAddress *object)
{
	Relation catalog = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan = begin_scan(catalog, DependDependerIndexId, Anum_pg_depend_classid,
								  object->classId, Anum_pg_depend_objid, object->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress on;

		ObjectAddressSet(on, form->refclassid, form->refobjid);
		if (!is_anothers(&on, schema))
			continue;
		add_lock(t, pid, &on, ShareUpdateExclusiveLock);
		/* a composite type is locked as the relation that it has */
		if (on.classId == TypeRelationId && OidIsValid(get_typ_typrelid(on.objectId)))
		{
			ObjectAddressSet(on, RelationRelationId, get_typ_typrelid(on.objectId));
			add_lock(t, pid, &on, ShareUpdateExclusiveLock);
		}
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);

	catalog = table_open(SharedDependRelationId, AccessShareLock);
	scan = begin_scan(catalog, SharedDependDependerIndexId, Anum_pg_shdepend_classid,
					  object->classId, Anum_pg_shdepend_objid, object->objectId);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(tuple);
		ObjectAddress on;

		ObjectAddressSet(on, form->refclassid, form->refobjid);
		add_lock(t, pid, &on, ShareUpdateExclusiveLock);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

/* Objects in the schema, and what hangs on these: rules, defaults, constraints, row types. */
static void add_dependents(DdlLocalConflicts *t, int pid, Oid schema, const ObjectAddress *on,
						   int depth)
{
	Relation catalog = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan = begin_scan(catalog, DependReferenceIndexId, Anum_pg_depend_refclassid,
								  on->classId, Anum_pg_depend_refobjid, on->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress object;

		ObjectAddressSet(object, form->classid, form->objid);
		add_lock(t, pid, &object, AccessShareLock);
		add_needed(t, pid, schema, &object);
		if (depth > 0)
			add_dependents(t, pid, schema, &object, depth - 1);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

/* Of a backend that is gone without a word: PostgreSQL removes them when the next one needs the
 * schema. */
static void remove_left_behind(const ObjectAddress *schema)
{
	PushActiveSnapshot(GetTransactionSnapshot()); /* for values out of line */
	performDeletion(schema, DROP_CASCADE,
					PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY |
						PERFORM_DELETION_SKIP_ORIGINAL | PERFORM_DELETION_SKIP_EXTENSIONS);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

static void list_temporary(DdlLocalConflicts *t)
{
	Relation catalog = table_open(NamespaceRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	List *schemas = NIL;
	ListCell *lc;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (strncmp(NameStr(((Form_pg_namespace) GETSTRUCT(tuple))->nspname), "pg_temp_", 8) == 0)
			schemas = lappend_oid(schemas, ((Form_pg_namespace) GETSTRUCT(tuple))->oid);
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);

	foreach (lc, schemas)
	{
		Oid schema = lfirst_oid(lc);
		PGPROC *owner = ProcNumberGetProc(GetTempNamespaceProcNumber(schema));
		ObjectAddress address;

		ObjectAddressSet(address, NamespaceRelationId, schema);
		if (owner == NULL || owner->databaseId != MyDatabaseId || owner->tempNamespaceId != schema)
			remove_left_behind(&address);
		else
			add_dependents(t, owner->pid, schema, &address, 2);
	}
}

/* ---- permanent objects ---- */

/* Of another column than those whose type the command changes? */
static bool is_beside(const DdlLocalConflicts *t, const ObjectAddress *on)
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
	Holding *h = add_lock(t, 0, on, ShareUpdateExclusiveLock);

	ObjectAddressSubSet(h->needer, form->classid, form->objid, form->objsubid);
}

/* What it needs of what all nodes have. */
static void add_permanent(DdlLocalConflicts *t, const ObjectAddress *object)
{
	Relation catalog = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan = begin_scan(catalog, DependDependerIndexId, Anum_pg_depend_classid,
								  object->classId, Anum_pg_depend_objid, object->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress on;
		Oid relid;

		ObjectAddressSubSet(on, form->refclassid, form->refobjid, form->refobjsubid);
		if (on.classId == NamespaceRelationId || on.classId == ExtensionRelationId ||
			ddl_object_scope(&on) != DDL_CLUSTER || is_beside(t, &on))
			continue;
		add_needed_by(t, form, &on);
		relid = on.classId == TypeRelationId ? get_typ_typrelid(on.objectId) : InvalidOid;
		if (!OidIsValid(relid))
			continue;
		ObjectAddressSet(on, RelationRelationId, relid);
		add_needed_by(t, form, &on);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

/* Rules, defaults, constraints and triggers of a table, indexes, its row type. */
static void add_parts(DdlLocalConflicts *t, const ObjectAddress *whole)
{
	Relation catalog = table_open(DependRelationId, AccessShareLock);
	SysScanDesc scan = begin_scan(catalog, DependReferenceIndexId, Anum_pg_depend_refclassid,
								  whole->classId, Anum_pg_depend_refobjid, whole->objectId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress part;

		ObjectAddressSet(part, form->classid, form->objid);
		if (form->deptype != DEPENDENCY_NORMAL)
			add_permanent(t, &part);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

static void list_permanent(DdlLocalConflicts *t)
{
	static const Oid catalogs[] = {RelationRelationId, ProcedureRelationId, TypeRelationId};

	for (int i = 0; i < lengthof(catalogs); i++)
	{
		Relation catalog = table_open(catalogs[i], AccessShareLock);
		SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
		HeapTuple tuple;

		while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		{
			bool isnull;
			ObjectAddress object;

			/* the oid is the first column of each */
			ObjectAddressSet(
				object, catalogs[i],
				DatumGetObjectId(heap_getattr(tuple, 1, RelationGetDescr(catalog), &isnull)));
			if (object.objectId < FirstNormalObjectId || ddl_object_scope(&object) != DDL_NODE)
				continue;
			add_permanent(t, &object);
			if (catalogs[i] == RelationRelationId)
				add_parts(t, &object);
		}
		systable_endscan(scan);
		table_close(catalog, AccessShareLock);
	}
}

/* ---- a command ---- */

static DdlRefused *refused_before(void)
{
	ListCell *lc;

	foreach (lc, refusals)
		if (((DdlRefused *) lfirst(lc))->command == at_command)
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
		at_command = checksum;
	refused = refused_before();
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

static bool is_in_the_way(const Holding *h)
{
	for (LOCKMODE mode = h->least; mode <= MaxLockMode; mode++)
		if (pg_holds_lock(&h->tag, mode))
			return true;
	return false;
}

static void note_object(DdlRefused *refused, const ObjectAddress *object)
{
	ListCell *lc;
	ObjectAddress *copy;

	foreach (lc, refused->objects)
		if (memcmp(lfirst(lc), object, sizeof(ObjectAddress)) == 0)
			return;
	copy = palloc(sizeof(ObjectAddress));
	*copy = *object;
	refused->objects = lappend(refused->objects, copy);
}

/* Its name was taken, or PostgreSQL chose another one. */
static bool is_about_a_name(int code)
{
	return code == ERRCODE_DUPLICATE_TABLE || code == ERRCODE_DUPLICATE_OBJECT ||
		   code == ERRCODE_DUPLICATE_FUNCTION;
}

static void note_refusal(const DdlLocalConflicts *t, const DdlRecord *r, int code)
{
	DdlRefused *refused = refused_before();
	MemoryContext old;
	ListCell *lc;

	if (refused_context == NULL)
		refused_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb refused command", ALLOCSET_SMALL_SIZES);
	old = MemoryContextSwitchTo(refused_context);
	if (refused == NULL)
	{
		refused = palloc0(sizeof(DdlRefused));
		refused->command = at_command;
		refusals = lappend(refusals, refused);
	}
	refused->times++;
	refused->by_name |= is_about_a_name(code);
	for (int i = 0; r->kind == DDL_RECORD_NAMES && i < r->n_pairs; i++)
		refused->names = lappend(refused->names, pstrdup(r->values[i]));
	if (OidIsValid(refused_by.classId))
		note_object(refused, &refused_by);
	else if (!is_about_a_name(code))
		foreach (lc, t->holdings)
			if (((Holding *) lfirst(lc))->pid == 0 && is_in_the_way(lfirst(lc)))
				note_object(refused, &((Holding *) lfirst(lc))->needer);
	MemoryContextSwitchTo(old);
}

int ddl_local_conflicts_refused(const DdlLocalConflicts *t, const DdlRecord *r, int code)
{
	int ended = 0;
	ListCell *lc;

	note_refusal(t, r, code);
	foreach (lc, t->holdings)
	{
		Holding *h = lfirst(lc);

		if (h->pid == 0 || h->pid == ended || !is_in_the_way(h))
			continue;
		ended = h->pid;
		if (kill(ended, SIGTERM) == 0)
			ereport(LOG, (errmsg("nodedb: terminating process %d because another node changed an "
								 "object that its temporary objects depend on",
								 ended)));
	}
	return ended;
}
