/*
 * batch_size.h: the size of the batches of remote reads and writes, which tests can make tiny.
 */
#ifndef NODEDB_REMOTE_BATCH_SIZE_H
#define NODEDB_REMOTE_BATCH_SIZE_H

#include "util/planted_bugs.h"

/* A scan that returns no more rows than this takes one request. */
#define FIRST_BATCH_ROWS 32

/* The number of rows of a batch that would normally have `rows`. */
static inline int remote_batch_rows(int rows)
{
	return remote_batch_rows_max > 0 && remote_batch_rows_max < rows ? remote_batch_rows_max : rows;
}

#endif
