/*
 * value_objects.c: sends the OIDs inside a value as names, or as tokens (value_objects.h).
 *
 * Invariants:
 * 1. Names are looked up exactly, without a search path and without privilege checks.
 * 2. Built-in objects travel by name too, because their OIDs can change with the major version.
 * 3. Different OIDs of one node have different encodings.
 */
#include "value_objects.h"

#include "peer_names.h"
#include "value_names.h"
#include "value_tokens.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_enum.h"
#include "catalog/pg_index.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_dict.h"
#include "catalog/pg_type.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* What stands for an object that this node lacks, in a comparison. */
#define MISSING_OID PG_UINT32_MAX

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

bool (*value_objects_restores_number)(Oid relation) = NULL;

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

/* ---- indexes ---- */

LOCKTAG value_objects_index_lock(void)
{
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, MyDatabaseId, IndexRelationId, InvalidOid, 0);
	return tag;
}

static bool is_user_index(const NameCatalog *catalog, Oid object)
{
	return catalog->relation == RelationRelationId && object >= FirstNormalObjectId &&
		   get_rel_relkind(object) == RELKIND_INDEX;
}

void value_objects_exclude_reindex(Oid index, bool may_wait)
{
	LOCKTAG tag = value_objects_index_lock();
	LockAcquireResult result = LockAcquire(&tag, RowExclusiveLock, false, !may_wait);

	if (result == LOCKACQUIRE_NOT_AVAIL)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("could not replicate a value that refers to index \"%s\"", get_rel_name(index)),
			 errdetail("REINDEX CONCURRENTLY is changing the OIDs of indexes on this node."),
			 errhint("Store the index's name as text, or retry after that command.")));
	if (result == LOCKACQUIRE_OK)
		AcceptInvalidationMessages();
}

/* ---- encoding ---- */

static uint64 token_of(ValueUse use, const NameCatalog *catalog, Oid object)
{
	uint64 token;

	if (use == VALUE_FOR_ROW)
		return value_tokens_store(catalog, object);
	token = use == VALUE_FOR_SIMILAR ? 0 : value_tokens_of_missing(catalog, object);
	/* A number may belong to an object that was dropped before there were tokens. */
	if (use >= VALUE_FOR_KEY && value_token_is_number(token))
		return FirstNormalObjectId;
	return token != 0 ? token : object;
}

static void put_dangling(ValueEncoder *encoder, const NameCatalog *catalog, Oid object)
{
	uint64 token = object;

	if (object >= FirstNormalObjectId)
	{
		encoder->dangling_oids = lappend_oid(encoder->dangling_oids, object);
		token = token_of(encoder->use, catalog, object);
	}
	value_codec__put_varint(encoder, value_token_is_number(token) ? TAG_NUMBER : TAG_DROPPED);
	value_codec__put_varint(encoder, token);
}

/* A dump's number for a dropped table can be the OID of a TOAST table here, for example. */
static bool is_plain_number(ValueUse use, const NameCatalog *catalog, Oid object)
{
	/* A row of a remote table goes to its branch before it goes into the write set. */
	bool may_store = use == VALUE_FOR_ROW || ((use == VALUE_FOR_PEER || use == VALUE_FOR_BRANCH) &&
											  MyBackendType == B_BACKEND);

	if (catalog->relation != RelationRelationId || object < FirstNormalObjectId ||
		nodedb_relid_is_distributed(object))
		return false;
	if (value_tokens_find(catalog, object) != 0)
		return true;
	if (!may_store || value_objects_restores_number == NULL ||
		!value_objects_restores_number(object))
		return false;
	value_tokens_claim(catalog, object);
	return true;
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
	else if (encoder->use == VALUE_FOR_BRANCH)
		peer_names_note(catalog, object, row);
	else if (encoder->use == VALUE_FOR_KEY && IsolationIsSerializable() &&
			 MyBackendType == B_BACKEND)
		value_names_read_object(catalog, object, row);
	if (catalog->schema_column != 0)
		value_objects_put(encoder, REGNAMESPACEOID, schema);
	value_codec__put_string(encoder, name);
	put_signature(encoder, catalog, row);
}

static void put_object(ValueEncoder *encoder, const NameCatalog *catalog, Oid object)
{
	HeapTuple row;

	if (is_user_index(catalog, object))
	{
		encoder->index_oids = lappend_oid(encoder->index_oids, object);
		if (encoder->use == VALUE_FOR_ROW)
			value_objects_exclude_reindex(object, false);
	}
	row = SearchSysCache1(catalog->oid_cache, ObjectIdGetDatum(object));
	if (!HeapTupleIsValid(row) || is_plain_number(encoder->use, catalog, object))
		put_dangling(encoder, catalog, object);
	else
	{
		value_codec__put_varint(encoder, TAG_NAME);
		put_name(encoder, catalog, object, row);
	}
	if (HeapTupleIsValid(row))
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

uint64 value_objects_record_drop(const NameCatalog *catalog, Oid object)
{
	ValueEncoder name = {.use = VALUE_FOR_PEER};

	initStringInfo(&name.out);
	put_object(&name, catalog, object);
	/* A procedure's transactions share one statement timestamp, and sweeps run between them. */
	value_codec__put_varint(&name, GetCurrentTransactionStartTimestamp());
	return value_tokens_record_drop(
		catalog, object,
		nd_checksum(name.out.data, name.out.len, (uint64) GetCurrentStatementStartTimestamp()));
}

/* ---- decoding ---- */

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
	if (MyBackendType != B_BACKEND && is_user_index(catalog, object))
	{
		value_objects_exclude_reindex(object, true);
		object = GetSysCacheOid(name_cache, 1, keys[0], keys[1], keys[2], keys[3]);
	}
	if (OidIsValid(object))
	{
		value_names_note_resolved(catalog, object, name, schema);
		return object;
	}
	if (!decoder->accepts_missing)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("%s \"%s\" does not exist", catalog->noun, name),
						errdetail("A value from another node refers to it."),
						errhint("Create the object on every node.")));
	return MISSING_OID;
}

Oid value_objects_get(ValueDecoder *decoder, Oid type)
{
	int at = find_type(type);
	const NameCatalog *catalog = &catalogs[at].catalog;
	ObjectTag tag = (ObjectTag) value_codec__get_varint(decoder, TAG_DROPPED);
	uint64 token;

	check_stack_depth();
	if (tag == TAG_NAME)
		return get_named(decoder, catalog, catalogs[at].name_cache);
	token = value_codec__get_varint(decoder, tag == TAG_NUMBER ? PG_UINT32_MAX : PG_UINT64_MAX);
	/* Release 0.6 stored a number unchanged, even if it named an object. */
	return value_tokens_resolve(catalog, token, decoder->accepts_missing);
}

Oid value_objects_get_label(ValueDecoder *decoder, Oid type)
{
	char *name = value_codec__get_name(decoder);
	Oid label = GetSysCacheOid2(ENUMTYPOIDNAME, Anum_pg_enum_oid, ObjectIdGetDatum(type),
								CStringGetDatum(name));

	value_names_note_resolved(value_objects_catalog(EnumRelationId), label, name, InvalidOid);
	return label;
}
