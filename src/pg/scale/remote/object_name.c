/*
 * object_name.c: refers to catalog objects in a way that another node understands (object_name.h).
 */
#include "object_name.h"
#include "protocol.h"

#include "capture/peer_names.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* Returns the object's schema, or InvalidOid if it is a schema itself. */
static Oid note_name(Oid catalog_oid, Oid object, char **name)
{
	const NameCatalog *catalog = value_objects_catalog(catalog_oid);
	HeapTuple row = SearchSysCache1(catalog->oid_cache, ObjectIdGetDatum(object));
	Oid schema;

	if (!HeapTupleIsValid(row))
		peer_names_raise_changed(catalog);
	peer_names_note(catalog, object, row);
	*name = pstrdup(value_objects_name(catalog, row, &schema));
	ReleaseSysCache(row);
	return schema;
}

/* Returns true if the object was sent by name. */
static bool put_object(StringInfo out, Oid catalog, Oid object)
{
	char *schema_name;
	char *name;

	pq_sendint32(out, Min(object, FirstUnpinnedObjectId));
	if (object < FirstUnpinnedObjectId)
		return false;
	(void) note_name(NamespaceRelationId, note_name(catalog, object, &name), &schema_name);
	protocol_put_string(out, schema_name);
	protocol_put_string(out, name);
	return true;
}

/* Returns false, with *object set, for a built-in object. */
static bool get_name(StringInfo in, Oid *object, Datum *schema, Datum *name)
{
	*object = pq_getmsgint(in, 4);
	if (*object < FirstUnpinnedObjectId)
		return false;
	*schema = ObjectIdGetDatum(get_namespace_oid(pq_getmsgrawstring(in), true));
	peer_names_check_object(value_objects_catalog(NamespaceRelationId), DatumGetObjectId(*schema));
	*name = CStringGetDatum(pq_getmsgrawstring(in));
	return true;
}

static Oid require_object(Oid object, Oid catalog, Datum name, char **missing)
{
	const char *kind = value_objects_catalog(catalog)->noun;

	peer_names_check_object(value_objects_catalog(catalog), object);
	if (!OidIsValid(object) && missing != NULL)
		*missing = psprintf("%s \"%s\"", kind, DatumGetCString(name));
	else if (!OidIsValid(object))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("%s \"%s\" does not exist on the node that stores the table", kind,
							   DatumGetCString(name)),
						errhint("Use a replicated %s in conditions on a sharded table.", kind)));
	return object;
}

void object_name_put_type(StringInfo out, Oid type)
{
	(void) put_object(out, TypeRelationId, type);
}

Oid object_name_get_type(StringInfo in, char **missing)
{
	Oid type;
	Datum schema;
	Datum name;

	if (!get_name(in, &type, &schema, &name))
		return type;
	return require_object(GetSysCacheOid2(TYPENAMENSP, Anum_pg_type_oid, name, schema),
						  TypeRelationId, name, missing);
}

void object_name_put_collation(StringInfo out, Oid collation)
{
	(void) put_object(out, CollationRelationId, collation);
}

Oid object_name_get_collation(StringInfo in, char **missing)
{
	Oid collation;
	Datum schema;
	Datum name;

	if (!get_name(in, &collation, &schema, &name))
		return collation;
	collation = GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, name,
								Int32GetDatum(GetDatabaseEncoding()), schema);
	if (!OidIsValid(collation))
		collation =
			GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, name, Int32GetDatum(-1), schema);
	return require_object(collation, CollationRelationId, name, missing);
}

void object_name_put_function(StringInfo out, Oid function)
{
	Oid *types;
	int count;

	if (!put_object(out, ProcedureRelationId, function))
		return;
	(void) get_func_signature(function, &types, &count);
	pq_sendint16(out, count);
	for (int i = 0; i < count; i++)
		object_name_put_type(out, types[i]);
}

Oid object_name_get_function(StringInfo in, char **missing)
{
	Oid function;
	Datum schema;
	Datum name;
	oidvector *types;

	if (!get_name(in, &function, &schema, &name))
		return function;
	types = buildoidvector(NULL, (int) pq_getmsgint(in, 2));
	for (int i = 0; i < types->dim1; i++)
		types->values[i] = object_name_get_type(in, missing);
	function =
		GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, name, PointerGetDatum(types), schema);
	return require_object(function, ProcedureRelationId, name, missing);
}

void object_name_put_operator(StringInfo out, Oid oid)
{
	Oid left;
	Oid right;

	if (!put_object(out, OperatorRelationId, oid))
		return;
	op_input_types(oid, &left, &right);
	object_name_put_type(out, left);
	object_name_put_type(out, right);
}

Oid object_name_get_operator(StringInfo in, char **missing)
{
	Oid found;
	Datum schema;
	Datum name;
	Datum left;
	Datum right;

	if (!get_name(in, &found, &schema, &name))
		return found;
	left = ObjectIdGetDatum(object_name_get_type(in, missing));
	right = ObjectIdGetDatum(object_name_get_type(in, missing));
	found = GetSysCacheOid4(OPERNAMENSP, Anum_pg_operator_oid, name, left, right, schema);
	return require_object(found, OperatorRelationId, name, missing);
}
