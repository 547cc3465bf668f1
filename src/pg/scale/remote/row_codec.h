/*
 * row_codec.h: encodes rows and values for another node.
 *
 * A value has the same form as in a write set (capture/value_codec.h), which is text for many types
 * until all members run 0.7. A compressed value stays compressed. Dropped columns are left out.
 */
#ifndef NODEDB_REMOTE_ROW_CODEC_H
#define NODEDB_REMOTE_ROW_CODEC_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

/* For a run of rows of one table. The settings that affect text are pinned until the end. */
typedef struct RowCodec
{
	const struct RowFormat *format;
	TupleDesc desc;
	int settings_level;
} RowCodec;

extern RowCodec row_codec_begin(Relation rel);
/* The same for rows that belong to no table. */
extern const struct RowFormat *row_codec_describe(TupleDesc desc, MemoryContext context);
extern RowCodec row_codec_begin_format(const struct RowFormat *format, TupleDesc desc);
extern void row_codec_end(const RowCodec *codec);
/* Raises 40001 because the other node has different columns. */
pg_noreturn extern void row_codec_raise_mismatch(void);

/* These leave garbage in the current memory context. */
extern void row_codec_put(const RowCodec *codec, StringInfo out, TupleTableSlot *row);
extern void row_codec_put_values(const RowCodec *codec, StringInfo out, const Datum *values,
								 const bool *nulls);
/* Fills arrays with one element for each attribute. The values do not point into `in`. */
extern void row_codec_get(const RowCodec *codec, StringInfo in, Datum *values, bool *nulls);

/* One value that is not null. */
extern void row_codec_put_value(StringInfo out, Oid type, Datum value);
extern Datum row_codec_get_value(StringInfo in, Oid type);

/*
 * Whether the value arrives unchanged. Before all members run 0.7, the text of an extension's type can leave something out, such
 * as the enlarged bounding box with which PostGIS searches an index for nearby geographies.
 */
extern bool row_codec_preserves(Oid type, Datum value);

#endif
