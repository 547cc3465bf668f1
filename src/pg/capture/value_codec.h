/*
 * value_codec.h: the binary format of values, since rows format 2.
 *
 * A type is raw if its stored bytes contain no OID that can differ between nodes or between major
 * versions: every base type except reg* and aclitem, and the built-in arrays and ranges of such
 * types. A value of a raw type travels as its stored bytes (VALUE_RAW). Any other value is taken
 * apart (VALUE_PARTS), and a domain travels as its base type:
 *
 *   raw type     its bytes, after their varint length unless the type has a fixed length
 *   enum         string label
 *   reg*         an object (value_objects.h)
 *   aclitem      grantee and grantor as objects, varint privileges, varint grant options
 *   array        u8 dimensions, for each a varint length and a varint lower bound, then the elements
 *   range        u8 flags as PostgreSQL stores them, then each bound that is finite
 *   multirange   varint count, then the ranges
 *   composite    varint count, then the fields, without dropped ones
 *   record       its type as an object, and then as a composite. If the type is "record", a varint
 *                count precedes that, and for each field its name, type, modifier and collation.
 *
 * An element or a field is a u8 that is 0 for null, or 1 and the value. A string is a varint length
 * and its bytes.
 */
#ifndef NODEDB_VALUE_CODEC_H
#define NODEDB_VALUE_CODEC_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

/* What a value is encoded for. The first four give the same bytes. */
typedef enum ValueUse
{
	VALUE_FOR_PEER,	  /* a digest, a copy or a comparison, outside the log */
	VALUE_FOR_BRANCH, /* a request or a reply, whose names must not change meanwhile (peer_names.h) */
	VALUE_FOR_SEARCH, /* a log entry finds a row by it, so its names are certified (value_names.h) */
	VALUE_FOR_ROW,	  /* a log entry stores it, so it is also refused if it cannot travel exactly */

	/*
	 * The others cannot be decoded. They hide what can differ between the nodes in a row that release
	 * 0.6 has replicated, and need value_settings_begin() because they print base types.
	 */
	VALUE_FOR_KEY,	   /* objects that were dropped without a record are all the same */
	VALUE_FOR_SIMILAR, /* all dropped objects are the same */
	VALUE_FOR_OUTLINE  /* all objects are the same */
} ValueUse;

static inline bool value_use_is_in_log(ValueUse use)
{
	return use == VALUE_FOR_SEARCH || use == VALUE_FOR_ROW;
}

typedef struct ValueEncoder
{
	ValueUse use;
	StringInfoData out;
	List *dangling_oids; /* the OIDs in reg* and aclitem values that name no object */
	List *index_oids;	 /* those that name an index */
	int depth;			 /* of the containers around the current value */
} ValueEncoder;

typedef struct ValueDecoder
{
	NdReader in;
	Oid type;			  /* of the whole value, for messages */
	bool accepts_missing; /* an object that this node lacks becomes an OID that names nothing */
} ValueDecoder;

extern bool value_codec_is_raw(Oid type);

/* Encode a value that is not null. The result and some garbage are in the current memory context. */
extern ValueEncoder value_codec_encode(Oid type, Datum value, ValueUse use);

/*
 * Rebuild the value with this node's OIDs, in the current memory context. Raises an error if the
 * bytes do not fit the type, or if they name an object that this node lacks.
 */
extern Datum value_codec_decode(Oid type, const char *data, Size len, bool accepts_missing);

/*
 * The stored bytes of a value, without a varlena header and uncompressed. *data points into the
 * datum, into the 8 bytes of `scratch` or into the current memory context.
 */
extern void value_codec_view_raw(int16 type_len, bool by_value, Datum value, char *scratch,
								 const char **data, Size *len);
/* The reverse. If the type has a fixed length, the caller has checked that `len` equals it. */
extern Datum value_codec_raw_datum(int16 type_len, bool by_value, const char *data, Size len);

/* ---- for value_objects.c ---- */

extern void value_codec__put_varint(ValueEncoder *encoder, uint64 number);
extern void value_codec__put_string(ValueEncoder *encoder, const char *string);
/* Both raise an error if the input is too short, or the result too large. */
extern uint64 value_codec__get_varint(ValueDecoder *decoder, uint64 max);
extern char *value_codec__get_name(ValueDecoder *decoder);

#endif
