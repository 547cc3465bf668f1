/*
 * bulk_prepare.h: what a bulk applier reports about a schema change that it runs before the commit
 * (preparation.h).
 */
#ifndef NODEDB_BULK_PREPARE_H
#define NODEDB_BULK_PREPARE_H

#include "bulk.h"

#include "lib/stringinfo.h"

/* Call this before each attempt at a transaction, whether or not it is being prepared. */
extern void bulk_prepare_begin(const NodedbBulk *bulk);
/* Call this before each step: follows the origin's request, until the transaction has its turn. */
extern void bulk_prepare_adjust(const NodedbBulk *bulk, BulkState state);
/* The whole body is replayed. Compares the definitions of its last record, and says yes. */
extern void bulk_prepare_succeed(NodedbBulk *bulk, const StringInfoData *definitions);
/* Call this while an error of an index build is being handled. */
extern void bulk_prepare_note_failed_build(Oid schema, const char *index);
/* The transaction has been rolled back after this error. Call this before the state is FAILED. */
extern void bulk_prepare_fail(NodedbBulk *bulk, const ErrorData *error);

#endif
