/*
 * claim_log.h: the list of a transaction's claims, in the order in which it has made them.
 *
 * The list spills to a temporary file beyond work_mem. A position is an offset in bytes.
 */
#ifndef NODEDB_KEYS_CLAIM_LOG_H
#define NODEDB_KEYS_CLAIM_LOG_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* The serialized value follows. */
typedef struct Claim
{
	uint64 table_hash;
	uint64 hash;
	uint64 copy_line; /* 0 if the row does not come from COPY */
	Oid index;
	int value_bytes;
} Claim;

extern uint64 claim_log_end(void);
extern void claim_log_append(const Claim *claim, const char *value);
/* Read some claims into the current memory context, and advance *position. */
extern StringInfo claim_log_read(uint64 *position);
/* Take the next claim from such a batch. Returns its value, or NULL at the end. */
extern const char *claim_log_next(StringInfo batch, Claim *claim);

/* These raise no error. */
extern void claim_log_roll_back(SubTransactionId subtransaction);
extern void claim_log_forget(void);

#endif
