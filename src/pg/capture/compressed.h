/*
 * compressed.h: replicates a compressed value as it is stored.
 *
 * The bytes of VALUE_COMPRESSED are: u8 method (0: pglz, 1: lz4), varint length of the raw value,
 * and the compressed data.
 *
 * Whether a row fits in a page or an index depends on how its values are compressed, so a replica
 * must also compress the other values as the origin does. Since rows format 1, the form byte of a
 * new row's value has two fields for that. Each is 0, or a method plus 1:
 *
 * - Bits 4 and 5, with VALUE_TEXT or VALUE_PARTS: the origin's datum was compressed with this method.
 * - Bits 6 and 7, in the first value: the origin's default_toast_compression.
 */
#ifndef NODEDB_COMPRESSED_H
#define NODEDB_COMPRESSED_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "storage/itemptr.h"
#include "utils/rel.h"

#define VALUE_FORM(byte) ((byte) &0x0f)
#define VALUE_TEXT_METHOD_SHIFT 4
#define VALUE_DEFAULT_METHOD_SHIFT 6

typedef enum WireMethod
{
	WIRE_METHOD_NONE = 0,
	WIRE_METHOD_PGLZ = 1,
	WIRE_METHOD_LZ4 = 2
} WireMethod;

/* Whether this server can read lz4 values. Only tests change it. */
extern bool compressed_has_lz4;

/* A row that heap has just stored. Its version is fetched when a value needs it. */
typedef struct StoredRow
{
	Relation rel;
	ItemPointerData tid; /* invalid if the values at hand are the stored ones */
	HeapTuple version;
	Size applied_bytes; /* at most this much memory holds the values that were encoded so far */
} StoredRow;

/*
 * If the row stores this varlena value compressed, fills `out` with the bytes of VALUE_COMPRESSED
 * and returns true. If an index may receive the value, it counts only if it was compressed before
 * heap stored it, because the index compresses a raw value with a method of its own. Allocates in
 * the current memory context.
 */
extern bool compressed_encode(StoredRow *row, AttrNumber attnum, bool indexed, Datum value,
							  StringInfo out);

/* The method of a varlena value whose encoding has this length, or that of a field within the value. */
extern WireMethod compressed_text_method(Oid base_type, Datum value, Size text_len);

extern WireMethod compressed_default_method(void);

/* Sets default_toast_compression until value_settings_end() is called with the result. */
extern int compressed_use_default_method(WireMethod method);

/* Returns the value compressed, if the column's type allows that and it becomes smaller. */
extern Datum compressed_again(Form_pg_attribute column, Datum value, WireMethod method);

/*
 * Returns the datum for such bytes. It is compressed, unless the column's type or this server does
 * not allow that. Raises an error if the bytes are malformed.
 */
extern Datum compressed_decode(Form_pg_attribute column, const char *data, Size len);

#endif
