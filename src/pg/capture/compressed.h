/*
 * compressed.h: replicates a compressed value as it is stored.
 *
 * The bytes of VALUE_COMPRESSED are: u8 method (0: pglz, 1: lz4), varint length of the raw value,
 * and the compressed data.
 */
#ifndef NODEDB_COMPRESSED_H
#define NODEDB_COMPRESSED_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "storage/itemptr.h"
#include "utils/rel.h"

/* Whether this server can read lz4 values. Only tests change it. */
extern bool compressed_has_lz4;

/* A row that heap has just stored. Its version is fetched when a value needs it. */
typedef struct StoredRow
{
	Relation rel;
	ItemPointerData tid; /* invalid if the values at hand are the stored ones */
	HeapTuple version;
} StoredRow;

/*
 * If the row stores this varlena value compressed, fills `out` with the bytes of VALUE_COMPRESSED
 * and returns true. Allocates in the current memory context.
 */
extern bool compressed_encode(StoredRow *row, AttrNumber attnum, Datum value, StringInfo out);

/*
 * Returns the datum for such bytes. It is compressed, unless the column's type or this server does
 * not allow that. Raises an error if the bytes are malformed.
 */
extern Datum compressed_decode(Form_pg_attribute column, const char *data, Size len);

#endif
