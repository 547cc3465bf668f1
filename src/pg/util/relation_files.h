/*
 * relation_files.h: measures a relation's files without waiting for its lock.
 *
 * The storage manager is unsafe without that lock, so these functions ask the file system. A relation
 * that is dropped or rewritten at that moment can count as empty, and a temporary one always does.
 */
#ifndef NODEDB_RELATION_FILES_H
#define NODEDB_RELATION_FILES_H

#include "compat.h"

#include "catalog/pg_class.h"
#include "common/relpath.h"

extern int64 relation_files_fork_bytes(const FormData_pg_class *form, ForkNumber fork);
/* All forks of the table, of its TOAST table and of their indexes. */
extern int64 relation_files_total_bytes(Oid table);

#endif
