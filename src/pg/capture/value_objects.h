/*
 * value_objects.h: translates the OIDs inside a value, for value_codec.c.
 *
 * An object is a u8 and what follows it:
 *
 *   0   varint number that names nothing (value_tokens.h)
 *   1   Its schema as an object, if it has one, and its name as a string. A function adds a varint
 *       count and its argument types, an operator its two types, and a collation its encoding + 1.
 *   2   varint token of a dropped object (value_tokens.h)
 */
#ifndef NODEDB_VALUE_OBJECTS_H
#define NODEDB_VALUE_OBJECTS_H

#include "value_codec.h"

#include "storage/lock.h"

#include "access/htup.h"

/* A system catalog whose rows a value can name. Its first column is the OID. */
typedef struct NameCatalog
{
	Oid relation;
	Oid oid_index;
	int oid_cache;
	AttrNumber name_column;
	AttrNumber schema_column; /* 0 if its objects are in no schema */
	const char *noun;
} NameCatalog;

/* Both return NULL if there is no such catalog. The type is a reg* type. */
extern const NameCatalog *value_objects_catalog(Oid relation);
extern const NameCatalog *value_objects_catalog_of_type(Oid type);

/* The name and the schema in a row of the catalog. The name points into the row. */
extern const char *value_objects_name(const NameCatalog *catalog, HeapTuple row, Oid *schema);

/* `type` is the reg* type of the OID. */
extern void value_objects_put(ValueEncoder *encoder, Oid type, Oid object);
extern Oid value_objects_get(ValueDecoder *decoder, Oid type);

/*
 * A transaction that stores the OID of an index holds this lock in ROW EXCLUSIVE mode, and REINDEX
 * CONCURRENTLY holds it in SHARE mode (ddl/index_references.h).
 */
extern LOCKTAG value_objects_index_lock(void);
/* Take it in order to store this OID. Waiting is for rows that have already been accepted. */
extern void value_objects_exclude_reindex(Oid index, bool may_wait);

extern void value_objects_put_label(ValueEncoder *encoder, Oid label);
/* Returns InvalidOid if the enum has no such label. */
extern Oid value_objects_get_label(ValueDecoder *decoder, Oid type);

/*
 * Record and return the token of an object that a replicated command is about to drop. Every node
 * must call this for the same objects, with the origin's transaction and statement timestamps.
 */
extern uint64 value_objects_record_drop(const NameCatalog *catalog, Oid object);

/*
 * Whether a new row should hold this relation's OID as a plain number, because the relation is
 * node-local and the row comes from a dump. Set by ddl/named_objects.c.
 */
extern bool (*value_objects_restores_number)(Oid relation);

#endif
