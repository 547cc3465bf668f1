/*
 * decoding.h: support for logical decoding consumers (README.md).
 */
#ifndef NODEDB_DECODING_H
#define NODEDB_DECODING_H

#include "nodedb.h"

/* A task of the lease worker. Returns false while this database needs a slot sync worker. */
extern bool slot_sync_start_if_needed(void);

#endif
