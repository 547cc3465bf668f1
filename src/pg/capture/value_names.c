/*
 * value_names.c: certifies the names and row types that values depend on (value_names.h).
 *
 * Invariants:
 * 1. A key is the same on all nodes. It is made from a name and the key of the object's *parent*: a
 *    label's type, a row type's relation, or a schema. A writer takes its keys at its commit, and
 *    from then on uses the parents' names too, so a change that gives an object another key is noticed.
 * 2. A check reads the catalogs themselves, because a commit advances the watermark before it
 *    invalidates the caches of other processes.
 * 3. A transaction has at most KEYS_MAX such keys and two more. Beyond that number, a writer
 *    conflicts with every change of a name, and a schema change with every writer of one, in its
 *    database. Roles belong to no database, so their keys do not count.
 */
#include "value_names.h"

#include "peer_names.h"
#include "writeset_internal.h"

#include "state/member/databases.h"
#include "transaction_end.h"
#include "util/hash_table.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_attribute.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

#define KEYS_MAX 1000
#define KEY_OF_EVERY_WRITER "every value that uses a name"
#define KEY_OF_EVERY_CHANGE "every change of a name"

/* For a row type, this is AttributeRelationId and the type's relation. */
typedef struct Subject
{
	Oid catalog;
	Oid object;
} Subject;

/* What values rely on. It is all zeros for an object that does not exist. */
typedef struct Definition
{
	uint64 key;			/* without the parent's */
	Subject parent;		/* all zeros if there is none */
	uint64 fingerprint; /* exact, but made from this node's OIDs and column numbers */
} Definition;

typedef struct Use
{
	Subject subject;
	Definition definition;
	uint64 key; /* 0 until it is taken */
	NameData name;
	bool is_replicated;	 /* value_names_require_replicated() has accepted the object */
	bool is_read;		 /* a SERIALIZABLE read may have used it, which no rollback undoes */
	bool is_own;		 /* this transaction had created or changed the object by then */
	bool may_be_gone;	 /* that has been rolled back, and nothing has used the object since */
	bool within_command; /* the value follows the record of a command that was still running */
	SubTransactionId used_in;
	SubTransactionId settled_in; /* valid once a later command has made checks unnecessary */
} Use;

typedef struct UseEntry
{
	Subject subject;
	Use *use;
} UseEntry;

/* All of it is in TopTransactionContext. */
static struct
{
	uint64 serial; /* of the transaction */
	List *uses;	   /* in the order of the write set */
	int settled_count;
	int key_count;
	HTAB *latest; /* finds some or all of the unsettled uses by their subject; may be NULL */
} writer;

static struct
{
	uint64 epoch; /* of the write set */
	int key_count;
} changer;

typedef struct Resolved
{
	Subject subject;
	uint64 fingerprint;
} Resolved;

static struct
{
	LocalTransactionId lxid; /* of the transaction that watches */
	HTAB *objects;			 /* a set of Resolved, in TopTransactionContext; NULL if empty */
} reader;

void (*value_names_require_replicated)(Oid catalog, Oid object) = NULL;

/* ---- definitions ---- */

static uint64 name_key(Oid catalog, const char *name)
{
	return nd_checksum(name, strlen(name), catalog);
}

static uint64 database_key(const char *name)
{
	return name_key(InvalidOid, name) + databases_current_id();
}

static uint64 qualify_key(uint64 key, uint64 parent_key)
{
	return nd_checksum(&key, sizeof(key), parent_key);
}

static Definition define_name(const NameCatalog *catalog, const char *name, Oid schema)
{
	uint64 key = name_key(catalog->relation, name);
	Definition definition = {.key = key, .fingerprint = key ^ schema};

	if (OidIsValid(schema))
		definition.parent = (Subject){NamespaceRelationId, schema};
	if (catalog->relation == NamespaceRelationId)
		definition.key += databases_current_id();
	return definition;
}

static Definition define_object(const NameCatalog *catalog, HeapTuple row)
{
	Oid schema;
	const char *name = value_objects_name(catalog, row, &schema);
	Definition definition = define_name(catalog, name, schema);

	if (catalog->relation == EnumRelationId)
		definition.parent = (Subject){TypeRelationId, ((Form_pg_enum) GETSTRUCT(row))->enumtypid};
	return definition;
}

/* define_field() completes it. */
static Definition define_row_type(Oid relation)
{
	return (Definition){.key = AttributeRelationId, .parent = {RelationRelationId, relation}};
}

static void define_field(Definition *definition, const FormData_pg_attribute *field)
{
	Oid exact[] = {field->attnum, field->atttypid};

	if (field->attisdropped)
		return;
	definition->fingerprint = nd_checksum(exact, sizeof(exact), definition->fingerprint);
}

static Definition read_row_type(Oid relation)
{
	Relation attributes = table_open(AttributeRelationId, AccessShareLock);
	Definition definition = define_row_type(relation);
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple row;

	ScanKeyInit(&keys[0], Anum_pg_attribute_attrelid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(relation));
	ScanKeyInit(&keys[1], Anum_pg_attribute_attnum, BTGreaterStrategyNumber, F_INT2GT,
				Int16GetDatum(0));
	scan = systable_beginscan(attributes, AttributeRelidNumIndexId, true, NULL, 2, keys);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
		define_field(&definition, (Form_pg_attribute) GETSTRUCT(row));
	systable_endscan(scan);
	table_close(attributes, AccessShareLock);
	return definition;
}

/* A NULL snapshot means the catalog snapshot. */
static Definition read_object(const NameCatalog *catalog, Oid object, Snapshot snapshot)
{
	Relation rel = table_open(catalog->relation, AccessShareLock);
	Definition definition = {0};
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object));
	scan = systable_beginscan(rel, catalog->oid_index, true, snapshot, 1, &key);
	if (HeapTupleIsValid(row = systable_getnext(scan)))
		definition = define_object(catalog, row);
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return definition;
}

/* ---- the writer ---- */

static void forget_latest(void)
{
	hash_destroy(writer.latest);
	writer.latest = NULL;
}

void value_names_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	if (event != SUBXACT_EVENT_ABORT_SUB || writer.serial != writeset_serial())
		return;
	while (writer.settled_count > 0 &&
		   ((Use *) list_nth(writer.uses, writer.settled_count - 1))->settled_in >= mine)
		writer.settled_count--;
	for (int i = list_length(writer.uses) - 1; i >= 0; i--)
	{
		Use *use = list_nth(writer.uses, i);

		if (use->used_in < mine)
			break;
		if (use->is_read)
		{
			use->used_in = mine - 1;
			use->may_be_gone = use->is_own;
			continue;
		}
		if (writer.latest != NULL)
			(void) hash_search(writer.latest, &use->subject, HASH_REMOVE, NULL);
		writer.uses = list_delete_nth_cell(writer.uses, i);
		pfree(use);
	}
}

static void prepare_writer(void)
{
	if (writer.serial != writeset_serial())
	{
		memset(&writer, 0, sizeof(writer));
		writer.serial = writeset_serial();
	}
	if (writer.latest == NULL)
		writer.latest = hash_table_create("nodedb names in values", 8, sizeof(Subject),
										  sizeof(UseEntry), TopTransactionContext);
}

pg_noreturn static void raise_changed(const Use *use)
{
	const NameCatalog *catalog = value_objects_catalog(use->subject.catalog);
	const char *noun = catalog != NULL ? catalog->noun : "type";

	if (use->within_command)
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot replicate a value that refers to %s \"%s\"", noun, NameStr(use->name)),
			 errdetail("The command that wrote the value changed or dropped that object "
					   "afterwards."),
			 errhint("Write the value in a ddl_command_end trigger, or store it as text.")));
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to a concurrent schema change"),
					errdetail("This transaction used a value that refers to %s \"%s\", which "
							  "another transaction then changed or dropped.",
							  noun, NameStr(use->name)),
					errhint("Retry the transaction.")));
}

/* Returns NULL if the subject is new. */
static Use *find_use(Subject subject, Definition definition)
{
	UseEntry *entry;

	prepare_writer();
	entry = hash_search(writer.latest, &subject, HASH_FIND, NULL);
	if (entry != NULL && entry->use->definition.fingerprint != definition.fingerprint)
		raise_changed(entry->use);
	return entry != NULL ? entry->use : NULL;
}

static Use *add_use(Subject subject, Definition definition, const char *name)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Use *use;

	use = palloc(sizeof(Use));
	*use = (Use){.subject = subject,
				 .definition = definition,
				 .within_command = writeset_command_is_running(),
				 .used_in = GetCurrentSubTransactionId()};
	namestrcpy(&use->name, name);
	writer.uses = lappend(writer.uses, use);
	MemoryContextSwitchTo(caller);
	((UseEntry *) hash_search(writer.latest, &subject, HASH_ENTER, NULL))->use = use;
	return use;
}

static Use *use_object(const NameCatalog *catalog, Oid object, HeapTuple row)
{
	Subject subject = {catalog->relation, object};
	Definition definition = define_object(catalog, row);
	Use *use = find_use(subject, definition);
	Oid schema;

	if (use == NULL)
		use = add_use(subject, definition, value_objects_name(catalog, row, &schema));
	use->is_own |= TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
	use->may_be_gone = false;
	return use;
}

void value_names_use_object(const NameCatalog *catalog, Oid object, HeapTuple row, bool is_stored)
{
	Use *use = use_object(catalog, object, row);

	if (is_stored && !use->is_replicated && value_names_require_replicated != NULL)
	{
		value_names_require_replicated(catalog->relation, object);
		use->is_replicated = true;
	}
}

/* No replicated row can name a temporary object. */
void value_names_read_object(const NameCatalog *catalog, Oid object, HeapTuple row)
{
	Oid schema;

	(void) value_objects_name(catalog, row, &schema);
	if (!isAnyTempNamespace(schema))
		use_object(catalog, object, row)->is_read = true;
}

/* This reads the whole catalog, because not all of them have an index that begins with the name. */
static bool name_has_owner(const NameCatalog *catalog, HeapTuple row, Snapshot snapshot)
{
	Relation rel = table_open(catalog->relation, AccessShareLock);
	Definition wanted = define_object(catalog, row);
	bool found = false;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple other;
	Oid schema;

	ScanKeyInit(&key, catalog->name_column, BTEqualStrategyNumber, F_NAMEEQ,
				CStringGetDatum(value_objects_name(catalog, row, &schema)));
	scan = systable_beginscan(rel, InvalidOid, false, snapshot, 1, &key);
	while (!found && HeapTupleIsValid(other = systable_getnext(scan)))
		found = define_object(catalog, other).parent.object == wanted.parent.object;
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return found;
}

bool value_names_differ_under(const NameCatalog *catalog, Oid object, HeapTuple row,
							  Snapshot snapshot)
{
	uint64 earlier = read_object(catalog, object, snapshot).fingerprint;

	return earlier != 0 ? earlier != define_object(catalog, row).fingerprint
						: name_has_owner(catalog, row, snapshot);
}

void value_names_use_row_type(TupleDesc desc)
{
	Subject subject = {AttributeRelationId, lookup_type_cache(desc->tdtypeid, 0)->typrelid};
	Definition definition = define_row_type(subject.object);
	const char *name;

	for (int i = 0; i < desc->natts; i++)
		define_field(&definition, TupleDescAttr(desc, i));
	if (find_use(subject, definition) != NULL)
		return;
	name = get_rel_name(subject.object);
	(void) add_use(subject, definition, name != NULL ? name : "");
}

bool value_names_are_used(void)
{
	return writer.serial == writeset_serial() && list_length(writer.uses) > writer.settled_count;
}

/* If the parent is gone, so is the object, which value_names_check() finds. */
static uint64 take_shared_key(Use *use)
{
	Subject parent = use->definition.parent;
	const NameCatalog *catalog = value_objects_catalog(parent.catalog);
	uint64 key = use->definition.key;
	HeapTuple row;

	if (use->key != 0)
		return use->key;
	row = catalog != NULL ? SearchSysCache1(catalog->oid_cache, ObjectIdGetDatum(parent.object))
						  : NULL;
	if (HeapTupleIsValid(row))
	{
		key = qualify_key(key, take_shared_key(use_object(catalog, parent.object, row)));
		ReleaseSysCache(row);
	}
	if (use->subject.catalog == AuthIdRelationId)
	{
		writeset_name_key(key);
		return use->key = key;
	}
	if (writer.key_count == 0)
		writeset_name_key(database_key(KEY_OF_EVERY_WRITER));
	if (writer.key_count <= KEYS_MAX)
		writeset_name_key(writer.key_count++ < KEYS_MAX ? key : database_key(KEY_OF_EVERY_CHANGE));
	return use->key = key;
}

/* The reservation of the command that has settled a use keeps the name from changing. */
void value_names_take_keys(void)
{
	if (!value_names_are_used())
		return;
	AcceptInvalidationMessages();
	for (int i = writer.settled_count; i < list_length(writer.uses); i++)
		(void) take_shared_key(list_nth(writer.uses, i));
}

void value_names_use_database(const char *name)
{
	writeset_name_key(name_key(DatabaseRelationId, name));
}

void value_names_check(void)
{
	if (!value_names_are_used())
		return;
	InvalidateCatalogSnapshot();
	for (int i = writer.settled_count; i < list_length(writer.uses); i++)
	{
		const Use *use = list_nth(writer.uses, i);
		const NameCatalog *catalog = value_objects_catalog(use->subject.catalog);
		Definition now = catalog != NULL ? read_object(catalog, use->subject.object, NULL)
										 : read_row_type(use->subject.object);

		if (now.fingerprint != use->definition.fingerprint &&
			!(use->may_be_gone && now.fingerprint == 0))
			raise_changed(use);
	}
}

List *value_names_unsettled_roles(void)
{
	List *names = NIL;

	for (int i = writer.settled_count; value_names_are_used() && i < list_length(writer.uses); i++)
	{
		Use *use = list_nth(writer.uses, i);

		if (use->subject.catalog == AuthIdRelationId)
			names = lappend(names, NameStr(use->name));
	}
	return names;
}

void value_names_before_command(void)
{
	if (!value_names_are_used())
		return;
	value_names_check();
	while (writer.settled_count < list_length(writer.uses))
		((Use *) list_nth(writer.uses, writer.settled_count++))->settled_in =
			GetCurrentSubTransactionId();
	forget_latest();
}

void value_names_after_command(void)
{
	value_names_check();
	for (int i = writer.settled_count; value_names_are_used() && i < list_length(writer.uses); i++)
		((Use *) list_nth(writer.uses, i))->within_command = false;
}

/* ---- the bulk applier ---- */

static bool is_watching(void)
{
	return reader.lxid == pg_lxid(MyProc) && reader.lxid != InvalidLocalTransactionId;
}

void value_names_watch_resolved(void)
{
	reader.objects = NULL;
	reader.lxid = pg_lxid(MyProc);
}

void value_names_note_resolved(const NameCatalog *catalog, Oid object, const char *name, Oid schema)
{
	peer_names_check_object(catalog, object);
	if (!is_watching())
		return;
	if (reader.objects == NULL)
		reader.objects = hash_table_create("nodedb resolved names", 8, sizeof(Resolved),
										   sizeof(Resolved), TopTransactionContext);
	(void) hash_search(
		reader.objects,
		&(Resolved){{catalog->relation, object}, define_name(catalog, name, schema).fingerprint},
		HASH_ENTER, NULL);
}

void value_names_check_resolved(void)
{
	HASH_SEQ_STATUS scan;
	Resolved *resolved;

	if (!is_watching() || reader.objects == NULL)
		return;
	InvalidateCatalogSnapshot();
	hash_seq_init(&scan, reader.objects);
	while ((resolved = hash_seq_search(&scan)) != NULL)
	{
		const NameCatalog *catalog = value_objects_catalog(resolved->subject.catalog);

		if (read_object(catalog, resolved->subject.object, NULL).fingerprint !=
			resolved->fingerprint)
			ereport(ERROR,
					(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					 errmsg("could not serialize access due to a concurrent schema change"),
					 errdetail("Another transaction has renamed the %s that a value refers to.",
							   catalog->noun),
					 errhint("Retry the transaction.")));
	}
	/* A command that follows values has reserved what keeps their names from changing. */
	hash_destroy(reader.objects);
	reader.objects = NULL;
}

/* ---- the schema change ---- */

static void take_exclusive_key(Oid catalog, uint64 key)
{
	if (catalog == AuthIdRelationId || catalog == DatabaseRelationId)
	{
		writeset_key(key, KEY_REL_ACCESS_EXCLUSIVE);
		return;
	}
	if (changer.epoch != writeset_epoch())
	{
		changer.epoch = writeset_epoch();
		changer.key_count = 0;
		writeset_key(database_key(KEY_OF_EVERY_CHANGE), KEY_REL_ACCESS_EXCLUSIVE);
	}
	if (changer.key_count > KEYS_MAX)
		return;
	if (changer.key_count++ == KEYS_MAX)
		key = database_key(KEY_OF_EVERY_WRITER);
	writeset_key(key, KEY_REL_ACCESS_EXCLUSIVE);
}

static uint64 read_key(Definition definition)
{
	const NameCatalog *catalog = value_objects_catalog(definition.parent.catalog);

	if (catalog == NULL)
		return definition.key;
	return qualify_key(definition.key,
					   read_key(read_object(catalog, definition.parent.object, NULL)));
}

void value_names_change_object(const NameCatalog *catalog, Oid object, bool is_dropped)
{
	Definition old = read_object(catalog, object, NULL);

	if (is_dropped || old.fingerprint != read_object(catalog, object, SnapshotSelf).fingerprint)
		take_exclusive_key(catalog->relation, read_key(old));
}

void value_names_end_name(Oid catalog, const char *name)
{
	take_exclusive_key(catalog, name_key(catalog, name));
}

void value_names_change_row_type(Oid relation)
{
	take_exclusive_key(AttributeRelationId, read_key(define_row_type(relation)));
}
