/*
 * voided_parts.h: skips one voided part of a ticket whose other parts are applied.
 *
 * With a replication factor, the replicas of one group cannot undo what other nodes have applied in
 * other groups. So each part of a transaction is voided by itself (core/dispute/README.md).
 */
#ifndef NODEDB_VOIDED_PARTS_H
#define NODEDB_VOIDED_PARTS_H

#include "shmem.h"

/* Whether this part has all the effects of a multi-group schema change. */
extern bool voided_parts_is_schema_change(const NodedbPart *part, const EntryHeader *header);

/*
 * Record that the applier skips this voided part. Call it in the transaction that applies the
 * ticket. Raises an error unless that ticket is being applied alone, and the applier then retries.
 */
extern void voided_parts_skip(const NodedbPart *part, const EntryHeader *header);

#endif
