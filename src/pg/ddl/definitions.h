/*
 * definitions.h: the definitions that a transaction's schema changes have produced, for comparison
 * between the origin and the nodes that prepare the transaction (preparation.h).
 *
 * The origin lists them in the last record of the body:
 *
 *   'S'  u32 server version, then for each item: u8 DefinitionKind, three lists of names, u64 hash
 *
 * A list is a u16 count, and a u16 length and the bytes for each name. The hash is that of the
 * definition's text, and the digest chains all hashes.
 */
#ifndef NODEDB_DEFINITIONS_H
#define NODEDB_DEFINITIONS_H

#include "nodedb.h"

#include "catalog/objectaddress.h"

/* These values are stored in the log. */
typedef enum DefinitionKind
{
	DEFINITION_RELATION = 1, /* with its columns, partition key and bound; or an index */
	DEFINITION_COLUMN = 2,
	DEFINITION_COLUMN_TYPE = 3,
	DEFINITION_DEFAULT = 4,
	DEFINITION_MISSING_VALUE = 5, /* of a new column, in the rows that are older */
	DEFINITION_BOUND = 6,
	DEFINITION_OBJECT = 7 /* anything but a relation */
} DefinitionKind;

typedef struct DefinitionsDigest
{
	uint64 digest;
	uint32 item;	 /* the first one that differs from the origin's */
	char *different; /* this node's text of that item; NULL if all are equal */
} DefinitionsDigest;

/* ---- definitions.c ---- */

/* For _PG_init(). */
extern void definitions_init(void);

struct DdlCommand;
/* At the origin, after a replicated command has run. */
extern void definitions_note_command(const struct DdlCommand *c);
/*
 * On another node, after the whole body: `data` is the record without its letter. Raises an error
 * if an object does not exist.
 */
extern DefinitionsDigest definitions_compare(const char *data, Size len);

/* ---- definitions_text.c ---- */

/* Whether the objects of this catalog are compared as DEFINITION_OBJECT. */
extern bool definitions_cover_class(Oid classid);
/*
 * The definition as a text without OIDs, under the caller's settings. Returns NULL if it does not
 * count on this node.
 */
extern char *definitions_text(DefinitionKind kind, const ObjectAddress *object);
/* The object's rows in pg_depend, as Form_pg_depend. */
extern List *definitions_dependencies(const ObjectAddress *object);

#endif
