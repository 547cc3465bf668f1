/*
 * row_storage.h: chooses the access method that stores a table's rows for this process.
 *
 * nodedb's access method locks and captures, and leaves the rows to the one below it. That is heap,
 * or the remote access method (remote/storage.h) if the rows are on another node.
 */
#ifndef NODEDB_ROW_STORAGE_H
#define NODEDB_ROW_STORAGE_H

#include "nodedb.h"

#include "access/tableam.h"

/* Set by remote_init(). */
extern const TableAmRoutine *row_storage_remote;

/* While this is above zero, maintenance works on this node's files, whatever they hold. */
extern int row_storage_physical;

/* While this is set, a unique check takes a row for settled, and so never waits for its writer. */
extern bool row_storage_hides_writers;

extern bool row_storage_is_remote(Relation rel);
extern const TableAmRoutine *row_storage_of(Relation rel);

#endif
