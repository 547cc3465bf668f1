/*
 * body_text.h: prints the body of an entry (capture/writeset.h) for a human, one change per line.
 */
#ifndef NODEDB_BODY_TEXT_H
#define NODEDB_BODY_TEXT_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

/* The caller zeroes it, and sets the first three fields. */
typedef struct BodyText
{
	void (*write)(void *arg, const char *text, Size len); /* gets whole characters */
	void *arg;
	/* Whether the catalog still describes the table's rows in this body. NULL means never. */
	bool (*knows_table)(const char *schema, const char *name);

	List *tables;
	StringInfoData pending; /* the beginning of a record */
} BodyText;

/*
 * Print the records that these bytes complete. It needs a transaction, and keeps its state in the
 * current memory context. Bytes that it cannot decode are printed in hexadecimal.
 */
extern void body_text_feed(BodyText *text, const uint8 *bytes, Size len);
extern void body_text_end(BodyText *text);

#endif
