/*
 * lost_changes.h: lists the transactions that are lost with a voided entry, and saves their changes
 * in a text file in VOIDED_DIRECTORY.
 *
 * The administrator's call saves what its node knows before it discards the entry. But the origin
 * can commit more dependent transactions until it learns of that, and with a replication factor a
 * node lacks some groups. So each applier also saves whatever it is about to skip.
 *
 * Invariants:
 * 1. An applier skips a ticket or a part only after its changes are durable in this node's file.
 * 2. A file is only appended to. After a crash or an error, a transaction can appear in it twice.
 * 3. The caller holds the stuck lock (stuck.h), and no ticket passes the turnstile meanwhile.
 */
#ifndef NODEDB_LOST_CHANGES_H
#define NODEDB_LOST_CHANGES_H

#include "state/applier/stuck.h"

#define LOST_EXCERPT_BYTES 500

typedef struct LostPart
{
	TxnId txn;
	Oid database; /* its ID */
	NodedbPart part;
	uint64 ticket; /* 0: this node has not certified the transaction yet, so it may have aborted */
	bool is_dependent;				  /* false for the parts of the discarded transaction itself */
	char excerpt[LOST_EXCERPT_BYTES]; /* the beginning of its text */
} LostPart;

/*
 * Return the LostParts that discarding this entry would lose, as far as this node's logs have them.
 * With `path`, also save them durably, and set *path to the file's name in the data directory.
 */
extern List *lost_changes_list(const StuckSubject *subject, char **path);

/*
 * For the applier, in a transaction: make sure that the voided parts of the ticket at the turnstile
 * are saved. It takes the stuck lock, and raises a transient error if another process has it.
 */
extern void lost_changes_before_skip(uint64 ticket);

#endif
