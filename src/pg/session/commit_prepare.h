/*
 * commit_prepare.h: has the other nodes run a schema change before its commit is proposed
 * (preparation.h).
 */
#ifndef NODEDB_COMMIT_PREPARE_H
#define NODEDB_COMMIT_PREPARE_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* What the commit needs to know about the transaction's schema changes. src/pg/ddl provides it. */
typedef struct CommitSchema
{
	/* Whether the write set contains a schema change. */
	bool (*changes)(void);
	/* Append the body's last record, which lists the resulting definitions. Returns the digest. */
	uint64 (*record)(StringInfo out);
	/* The name and the definition of an item of that record. Returns false if there is none. */
	bool (*describe)(uint32 item, char **name, char **definition);
	/* A node has missed an object or found its name taken. May raise an error that says why. */
	void (*explain)(void);
} CommitSchema;

extern const CommitSchema *commit_schema;

/* At pre-commit: decide whether the transaction is prepared. */
extern void commit_prepare_begin(void);
/*
 * NULL if the transaction is not prepared. Otherwise the caller sends the whole body and then these
 * bytes as chunks of group 1, and calls commit_prepare_await(). If commit_prepare_is_small(), it may
 * send no chunks instead, and put the body into its entry.
 */
extern const StringInfoData *commit_prepare_trailer(void);
extern bool commit_prepare_is_small(void);
/* Wait until the other nodes have agreed. Otherwise raise an error that names a node. */
extern void commit_prepare_await(const uint64 *chunks, uint32 count);
/*
 * For a large transaction that is not prepared, once all members run 0.7: wait until each other node
 * has replayed its chunks, or has made no progress for nodedb.bulk_wait. Element i is the last
 * chunk in group i + 1, or 0.
 */
extern void commit_prepare_await_rows(const uint64 *last_chunks, uint32 groups);

#endif
