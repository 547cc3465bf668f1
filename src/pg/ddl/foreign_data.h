/*
 * foreign_data.h: replicates foreign-data wrappers, servers, user mappings and foreign tables.
 */
#ifndef NODEDB_FOREIGN_DATA_H
#define NODEDB_FOREIGN_DATA_H

#include "ddl_internal.h"

/*
 * Set the scope of a command that creates or alters foreign data, from the wrapper, the server or
 * the user mapping that it names.
 */
extern void foreign_data_classify(DdlCommand *c);

/* The text of a command that IMPORT FOREIGN SCHEMA has generated, with the target schema added. */
extern char *foreign_data_imported_text(const DdlCommand *c);

/* Warn if a command has become node-local only because its wrapper or server is. */
extern void foreign_data_warn_of_local(const Node *stmt);

#endif
