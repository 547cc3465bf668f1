/*
 * content.h: a digest of a row's values. It is the same on all nodes that have the row, regardless
 * of OIDs, page layout and TOAST storage.
 */
#ifndef NODEDB_CONTENT_H
#define NODEDB_CONTENT_H

#include "writeset_internal.h"

#include "executor/tuptable.h"
#include "lib/stringinfo.h"

typedef struct ContentRow ContentRow;

/* Fix the settings that output functions depend on. Call these around all other calls. */
extern int content_settings_begin(void);
extern void content_settings_end(int level);

extern ContentRow *content_begin(TupleDesc desc);
/* Whether the digests are made from rows format 2. They cannot be compared with earlier ones. */
extern bool content_is_binary(const ContentRow *row);
/* Return the row's digest, and add the length of its values to *bytes. */
extern uint64 content_digest(ContentRow *row, TupleTableSlot *slot, uint64 *bytes);

/*
 * Append the row's values to `out`: their total length, then each value's length and bytes. Lengths
 * are 4 bytes in network byte order. That of a null has all bits set, and the highest bit marks a
 * value in rows format 2.
 */
extern void content_append(ContentRow *row, TupleTableSlot *slot, StringInfo out);
/* Read one such value, and return its form. */
extern ValueForm content_read_value(StringInfo values, const ValueType *type, const char **data,
									Size *len);

extern void content_end(ContentRow *row);

#endif
