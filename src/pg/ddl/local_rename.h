/*
 * local_rename.h: renames node-local objects whose names a replicated command needs.
 */
#ifndef NODEDB_DDL_LOCAL_RENAME_H
#define NODEDB_DDL_LOCAL_RENAME_H

#include "ddl_internal.h"

/*
 * Before a DDL_RECORD_UNIQUE: rename the node-local relation that has the index's name, unless it
 * is an index of the record's table. Does nothing if `refused` is NULL.
 */
extern void local_rename_for_unique(const DdlRecord *record, const DdlRefused *refused);

/* At the origin: add a result with the schema of each target that the search path can find. */
extern void local_rename_describe_targets(DdlCommand *c);
/*
 * Raise a name conflict if the search path would find a local object in the place of such a target.
 * That object is then renamed while the command is repeated.
 */
extern void local_rename_check_targets(const List *results, const char *text);

#endif
