/*
 * extension_tables.h: finds out whether a fragment may depend on changes that its replica lacks.
 */
#ifndef NODEDB_PUSHDOWN_EXTENSION_TABLES_H
#define NODEDB_PUSHDOWN_EXTENSION_TABLES_H

#include "fragment.h"

/* A table that this transaction has changed, of an extension that the fragment calls, or InvalidOid. */
extern Oid extension_table_changed(const Fragment *fragment);

#endif
