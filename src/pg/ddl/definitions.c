/*
 * definitions.c: chooses the definitions that the nodes compare, and names them in a record
 * (definitions.h).
 *
 * Invariants:
 * 1. Only what the transaction has defined is listed, and not the whole of an object that it has
 *    altered. Copies of older definitions are left out too: those that a partition inherits, and
 *    those that ALTER COLUMN TYPE rebuilds. So a node's own indexes and other old differences do not
 *    block a migration.
 * 2. Objects are identified by name, and all nodes print them under the same settings.
 */
#include "definitions.h"

#include "ddl_internal.h"
#include "index_references.h"
#include "preexisting.h"
#include "reserve.h"
#include "truncate.h"

#include "capture/writeset_internal.h"
#include "session/commit_prepare.h"
#include "util/setting_save.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_oper.h"
#include "port/pg_bswap.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define CACHED_NAMES_MAX 256

typedef struct Definition
{
	DefinitionKind kind;
	ObjectAddress object; /* for a default, its column */
} Definition;

/* An item as other nodes find it. Each list has C strings. */
typedef struct DefinitionName
{
	List *type; /* of an object, as in pg_get_object_address(); for a column, its name */
	List *names;
	List *arguments;
} DefinitionName;

/* Definition *, in TopTransactionContext. A rollback to a savepoint can leave items that are gone. */
static List *items;
static LocalTransactionId items_lxid = InvalidLocalTransactionId;

static List *current_items(void)
{
	return items_lxid == pg_lxid(MyProc) ? items : NIL;
}

/* ---- what a command has defined ---- */

static void note_item(DefinitionKind kind, Oid classid, Oid object, int column)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Definition *item = palloc(sizeof(Definition));

	*item = (Definition){kind, {classid, object, column}};
	items = lappend(current_items(), item);
	items_lxid = pg_lxid(MyProc);
	MemoryContextSwitchTo(caller);
}

static bool is_inherited_column(const ObjectAddress *column)
{
	HeapTuple row = SearchSysCacheCopyAttNum(column->objectId, (int16) column->objectSubId);

	return row == NULL || !((Form_pg_attribute) GETSTRUCT(row))->attislocal;
}

static void note_default(Oid attrdef)
{
	ObjectAddress column = GetAttrDefaultColumnAddress(attrdef);

	if (OidIsValid(column.objectId) && !is_inherited_column(&column))
		note_item(DEFINITION_DEFAULT, RelationRelationId, column.objectId, column.objectSubId);
}

static void note_created(const ObjectAddress *object, bool rebuilds)
{
	if (object->classId == AttrDefaultRelationId)
		note_default(object->objectId);
	else if (object->classId == RelationRelationId && object->objectSubId > 0)
	{
		note_item(DEFINITION_COLUMN, object->classId, object->objectId, object->objectSubId);
		note_item(DEFINITION_MISSING_VALUE, object->classId, object->objectId, object->objectSubId);
	}
	else if (object->classId == RelationRelationId && !rebuilds)
		note_item(DEFINITION_RELATION, object->classId, object->objectId, 0);
	else if (definitions_cover_class(object->classId) && !rebuilds)
		note_item(DEFINITION_OBJECT, object->classId, object->objectId, 0);
}

static void note_retyped(const DdlCommand *c, const char *name)
{
	ListCell *cell;

	foreach (cell, c->altered)
	{
		const ObjectAddress *object = lfirst(cell);
		int column = object->classId == RelationRelationId ? get_attnum(object->objectId, name) : 0;

		if (column > 0)
			note_item(DEFINITION_COLUMN_TYPE, object->classId, object->objectId, column);
	}
}

/* Returns true if the command changes the type of a column. */
static bool note_table_commands(const DdlCommand *c)
{
	bool retypes = false;
	ListCell *cell;

	foreach (cell, ((AlterTableStmt *) c->stmt)->cmds)
	{
		AlterTableCmd *command = lfirst_node(AlterTableCmd, cell);

		if (command->subtype == AT_AlterColumnType)
		{
			note_retyped(c, command->name);
			retypes = true;
		}
		else if (command->subtype == AT_AttachPartition)
			note_item(DEFINITION_BOUND, RelationRelationId,
					  RangeVarGetRelid(castNode(PartitionCmd, command->def)->name, NoLock, true),
					  0);
	}
	return retypes;
}

/* The catalog of the existing object whose contents the command replaces, or InvalidOid. */
static Oid redefined_class(const Node *stmt)
{
	if (IsA(stmt, AlterPolicyStmt))
		return PolicyRelationId;
	if (IsA(stmt, AlterDomainStmt) && ((const AlterDomainStmt *) stmt)->subtype == 'T')
		return TypeRelationId;
	if (IsA(stmt, AlterExtensionStmt))
		return ExtensionRelationId;
	return InvalidOid;
}

void definitions_note_command(const DdlCommand *c)
{
	bool rebuilds = IsA(c->stmt, AlterTableStmt) && note_table_commands(c);
	ListCell *cell;

	/* A script may adapt to its server, and a node may have created the extension by itself. */
	foreach (cell, c->created)
		if (!ddl_is_extension(c->stmt) ||
			((ObjectAddress *) lfirst(cell))->classId == ExtensionRelationId)
			note_created(lfirst(cell), rebuilds);
	foreach (cell, c->altered)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId == redefined_class(c->stmt))
			note_item(DEFINITION_OBJECT, object->classId, object->objectId, 0);
	}
}

/* ---- which items count at the commit ---- */

static bool exists(const ObjectAddress *object)
{
	Relation catalog;
	HeapTuple row;

	if (!is_objectclass_supported(object->classId))
		return getObjectIdentity(object, true) != NULL;
	catalog = table_open(object->classId, AccessShareLock);
	row = get_catalog_object_by_oid(catalog, get_object_attnum_oid(object->classId),
									object->objectId);
	table_close(catalog, AccessShareLock);
	if (row == NULL)
		return false;
	if (object->classId == TypeRelationId)
		return ((Form_pg_type) GETSTRUCT(row))->typisdefined;
	if (object->classId == RelationRelationId &&
		IsToastNamespace(((Form_pg_class) GETSTRUCT(row))->relnamespace))
		return false;
	return object->objectSubId == 0 ||
		   SearchSysCacheCopyAttNum(object->objectId, (int16) object->objectSubId) != NULL;
}

static bool is_inherited_constraint(Oid constraint)
{
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));

	return row != NULL && !((Form_pg_constraint) GETSTRUCT(row))->conislocal;
}

/*
 * Whether PostgreSQL has derived the object from another one, as it does for array types and the
 * triggers of a foreign key. The rule of a view, the index of a constraint and the members of an
 * operator class have contents of their own.
 */
static bool is_derived(const ObjectAddress *object)
{
	List *dependencies = definitions_dependencies(object);
	ListCell *cell;

	foreach (cell, dependencies)
	{
		Form_pg_depend on = lfirst(cell);

		if (on->deptype == DEPENDENCY_PARTITION_PRI ||
			(on->deptype == DEPENDENCY_INTERNAL && object->classId != RelationRelationId &&
			 object->classId != RewriteRelationId &&
			 object->classId != AccessMethodOperatorRelationId &&
			 object->classId != AccessMethodProcedureRelationId))
			return true;
		if (on->deptype == DEPENDENCY_INTERNAL && on->refclassid == ConstraintRelationId)
			return is_inherited_constraint(on->refobjid);
	}
	return object->classId == ConstraintRelationId && is_inherited_constraint(object->objectId);
}

/* A restore can attach a foreign table on one node only (classify.c). */
static bool has_local_parent(const ObjectAddress *object)
{
	return object->classId == RelationRelationId &&
		   get_rel_relkind(object->objectId) == RELKIND_FOREIGN_TABLE &&
		   get_rel_relispartition(object->objectId) &&
		   ddl_relation_scope(get_partition_parent(object->objectId, true)) == DDL_NODE;
}

static bool counts(const Definition *item)
{
	return exists(&item->object) && ddl_object_scope(&item->object) == DDL_CLUSTER &&
		   !is_derived(&item->object) && !has_local_parent(&item->object);
}

/* ---- names ---- */

static DefinitionName name_item(const Definition *item)
{
	const ObjectAddress *object = &item->object;
	DefinitionName name = {0};

	if (item->kind == DEFINITION_OBJECT)
	{
		name.type = list_make1(getObjectTypeDescription(object, false));
		(void) getObjectIdentityParts(object, &name.names, &name.arguments, false);
		return name;
	}
	name.names = list_make2(get_namespace_name(get_rel_namespace(object->objectId)),
							get_rel_name(object->objectId));
	if (object->objectSubId > 0)
		name.type = list_make1(get_attname(object->objectId, (int16) object->objectSubId, false));
	return name;
}

pg_noreturn static void malformed(void)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is malformed")));
}

/* pg_get_object_address() does not accept PostgreSQL's own name for such an operator. */
static ObjectAddress find_prefix_operator(const DefinitionName *name)
{
	Oid argument = DatumGetObjectId(
		DirectFunctionCall1(regtypein, PointerGetDatum(linitial(name->arguments))));
	List *parts = NIL;
	ListCell *cell;

	foreach (cell, name->names)
		parts = lappend(parts, makeString(lfirst(cell)));
	return (ObjectAddress){OperatorRelationId,
						   LookupOperName(NULL, parts, InvalidOid, argument, false, -1), 0};
}

static ObjectAddress find_object(const DefinitionName *name)
{
	Datum found;
	HeapTupleHeader row;
	ObjectAddress object = {0};
	bool isnull;

	if (list_length(name->type) != 1)
		malformed();
	if (strcmp(linitial(name->type), "operator") == 0 && list_length(name->arguments) == 1)
		return find_prefix_operator(name);
	found = OidFunctionCall3(F_PG_GET_OBJECT_ADDRESS, CStringGetTextDatum(linitial(name->type)),
							 PointerGetDatum(strlist_to_textarray(name->names)),
							 PointerGetDatum(strlist_to_textarray(name->arguments)));
	row = DatumGetHeapTupleHeader(found);
	object.classId = DatumGetObjectId(GetAttributeByNum(row, 1, &isnull));
	object.objectId = DatumGetObjectId(GetAttributeByNum(row, 2, &isnull));
	if (!definitions_cover_class(object.classId))
		malformed();
	/* The origin has created its objects without locking them, and they may exceed the lock table. */
	UnlockDatabaseObject(object.classId, object.objectId, 0, AccessShareLock);
	return object;
}

static ObjectAddress find_relation(DefinitionKind kind, const DefinitionName *name)
{
	bool of_column = kind != DEFINITION_RELATION && kind != DEFINITION_BOUND;
	ObjectAddress object = {.classId = RelationRelationId};

	if (list_length(name->names) != 2 || list_length(name->type) != (of_column ? 1 : 0))
		malformed();
	object.objectId = RangeVarGetRelid(
		makeRangeVar(linitial(name->names), lsecond(name->names), -1), NoLock, false);
	if (of_column && (object.objectSubId = get_attnum(object.objectId, linitial(name->type))) <= 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_COLUMN),
						errmsg("column \"%s\" of relation \"%s\" does not exist",
							   (char *) linitial(name->type), (char *) lsecond(name->names))));
	return object;
}

/* ---- the record ---- */

static void put_number(StringInfo out, uint64 number, int bytes)
{
	for (int i = 0; i < bytes; i++)
		appendStringInfoChar(out, (char) (number >> (8 * i)));
}

static void put_names(StringInfo out, List *names)
{
	ListCell *cell;

	put_number(out, list_length(names), sizeof(uint16));
	foreach (cell, names)
	{
		put_number(out, strlen(lfirst(cell)), sizeof(uint16));
		appendStringInfoString(out, lfirst(cell));
	}
}

static List *read_names(NdReader *record)
{
	List *names = NIL;

	for (uint16 count = nd_read_u16(record); count > 0; count--)
	{
		uint16 len = nd_read_u16(record);
		const uint8 *bytes = nd_read_bytes(record, len);

		if (bytes == NULL)
			malformed();
		names = lappend(names, pnstrdup((const char *) bytes, len));
	}
	return names;
}

/* Invariant 2. The snapshot is for catalog values that are stored out of line. */
static int begin_printing(void)
{
	int level = NewGUCNestLevel();

	(void) value_settings_begin(TEXT_ALL);
	setting_save("search_path", "pg_catalog, pg_temp");
	setting_save("standard_conforming_strings", "on");
	PushActiveSnapshot(GetTransactionSnapshot());
	return level;
}

static void end_printing(int level)
{
	PopActiveSnapshot();
	AtEOXact_GUC(true, level);
}

static uint32 server_version(void)
{
	return (uint32) pg_strtoint32(GetConfigOption("server_version_num", false, false));
}

static uint64 hash_text(const char *text)
{
	return nd_checksum(text, strlen(text), 0);
}

static uint64 chain_hash(uint64 digest, uint64 hash)
{
	uint64 ordered = pg_hton64(hash);

	return nd_checksum(&ordered, sizeof(ordered), digest);
}

/* Returns false if the item does not count. */
static bool put_item(StringInfo out, const Definition *item, uint64 *digest)
{
	char *text = counts(item) ? definitions_text(item->kind, &item->object) : NULL;
	DefinitionName name;

	if (text == NULL)
		return false;
	name = name_item(item);
	put_number(out, item->kind, sizeof(uint8));
	put_names(out, name.type);
	put_names(out, name.names);
	put_names(out, name.arguments);
	put_number(out, hash_text(text), sizeof(uint64));
	*digest = chain_hash(*digest, hash_text(text));
	return true;
}

static MemoryContext make_item_context(void)
{
	return AllocSetContextCreate(CurrentMemoryContext, "nodedb definition", ALLOCSET_DEFAULT_SIZES);
}

/* Afterwards `items` has those of the record. */
static uint64 record_definitions(StringInfo out)
{
	MemoryContext context = make_item_context();
	int level = begin_printing();
	StringInfoData record;
	uint64 digest = 0;
	int kept = 0;

	index_references_check_definitions();
	initStringInfo(&record);
	appendStringInfoChar(&record, 'S');
	put_number(&record, server_version(), sizeof(uint32));
	items = current_items();
	for (int i = 0; i < list_length(items); i++)
	{
		MemoryContext caller = MemoryContextSwitchTo(context);

		CHECK_FOR_INTERRUPTS();
		if (put_item(&record, list_nth(items, i), &digest))
			lfirst(list_nth_cell(items, kept++)) = list_nth(items, i);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(context);
	}
	items = list_truncate(items, kept);
	end_printing(level);
	MemoryContextDelete(context);
	put_number(out, record.len, sizeof(uint32));
	appendBinaryStringInfo(out, record.data, record.len);
	pfree(record.data);
	return digest;
}

static bool describe_item(uint32 number, char **name, char **definition)
{
	static const char *const parts[] = {[DEFINITION_DEFAULT] = "the default of ",
										[DEFINITION_MISSING_VALUE] = "the existing values of ",
										[DEFINITION_BOUND] = "the partition bound of ",
										[DEFINITION_OBJECT] = NULL};
	const Definition *item;
	int level;

	if (number >= (uint32) list_length(current_items()))
		return false;
	item = list_nth(items, (int) number);
	level = begin_printing();
	*name = psprintf("%s%s", parts[item->kind] != NULL ? parts[item->kind] : "",
					 getObjectDescription(&item->object, false));
	*definition = definitions_text(item->kind, &item->object);
	end_printing(level);
	return true;
}

/* Returns this node's text, or NULL if it does not count. *hash gets the origin's. */
static char *read_item(NdReader *record, uint64 *hash)
{
	DefinitionKind kind = (DefinitionKind) nd_read_u8(record);
	ObjectAddress object;
	DefinitionName name;

	name.type = read_names(record);
	name.names = read_names(record);
	name.arguments = read_names(record);
	*hash = nd_read_u64(record);
	if (record->failed || kind < DEFINITION_RELATION || kind > DEFINITION_OBJECT)
		malformed();
	object = kind == DEFINITION_OBJECT ? find_object(&name) : find_relation(kind, &name);
	return definitions_text(kind, &object);
}

DefinitionsDigest definitions_compare(const char *data, Size len)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext context = make_item_context();
	int level = begin_printing();
	DefinitionsDigest found = {0};
	bool prints_alike;
	NdReader record;

	index_references_check_definitions();
	nd_reader_init(&record, data, len);
	/* Even a minor release can print a definition differently. Then only the names are compared. */
	prints_alike = nd_read_u32(&record) == server_version();
	if (record.failed)
		malformed();
	MemoryContextSwitchTo(context);
	for (uint32 number = 0; nd_reader_left(&record) > 0; number++)
	{
		uint64 expected;
		char *text = read_item(&record, &expected);
		uint64 hash = text != NULL && prints_alike ? hash_text(text) : expected;

		if (hash != expected && found.different == NULL)
		{
			found.item = number;
			found.different = MemoryContextStrdup(caller, text);
		}
		found.digest = chain_hash(found.digest, hash);
		MemoryContextReset(context);
		CHECK_FOR_INTERRUPTS();
		/* Before PostgreSQL 17, each lookup of a function searches all names that are cached. */
		if (number % CACHED_NAMES_MAX == CACHED_NAMES_MAX - 1)
			CatalogCacheFlushCatalog(ProcedureRelationId);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
	end_printing(level);
	return found;
}

static bool changes_schema(void)
{
	return truncate_wants_preparation() || ddl_changes_schema();
}

void definitions_init(void)
{
	static const CommitSchema schema = {changes_schema, record_definitions, describe_item,
										preexisting_explain_refusal};

	commit_schema = &schema;
}
