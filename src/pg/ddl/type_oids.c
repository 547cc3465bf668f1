/*
 * type_oids.c: gives the types that a replicated command creates the same OIDs on every node.
 *
 * Drivers look up a type's OID once and use it on all their connections, and binary arrays and
 * records contain type OIDs. So the origin chooses a block of OIDs for each command, the command's
 * record names the block, and every node gives its OIDs to the new types in order of creation.
 *
 * The mechanism is the one that pg_upgrade uses: while IsBinaryUpgrade is set, PostgreSQL takes the
 * OIDs of a new type from the binary_upgrade_next_* variables. That mode also changes how indexes
 * and TOAST tables are created, so it is on only from the start of a statement that creates a type
 * until the statement's first pg_type row exists. PostgreSQL has read all variables by then.
 * Unlike the OID counter, the variables are not affected by other sessions or by the rows of an
 * aborted attempt, so a replica gets the same OIDs when it repeats an entry.
 *
 * Invariants:
 * 1. Correctness does not depend on equal OIDs. If an OID is taken, the statement's types get
 *    ordinary OIDs, and type_oids_report.c reports the difference. Nothing waits or is retried.
 * 2. Relations and their files get OIDs from this node's counter, as they do without this file.
 * 3. The mode is off while a nested statement runs, and after an error.
 * 4. User code can run while the mode is on, for example an event trigger. It can never call
 *    pg_upgrade's SQL functions, which rely on the mode instead of checking privileges.
 * 5. A node's blocks ascend from a random start, and a rollback does not return used OIDs. So the
 *    OID of a dropped type is reused only by chance, as on a server whose counter has wrapped.
 */
#include "type_oids.h"

#include "hooks.h"
#include "shmem.h"
#include "state/replica/size_notes.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/binary_upgrade.h"
#include "catalog/catalog.h"
#include "catalog/pg_tablespace.h"
#include "catalog/pg_type.h"
#include "common/pg_prng.h"
#include "common/relpath.h"
#include "core/wire/wire.h"
#include "util/catalog_scan.h"
#include "miscadmin.h"
#include "parser/parse_type.h"
#include "utils/fmgroids.h"
#include "utils/fmgrtab.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/typcache.h"

#include <unistd.h>

#define BLOCK_OIDS 65536 /* the most that one command can use; part of the record format */
#define BLOCK_START_MIN (TYPE_OIDS_FIXED_BLOCK + BLOCK_OIDS)
#define BLOCK_START_MAX (TYPE_OIDS_LAST - BLOCK_OIDS)
#define BLOCK_ATTEMPTS_MAX 64
#define UPGRADE_FUNCTION_PREFIX "binary_upgrade_"

/* The offsets of a statement's OIDs. Only a range type uses the last two. */
enum
{
	SLOT_TYPE,
	SLOT_ARRAY,
	SLOT_MULTIRANGE,
	SLOT_MULTIRANGE_ARRAY
};
#define TYPE_SLOTS (SLOT_ARRAY + 1)
#define RANGE_SLOTS (SLOT_MULTIRANGE_ARRAY + 1)

#define ASSERT_IS_OID(variable)                                                                    \
	StaticAssertDecl(_Generic((variable), Oid : 1, default : 0), #variable " must be an OID")
ASSERT_IS_OID(binary_upgrade_next_pg_type_oid);
ASSERT_IS_OID(binary_upgrade_next_array_pg_type_oid);
ASSERT_IS_OID(binary_upgrade_next_mrng_pg_type_oid);
ASSERT_IS_OID(binary_upgrade_next_mrng_array_pg_type_oid);
ASSERT_IS_OID(binary_upgrade_next_heap_pg_class_oid);
ASSERT_IS_OID(binary_upgrade_next_heap_pg_class_relfilenumber);
StaticAssertDecl(PG_BINARY_UPGRADE_IS_REVIEWED,
				 "check this file against the uses of IsBinaryUpgrade in the new major version");

typedef struct Block
{
	Oid next;
	Oid end;
} Block;

/* A running statement that may create a type. */
typedef struct Creation
{
	Block *block;
	const char *name;
	int n_slots;
	bool has_relation;
	Oid first;	  /* its first slot, or InvalidOid if it gets ordinary OIDs */
	Oid relation; /* the OID for its relation, from this node's counter */
	Oid created;  /* the type, once it exists */
} Creation;

/* In shared memory: where this node's next block starts. Any origin backend advances it. */
static pg_atomic_uint32 *next_block = NULL;

static bool enabled = false;
static Block *current_block = NULL;
static Creation *pending = NULL; /* the innermost statement, until it has created its type */

/* ---- which statements create types ---- */

static bool describe_relation(const RangeVar *name, Creation *creation)
{
	creation->name = name->relname;
	creation->has_relation = true;
	return name->relpersistence != RELPERSISTENCE_TEMP;
}

static bool describe_type(List *qualified_name, Creation *creation)
{
	creation->name = strVal(llast(qualified_name));
	return true;
}

/* A C function with an unknown result type creates a shell type. */
static bool creates_shell_type(const CreateFunctionStmt *stmt)
{
	const TypeName *result = stmt->returnType;

	return result != NULL && !result->pct_type && result->typmods == NIL &&
		   !OidIsValid(LookupTypeNameOid(NULL, result, true));
}

/* Returns false if the statement itself creates no type. */
static bool describe_statement(Node *stmt, Creation *creation)
{
	creation->n_slots = IsA(stmt, CreateRangeStmt) ? RANGE_SLOTS : TYPE_SLOTS;
	switch (nodeTag(stmt))
	{
		case T_CreateStmt:
		case T_CreateForeignTableStmt:
			return describe_relation(((CreateStmt *) stmt)->relation, creation);
		case T_CreateTableAsStmt:
			return describe_relation(((CreateTableAsStmt *) stmt)->into->rel, creation);
		case T_ViewStmt:
			return describe_relation(((ViewStmt *) stmt)->view, creation);
		case T_CompositeTypeStmt:
			return describe_relation(((CompositeTypeStmt *) stmt)->typevar, creation);
		case T_CreateEnumStmt:
			return describe_type(((CreateEnumStmt *) stmt)->typeName, creation);
		case T_CreateRangeStmt:
			return describe_type(((CreateRangeStmt *) stmt)->typeName, creation);
		case T_CreateDomainStmt:
			return describe_type(((CreateDomainStmt *) stmt)->domainname, creation);
		case T_DefineStmt:
			return ((DefineStmt *) stmt)->kind == OBJECT_TYPE &&
				   describe_type(((DefineStmt *) stmt)->defnames, creation);
		case T_CreateFunctionStmt:
			return creates_shell_type((CreateFunctionStmt *) stmt) &&
				   describe_type(((CreateFunctionStmt *) stmt)->returnType->names, creation);
		default:
			return false;
	}
}

static bool command_may_create_types(Node *stmt)
{
	Creation unused = {0};

	return IsA(stmt, CreateSchemaStmt) || IsA(stmt, CreateExtensionStmt) ||
		   IsA(stmt, AlterExtensionStmt) || IsA(stmt, CallStmt) ||
		   describe_statement(stmt, &unused);
}

/* ---- which OIDs are free ---- */

/* Whether `found` is the name of the type or of its array, which may be truncated. */
static bool is_type_or_array_name(const char *found, const char *name)
{
	return strcmp(found, name) == 0 ||
		   (found[0] == '_' && strncmp(found + 1, name, NAMEDATALEN - 2) == 0);
}

/*
 * Whether no type has one of these OIDs, committed or not. There is one exception: an uncommitted
 * type called `name` comes from an earlier attempt at the same entry that is still rolling back.
 * The statement has to wait for that transaction anyway, because of the name.
 */
static bool oids_are_free(Oid first, uint32 count, const char *name)
{
	Relation catalog = table_open(TypeRelationId, AccessShareLock);
	SnapshotData dirty;
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple tuple;
	bool is_free;

	InitDirtySnapshot(dirty);
	ScanKeyInit(&keys[0], Anum_pg_type_oid, BTGreaterEqualStrategyNumber, F_OIDGE,
				ObjectIdGetDatum(first));
	ScanKeyInit(&keys[1], Anum_pg_type_oid, BTLessStrategyNumber, F_OIDLT,
				ObjectIdGetDatum(first + count));
	scan = systable_beginscan(catalog, TypeOidIndexId, true, &dirty, lengthof(keys), keys);
	tuple = systable_getnext(scan);
	is_free = tuple == NULL ||
			  (name != NULL && TransactionIdIsValid(dirty.xmin) &&
			   is_type_or_array_name(NameStr(((Form_pg_type) GETSTRUCT(tuple))->typname), name));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return is_free;
}

static bool file_exists_in_any_tablespace(Oid number)
{
	SysScanDesc scan = catalog_scan_all(TableSpaceRelationId);
	HeapTuple tuple;
	bool found = false;

	while (!found && (tuple = systable_getnext(scan)) != NULL)
	{
		Oid tablespace = ((Form_pg_tablespace) GETSTRUCT(tuple))->oid;

		found =
			tablespace != GLOBALTABLESPACE_OID &&
			access(psprintf("%s/%u", GetDatabasePath(MyDatabaseId, tablespace), number), F_OK) == 0;
	}
	catalog_scan_end(scan);
	return found;
}

/* The mode requires an OID for the relation too. Its tablespace has not been determined yet. */
static Oid new_relation_oid(void)
{
	Relation catalog = table_open(RelationRelationId, AccessShareLock);
	Oid oid;

	do
		oid = GetNewOidWithIndex(catalog, ClassOidIndexId, Anum_pg_class_oid);
	while (file_exists_in_any_tablespace(oid));
	table_close(catalog, AccessShareLock);
	return oid;
}

/* ---- binary upgrade mode ---- */

/* Make `creation` the pending statement, and set the mode accordingly. This cannot fail. */
static void set_pending(Creation *creation)
{
	bool on = creation != NULL && OidIsValid(creation->first);
	bool is_range = on && creation->n_slots == RANGE_SLOTS;

	pending = creation;
	IsBinaryUpgrade = on;
	binary_upgrade_next_pg_type_oid = on ? creation->first + SLOT_TYPE : InvalidOid;
	binary_upgrade_next_array_pg_type_oid = on ? creation->first + SLOT_ARRAY : InvalidOid;
	binary_upgrade_next_mrng_pg_type_oid =
		is_range ? creation->first + SLOT_MULTIRANGE : InvalidOid;
	binary_upgrade_next_mrng_array_pg_type_oid =
		is_range ? creation->first + SLOT_MULTIRANGE_ARRAY : InvalidOid;
	binary_upgrade_next_heap_pg_class_oid = on ? creation->relation : InvalidOid;
	binary_upgrade_next_heap_pg_class_relfilenumber = on ? creation->relation : InvalidOid;
}

/* Choose the statement's OIDs and switch the mode on. The mode must be off. */
static void begin_creation(Creation *creation)
{
	const Block *block = creation->block;

	creation->first = InvalidOid;
	if (block->next + creation->n_slots <= block->end &&
		oids_are_free(block->next, creation->n_slots, creation->name))
	{
		creation->first = block->next;
		creation->relation = creation->has_relation ? new_relation_oid() : InvalidOid;
	}
	set_pending(creation);
}

static void finish_creation(Oid type)
{
	Creation *creation = pending;
	Block *block = creation->block;

	set_pending(NULL);
	creation->created = type;
	if (!OidIsValid(creation->first))
		ereport(LOG, (errmsg("nodedb: type \"%s\" could not get OID %u on this node",
							 creation->name, block->next),
					  errdetail("The type works, but its OID may differ between nodes.")));
	/* The slots count as used in any case, so that the command's later types are not shifted. */
	block->next = Min(block->next + creation->n_slots, block->end);
}

/*
 * The type cache assumes that a range type never changes. After an aborted attempt at the same
 * entry, it would keep the functions and the collation of that attempt, whose OIDs are gone.
 */
static void forget_cached_range(Oid range)
{
	CommandCounterIncrement();
	lookup_type_cache(range, 0)->rngelemtype = NULL;
	lookup_type_cache(get_range_multirange(range), 0)->rngtype = NULL;
}

void type_oids_run_statement(Node *stmt, TypeOidsCallback callback, void *arg)
{
	Creation *outer = pending;
	Creation creation = {.block = current_block};

	if (current_block == NULL)
	{
		callback(arg);
		return;
	}
	set_pending(NULL);
	PG_TRY();
	{
		if (describe_statement(stmt, &creation))
			begin_creation(&creation);
		callback(arg);
		set_pending(NULL);
		if (IsA(stmt, CreateRangeStmt) && type_is_range(creation.created))
			forget_cached_range(creation.created);
		/* This statement may have used the slots that the outer one was going to use. */
		if (outer != NULL)
			begin_creation(outer);
	}
	PG_FINALLY();
	{
		set_pending(outer);
	}
	PG_END_TRY();
}

/* ---- blocks ---- */

static Oid random_block_start(void)
{
	uint32 bits;

	if (!pg_strong_random(&bits, sizeof(bits)))
		bits = pg_prng_uint32(&pg_global_prng_state);
	return BLOCK_START_MIN + bits % (BLOCK_START_MAX - BLOCK_START_MIN);
}

Oid type_oids_choose_block(Node *stmt)
{
	if (!enabled ||
		pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_SCHEMA]) <
			WIRE_SCHEMA_FORMAT_TYPE_OIDS ||
		!command_may_create_types(stmt))
		return InvalidOid;
	for (int i = 0; i < BLOCK_ATTEMPTS_MAX; i++)
	{
		Oid first = pg_atomic_fetch_add_u32(next_block, BLOCK_OIDS);

		if (first <= BLOCK_START_MAX && oids_are_free(first, BLOCK_OIDS, NULL))
			return first;
		pg_atomic_write_u32(next_block, random_block_start());
	}
	return InvalidOid;
}

/* This has no effect unless the block is the last one that this node chose. */
static void return_unused_oids(const Block *block)
{
	uint32 expected = block->end;

	(void) pg_atomic_compare_exchange_u32(next_block, &expected, block->next);
}

void type_oids_run(Oid first, TypeOidsCallback callback, void *arg)
{
	Block *outer_block = current_block;
	Creation *outer = pending;
	Block *block;

	if (!enabled || (!OidIsValid(first) && current_block == NULL))
	{
		callback(arg);
		return;
	}
	/* Not on the stack, because it is read after an error. */
	block = palloc(sizeof(Block));
	*block = (Block){.next = first, .end = first + BLOCK_OIDS};
	current_block = first >= TYPE_OIDS_FIRST && first <= BLOCK_START_MAX ? block : NULL;
	set_pending(NULL);
	PG_TRY();
	{
		callback(arg);
	}
	PG_FINALLY();
	{
		if (current_block != NULL)
			return_unused_oids(current_block);
		current_block = outer_block;
		set_pending(outer);
	}
	PG_END_TRY();
}

/* ---- hooks ---- */

void type_oids_utility(UtilityCall *call)
{
	type_oids_run_statement(call->pstmt->utilityStmt, utility_next_callback, call);
}

static bool is_upgrade_function(Oid function)
{
	uint16 index = function <= fmgr_last_builtin_oid ? fmgr_builtin_oid_index[function]
													 : InvalidOidBuiltinMapping;

	return index != InvalidOidBuiltinMapping &&
		   strncmp(fmgr_builtins[index].funcName, UPGRADE_FUNCTION_PREFIX,
				   strlen(UPGRADE_FUNCTION_PREFIX)) == 0;
}

void type_oids_object_access(ObjectAccessType access, Oid catalog, Oid object, int column,
							 void *arg)
{
	if (access == OAT_POST_CREATE && catalog == TypeRelationId && pending != NULL)
	{
		finish_creation(object);
		size_notes_put_creation(object);
	}
	/*
	 * This is PostgreSQL's own error. Raise it even while the mode is off, because an expression
	 * that is prepared now could be evaluated while the mode is on.
	 */
	if (access == OAT_FUNCTION_EXECUTE && enabled && is_upgrade_function(object))
		ereport(ERROR,
				(errcode(ERRCODE_CANT_CHANGE_RUNTIME_PARAM),
				 errmsg("function can only be called when server is in binary upgrade mode")));
}

Size type_oids_shmem_size(void)
{
	return sizeof(pg_atomic_uint32);
}

void type_oids_shmem_init(void *at, bool found)
{
	next_block = at;
	if (!found)
		pg_atomic_init_u32(next_block, random_block_start());
}

/* Invariant 4 needs the running server's function table to match the headers of this build. */
static bool recognizes_upgrade_functions(void)
{
	return is_upgrade_function(F_BINARY_UPGRADE_SET_NEXT_PG_TYPE_OID) &&
		   is_upgrade_function(F_BINARY_UPGRADE_SET_NEXT_ARRAY_PG_TYPE_OID) &&
		   is_upgrade_function(F_BINARY_UPGRADE_SET_NEXT_MULTIRANGE_PG_TYPE_OID) &&
		   is_upgrade_function(F_BINARY_UPGRADE_SET_NEXT_MULTIRANGE_ARRAY_PG_TYPE_OID) &&
		   is_upgrade_function(F_BINARY_UPGRADE_SET_NEXT_HEAP_PG_CLASS_OID) &&
		   is_upgrade_function(F_BINARY_UPGRADE_SET_NEXT_HEAP_RELFILENODE) &&
		   is_upgrade_function(F_BINARY_UPGRADE_CREATE_EMPTY_EXTENSION) &&
		   is_upgrade_function(F_BINARY_UPGRADE_SET_MISSING_VALUE);
}

void type_oids_init(void)
{
	if (IsBinaryUpgrade)
		return; /* pg_upgrade has started this server, and the variables are its own */
	if (!recognizes_upgrade_functions())
	{
		ereport(WARNING,
				(errmsg("nodedb cannot assign type OIDs on this server"),
				 errdetail("The server's binary upgrade support differs from what nodedb expects. "
						   "New types work, but their OIDs will differ between nodes.")));
		return;
	}
	enabled = true;
}
