/*
 * apply_repair.h: local changes to a table that is out of service (damage.h).
 *
 * They fire no triggers, are not replicated, and give logical decoding no row to send. Each one is
 * logged with the row's values. The caller has set apply_active, and keeps it set until it commits.
 */
#ifndef NODEDB_APPLY_REPAIR_H
#define NODEDB_APPLY_REPAIR_H

#include "nodedb.h"

#include "access/tableam.h"
#include "lib/stringinfo.h"
#include "storage/itemptr.h"

/* Set by the applier: it has failed on this entry before, and most other nodes have applied it. */
extern bool apply_entry_stands;
/* Set by the applier, but only with a replication factor: the entry is a schema change. */
extern bool apply_in_schema_change;

/*
 * Delete a row so that logical decoding has nothing to send. Unlike the functions below, this works
 * on any table, and writes nothing to the server log.
 */
extern TM_Result apply_delete_without_identity(Relation rel, ItemPointer tid);

struct ApplyTable;

extern struct ApplyTable *apply_repair_begin(Relation rel);
extern void apply_repair_end(struct ApplyTable *table);

/* Returns false if the row version has been deleted or replaced meanwhile. */
extern bool apply_repair_delete(struct ApplyTable *table, ItemPointer tid);

/*
 * Insert a row, given as the values that content_append() wrote after their length. Rows that
 * conflict with it in a unique or exclusion index are deleted first.
 */
extern void apply_repair_insert(struct ApplyTable *table, StringInfo values);

#endif
