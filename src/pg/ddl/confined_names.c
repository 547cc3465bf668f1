/*
 * confined_names.c: computes the keys of names (confined_names.h).
 *
 * Invariant: a key depends only on the schema's name and on the first word of the object's name,
 * in lower case. A command's text therefore gives the same key however it quotes the name.
 */
#include "confined_names.h"

#include "capture/writeset.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/scansup.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"
#include "utils/varlena.h"

#define LOOKUP_MODE KEY_ROW_SHARE
#define CREATION_MODE KEY_ROW_UPDATE

void confined_add_key(List **keys, uint64 hash, uint8 mode)
{
	EntryKey *key = palloc(sizeof(EntryKey));

	*key = (EntryKey){.hash = hash, .mode = mode};
	*keys = lappend(*keys, key);
}

static bool is_word_character(char c)
{
	return IS_HIGHBIT_SET(c) || isalnum((unsigned char) c) || c == '_';
}

/* Returns the next word as an identifier, which is empty at the end of the text. */
static char *next_word(const char **text)
{
	const char *start;

	while (**text != '\0' && !is_word_character(**text))
		(*text)++;
	for (start = *text; is_word_character(**text); (*text)++)
		;
	return downcase_truncate_identifier(start, (int) (*text - start), false);
}

static void add_name(List **keys, const char *schema, const char *name, uint8 mode)
{
	uint64 hash = writeset_relation_hash(schema, next_word(&name));

	confined_add_key(keys, nd_checksum("name", strlen("name"), hash), mode);
}

/* ---- creations ---- */

void confined_add_new_name(List **keys, Oid schema, const char *name)
{
	char *schema_name = get_namespace_name(schema);

	if (schema_name != NULL && !IsToastNamespace(schema))
		add_name(keys, schema_name, name, CREATION_MODE);
}

/* Returns NULL unless the object is an existing relation, function or type. */
static const char *name_of(const ObjectAddress *object, Oid *schema)
{
	Oid oid = object->objectId;
	HeapTuple type;

	if (object->classId == RelationRelationId && object->objectSubId == 0)
	{
		*schema = get_rel_namespace(oid);
		return get_rel_name(oid);
	}
	if (object->classId == ProcedureRelationId)
	{
		*schema = get_func_namespace(oid);
		return get_func_name(oid);
	}
	if (object->classId != TypeRelationId ||
		(type = SearchSysCacheCopy1(TYPEOID, ObjectIdGetDatum(oid))) == NULL)
		return NULL;
	*schema = ((Form_pg_type) GETSTRUCT(type))->typnamespace;
	return NameStr(((Form_pg_type) GETSTRUCT(type))->typname);
}

void confined_add_name_of(List **keys, const ObjectAddress *object)
{
	Oid schema;
	const char *name = name_of(object, &schema);

	if (name != NULL)
		confined_add_new_name(keys, schema, name);
}

/* Counts to two at most. A row type does not count, because its relation does. */
static int count_named(Oid catalog, Oid index, AttrNumber column, const char *name)
{
	Relation rel = table_open(catalog, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;
	int count = 0;

	ScanKeyInit(&key, column, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum(name));
	scan = systable_beginscan(rel, index, true, NULL, 1, &key);
	while (count < 2 && HeapTupleIsValid(row = systable_getnext(scan)))
		count +=
			catalog != TypeRelationId || !OidIsValid(((Form_pg_type) GETSTRUCT(row))->typrelid);
	systable_endscan(scan);
	table_close(rel, AccessShareLock);
	return count;
}

bool confined_name_is_shared(const ObjectAddress *object)
{
	Oid schema;
	const char *name = name_of(object, &schema);
	const char *rest = name;
	int count;

	if (name == NULL || IsToastNamespace(schema))
		return false;
	/* All names that begin with the same word have one key. */
	if (strlen(next_word(&rest)) != strlen(name))
		return true;
	count = count_named(RelationRelationId, ClassNameNspIndexId, Anum_pg_class_relname, name);
	count += count_named(TypeRelationId, TypeNameNspIndexId, Anum_pg_type_typname, name);
	count +=
		count_named(ProcedureRelationId, ProcedureNameArgsNspIndexId, Anum_pg_proc_proname, name);
	return count > 1;
}

/* ---- lookups ---- */

typedef struct Lookups
{
	List **keys;
	List *path; /* char *: including schemas that do not exist yet */
} Lookups;

static List *names_in_search_path(void)
{
	List *path;
	ListCell *cell;

	(void) SplitIdentifierString(pstrdup(namespace_search_path), ',', &path);
	foreach (cell, path)
		if (strcmp(lfirst(cell), "$user") == 0)
			lfirst(cell) = GetUserNameFromId(GetUserId(), false);
	return lappend(path, pstrdup("pg_catalog"));
}

/* `schema` may be NULL. Returns true if a relation has the name. */
static bool look_up(Lookups *lookups, char *schema, const char *name)
{
	bool is_relation = false;
	ListCell *cell;

	foreach (cell, schema != NULL ? list_make1(schema) : lookups->path)
	{
		add_name(lookups->keys, lfirst(cell), name, LOOKUP_MODE);
		is_relation |= OidIsValid(get_relname_relid(name, get_namespace_oid(lfirst(cell), true)));
	}
	return is_relation;
}

static bool look_up_qualified(Lookups *lookups, const List *parts)
{
	int count = list_length(parts);

	return count > 0 && look_up(lookups, count > 1 ? strVal(list_nth(parts, count - 2)) : NULL,
								strVal(llast(parts)));
}

/* The constant may be of type regclass or regtype. */
static bool look_up_constant(Lookups *lookups, const char *text)
{
	List *parts;
	ListCell *cell;

	if (!SplitIdentifierString(pstrdup(text), '.', &parts))
		return false;
	foreach (cell, parts)
		lfirst(cell) = makeString(lfirst(cell));
	return look_up_qualified(lookups, parts);
}

/* If a row has no such field, PostgreSQL looks for a function. */
static void look_up_fields(Lookups *lookups, const List *fields, int first)
{
	for (int i = first; i < list_length(fields); i++)
		if (IsA(list_nth(fields, i), String))
			(void) look_up(lookups, NULL, strVal(list_nth(fields, i)));
}

/* Returns true if it finds a relation in an expression. */
static bool visit(Node *node, void *arg)
{
	Lookups *lookups = arg;

	if (node == NULL)
		return false;
	if (IsA(node, RangeVar))
		(void) look_up(lookups, ((RangeVar *) node)->schemaname, ((RangeVar *) node)->relname);
	else if (IsA(node, ColumnRef))
		look_up_fields(lookups, ((ColumnRef *) node)->fields, 1);
	else if (IsA(node, A_Indirection))
		look_up_fields(lookups, ((A_Indirection *) node)->indirection, 0);
	else if ((IsA(node, FuncCall) && look_up_qualified(lookups, ((FuncCall *) node)->funcname)) ||
			 (IsA(node, TypeName) && look_up_qualified(lookups, ((TypeName *) node)->names)) ||
			 (IsA(node, A_Const) && IsA(&((A_Const *) node)->val, String) &&
			  look_up_constant(lookups, strVal(&((A_Const *) node)->val))))
		return true;
	return raw_expression_tree_walker(node, visit, arg);
}

bool confined_add_lookups(List **keys, Node *raw)
{
	return !visit(raw, &(Lookups){keys, names_in_search_path()});
}

void confined_add_words(List **keys, const List *schemas, const char *text)
{
	const ListCell *cell;

	foreach (cell, schemas)
	{
		char *schema = get_namespace_name(lfirst_oid(cell));

		for (const char *rest = text; schema != NULL && *rest != '\0';)
			add_name(keys, schema, next_word(&rest), LOOKUP_MODE);
	}
}
