/*
 * value_objects.c: sends the OIDs inside a value as names, or as tokens (value_objects.h).
 *
 * The token of a dropped object is a hash of its name and the command's statement timestamp. It is
 * stored as two security labels on OID 0 of the object's catalog, one for each direction. They
 * commit with the DROP and are part of a node copy, and neither a dump nor pg_seclabels shows them.
 *
 * Invariants:
 * 1. Names are looked up exactly, without a search path and without privilege checks.
 * 2. Built-in objects travel by name too, because their OIDs can change with the major version.
 * 3. Different OIDs of one node have different encodings.
 */
#include "value_objects.h"

#include "value_names.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_dict.h"
#include "catalog/pg_type.h"
#include "commands/seclabel.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/syscache.h"

/* Far above the OID counter of most servers, and above the OIDs of replicated types. */
#define UNUSED_OIDS_START 0xC0000000U

typedef enum ObjectTag
{
	TAG_NUMBER = 0,
	TAG_NAME = 1,
	TAG_DROPPED = 2
} ObjectTag;

static const struct
{
	Oid types[2]; /* the reg* types that refer to the catalog */
	int name_cache;
	NameCatalog catalog;
} catalogs[] = {
	{{REGCLASSOID},
	 RELNAMENSP,
	 {RelationRelationId, ClassOidIndexId, RELOID, Anum_pg_class_relname,
	  Anum_pg_class_relnamespace, "relation"}},
	{{REGTYPEOID},
	 TYPENAMENSP,
	 {TypeRelationId, TypeOidIndexId, TYPEOID, Anum_pg_type_typname, Anum_pg_type_typnamespace,
	  "type"}},
	{{REGPROCOID, REGPROCEDUREOID},
	 PROCNAMEARGSNSP,
	 {ProcedureRelationId, ProcedureOidIndexId, PROCOID, Anum_pg_proc_proname,
	  Anum_pg_proc_pronamespace, "function"}},
	{{REGOPEROID, REGOPERATOROID},
	 OPERNAMENSP,
	 {OperatorRelationId, OperatorOidIndexId, OPEROID, Anum_pg_operator_oprname,
	  Anum_pg_operator_oprnamespace, "operator"}},
	{{REGCOLLATIONOID},
	 COLLNAMEENCNSP,
	 {CollationRelationId, CollationOidIndexId, COLLOID, Anum_pg_collation_collname,
	  Anum_pg_collation_collnamespace, "collation"}},
	{{REGCONFIGOID},
	 TSCONFIGNAMENSP,
	 {TSConfigRelationId, TSConfigOidIndexId, TSCONFIGOID, Anum_pg_ts_config_cfgname,
	  Anum_pg_ts_config_cfgnamespace, "text search configuration"}},
	{{REGDICTIONARYOID},
	 TSDICTNAMENSP,
	 {TSDictionaryRelationId, TSDictionaryOidIndexId, TSDICTOID, Anum_pg_ts_dict_dictname,
	  Anum_pg_ts_dict_dictnamespace, "text search dictionary"}},
	{{REGNAMESPACEOID},
	 NAMESPACENAME,
	 {NamespaceRelationId, NamespaceOidIndexId, NAMESPACEOID, Anum_pg_namespace_nspname, 0,
	  "schema"}},
	{{REGROLEOID},
	 AUTHNAME,
	 {AuthIdRelationId, AuthIdOidIndexId, AUTHOID, Anum_pg_authid_rolname, 0, "role"}},
	{{InvalidOid},
	 ENUMTYPOIDNAME,
	 {EnumRelationId, EnumOidIndexId, ENUMOID, Anum_pg_enum_enumlabel, 0, "enum label"}},
};

/* ---- catalogs ---- */

static int find_type(Oid type)
{
	for (int i = 0; i < (int) lengthof(catalogs) && type < FirstGenbkiObjectId; i++)
		if (catalogs[i].types[0] == type || catalogs[i].types[1] == type)
			return i;
	return -1;
}

const NameCatalog *value_objects_catalog_of_type(Oid type)
{
	int at = find_type(type);

	return at < 0 ? NULL : &catalogs[at].catalog;
}

const NameCatalog *value_objects_catalog(Oid relation)
{
	for (int i = 0; i < (int) lengthof(catalogs); i++)
		if (catalogs[i].catalog.relation == relation)
			return &catalogs[i].catalog;
	return NULL;
}

const char *value_objects_name(const NameCatalog *catalog, HeapTuple row, Oid *schema)
{
	int cache = catalog->oid_cache;
	bool is_null;

	*schema = InvalidOid;
	if (catalog->schema_column != 0)
		*schema = DatumGetObjectId(SysCacheGetAttr(cache, row, catalog->schema_column, &is_null));
	return NameStr(*DatumGetName(SysCacheGetAttr(cache, row, catalog->name_column, &is_null)));
}

/* ---- dropped objects ---- */

static char *oid_provider(Oid object)
{
	return psprintf("nodedb dropped OID %u", object);
}

static char *token_provider(uint64 token)
{
	return psprintf("nodedb dropped token " UINT64_FORMAT, token);
}

/* Returns 0 if there is no such label. */
static uint64 read_label(const NameCatalog *catalog, const char *provider)
{
	char *label = GetSecurityLabel(&(ObjectAddress){.classId = catalog->relation}, provider);

	return label == NULL ? 0 : strtou64(label, NULL, 10);
}

static void write_label(const NameCatalog *catalog, const char *provider, uint64 number)
{
	SetSecurityLabel(&(ObjectAddress){.classId = catalog->relation}, provider,
					 psprintf(UINT64_FORMAT, number));
}

/* ---- encoding ---- */

static void put_dangling(ValueEncoder *encoder, const NameCatalog *catalog, Oid object)
{
	uint64 token = 0;

	if (object >= FirstNormalObjectId)
	{
		encoder->has_dangling_oid = true;
		if (encoder->use != VALUE_FOR_SIMILAR)
			token = read_label(catalog, oid_provider(object));
		/* The object may have been dropped before there were tokens. */
		if (encoder->use >= VALUE_FOR_KEY)
			object = FirstNormalObjectId;
	}
	value_codec__put_varint(encoder, token != 0 ? TAG_DROPPED : TAG_NUMBER);
	value_codec__put_varint(encoder, token != 0 ? token : object);
}

/* What tells apart the objects that have the same name in a schema. */
static void put_signature(ValueEncoder *encoder, const NameCatalog *catalog, HeapTuple row)
{
	if (catalog->relation == ProcedureRelationId)
	{
		const oidvector *types = &((Form_pg_proc) GETSTRUCT(row))->proargtypes;

		value_codec__put_varint(encoder, types->dim1);
		for (int i = 0; i < types->dim1; i++)
			value_objects_put(encoder, REGTYPEOID, types->values[i]);
	}
	else if (catalog->relation == OperatorRelationId)
	{
		value_objects_put(encoder, REGTYPEOID, ((Form_pg_operator) GETSTRUCT(row))->oprleft);
		value_objects_put(encoder, REGTYPEOID, ((Form_pg_operator) GETSTRUCT(row))->oprright);
	}
	else if (catalog->relation == CollationRelationId)
		value_codec__put_varint(encoder, ((Form_pg_collation) GETSTRUCT(row))->collencoding + 1);
}

static void put_name(ValueEncoder *encoder, const NameCatalog *catalog, Oid object, HeapTuple row)
{
	Oid schema;
	const char *name = value_objects_name(catalog, row, &schema);

	if (value_use_is_in_log(encoder->use))
		value_names_use_object(catalog, object, row, encoder->use == VALUE_FOR_ROW);
	if (catalog->schema_column != 0)
		value_objects_put(encoder, REGNAMESPACEOID, schema);
	value_codec__put_string(encoder, name);
	put_signature(encoder, catalog, row);
}

static void put_object(ValueEncoder *encoder, const NameCatalog *catalog, Oid object)
{
	HeapTuple row = SearchSysCache1(catalog->oid_cache, ObjectIdGetDatum(object));

	if (!HeapTupleIsValid(row))
	{
		put_dangling(encoder, catalog, object);
		return;
	}
	value_codec__put_varint(encoder, TAG_NAME);
	put_name(encoder, catalog, object, row);
	ReleaseSysCache(row);
}

void value_objects_put(ValueEncoder *encoder, Oid type, Oid object)
{
	if (encoder->use != VALUE_FOR_OUTLINE)
		put_object(encoder, value_objects_catalog_of_type(type), object);
}

void value_objects_put_label(ValueEncoder *encoder, Oid label)
{
	HeapTuple row = SearchSysCache1(ENUMOID, ObjectIdGetDatum(label));

	if (!HeapTupleIsValid(row))
		ereport(ERROR, (errcode(ERRCODE_INVALID_BINARY_REPRESENTATION),
						errmsg("invalid internal value for enum: %u", label)));
	put_name(encoder, value_objects_catalog(EnumRelationId), label, row);
	ReleaseSysCache(row);
}

void value_objects_record_drop(const NameCatalog *catalog, Oid object)
{
	ValueEncoder name = {.use = VALUE_FOR_PEER};
	uint64 token;

	initStringInfo(&name.out);
	put_object(&name, catalog, object);
	token = nd_checksum(name.out.data, name.out.len, (uint64) GetCurrentStatementStartTimestamp());
	/* One statement can drop several objects of the same name, one after the other. */
	while (token == 0 || read_label(catalog, token_provider(token)) != 0)
		token++;
	write_label(catalog, oid_provider(object), token);
	write_label(catalog, token_provider(token), object);
}

/* ---- decoding ---- */

static Oid unused_oid(uint64 hash)
{
	return UNUSED_OIDS_START | (Oid) hash;
}

/* Reads what put_signature() wrote into the keys of the catalog's cache. Returns their number. */
static int get_signature(ValueDecoder *decoder, const NameCatalog *catalog, Datum *keys)
{
	if (catalog->relation == ProcedureRelationId)
	{
		oidvector *types =
			buildoidvector(NULL, (int) value_codec__get_varint(decoder, FUNC_MAX_ARGS));

		for (int i = 0; i < types->dim1; i++)
			types->values[i] = value_objects_get(decoder, REGTYPEOID);
		keys[0] = PointerGetDatum(types);
		return 1;
	}
	if (catalog->relation == OperatorRelationId)
	{
		keys[0] = ObjectIdGetDatum(value_objects_get(decoder, REGTYPEOID));
		keys[1] = ObjectIdGetDatum(value_objects_get(decoder, REGTYPEOID));
		return 2;
	}
	if (catalog->relation != CollationRelationId)
		return 0;
	keys[0] = Int32GetDatum((int32) value_codec__get_varint(decoder, _PG_LAST_ENCODING_) - 1);
	return 1;
}

static Oid get_named(ValueDecoder *decoder, const NameCatalog *catalog, int name_cache)
{
	Oid schema =
		catalog->schema_column != 0 ? value_objects_get(decoder, REGNAMESPACEOID) : InvalidOid;
	char *name = value_codec__get_name(decoder);
	Datum keys[4] = {CStringGetDatum(name)};
	Oid object;

	keys[1 + get_signature(decoder, catalog, &keys[1])] = ObjectIdGetDatum(schema);
	object = GetSysCacheOid(name_cache, 1, keys[0], keys[1], keys[2], keys[3]);
	if (OidIsValid(object))
		return object;
	if (!decoder->accepts_missing)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("%s \"%s\" does not exist", catalog->noun, name),
						errdetail("A value from another node refers to it."),
						errhint("Create the object on every node.")));
	return unused_oid(nd_checksum(name, strlen(name), 0));
}

Oid value_objects_get(ValueDecoder *decoder, Oid type)
{
	int at = find_type(type);
	const NameCatalog *catalog = &catalogs[at].catalog;
	ObjectTag tag = (ObjectTag) value_codec__get_varint(decoder, TAG_DROPPED);
	uint64 token;
	Oid object;

	check_stack_depth();
	if (tag == TAG_NUMBER)
		return (Oid) value_codec__get_varint(decoder, PG_UINT32_MAX);
	if (tag == TAG_NAME)
		return get_named(decoder, catalog, catalogs[at].name_cache);
	token = value_codec__get_varint(decoder, PG_UINT64_MAX);
	object = (Oid) read_label(catalog, token_provider(token));
	/* This node may have dropped the object just before it learned that all members run 0.7. */
	return OidIsValid(object) ? object : unused_oid(token);
}

Oid value_objects_get_label(ValueDecoder *decoder, Oid type)
{
	return GetSysCacheOid2(ENUMTYPOIDNAME, Anum_pg_enum_oid, ObjectIdGetDatum(type),
						   CStringGetDatum(value_codec__get_name(decoder)));
}
