/*
 * ledger.h: which entries' effects this node's tables hold: rows (group, index) in nodedb.ledger, inserted by the very transaction that brings the
 * effects, pruned later. After a crash PostgreSQL recovers a prefix of the commits in ticket order, and the highest row of each group says
 * how far that is.
 *
 * Each replicated database has its own ledger, and these functions use the current one. The highest row of a group over all databases counts (databases.h).
 */
#ifndef NODEDB_LEDGER_H
#define NODEDB_LEDGER_H

#include "nodedb.h"

/*
 * Entries that this node has skipped (voided.h) have rows with negative groups, which the first
 * release neither reads nor prunes. The group is -g for a voided entry, and -g - LEDGER_FOLLOWED
 * for an entry that depends on a voided one. The highest LEDGER_HONOURED row gives the number of
 * void decisions that this node has honored.
 */
#define LEDGER_FOLLOWED 1000
#define LEDGER_HONOURED (-1000000)

extern void ledger_insert(NdGroupId group, uint64 index); /* inside the transaction */
/* A row for each group in which these tickets, which are open, have parts: at the highest index. */
extern void ledger_insert_tickets(uint64 first, uint32 n);
/* The ticket, which is open, has no effect here; `honoured` as of it. */
extern void ledger_insert_passed(uint64 ticket, uint32 honoured);
/* The same for one part of a ticket whose other parts are applied. */
extern void ledger_insert_passed_part(NdGroupId group, uint64 index, uint32 honoured);
extern bool ledger_has_passed(NdGroupId group, uint64 index); /* any backend */
extern bool ledger_is_empty(void); /* any backend: these tables never were a node's */
extern void ledger_load(
	void); /* at startup, in each database in turn, in a transaction: raises the watermarks */
/* One process of the node, in a transaction: removes rows below each group's highest, a slice of the table at a time; true: it has come to the end. */
extern bool ledger_prune(void);

#endif
