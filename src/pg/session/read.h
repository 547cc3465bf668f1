/*
 * read.h: read consistency: what a statement waits for before its snapshot counts (docs/internals/rules.md, "Reads").
 */
#ifndef NODEDB_READ_H
#define NODEDB_READ_H

#include "session.h"
#include "executor/execdesc.h"
#include "tcop/utility.h"
#include "utils/rel.h"

/* Waits, and then takes the transaction's snapshot. One that has locked rows could not exchange it later. */
extern void read_take_first_snapshot(void);
/*
 * For a function that must follow concurrent changes. If its statement is the whole transaction, and has used neither a replicated table
 * nor a user's function, it continues in READ COMMITTED, whatever the default level is.
 */
extern void read_committed_if_alone(void);
/* The utility hook calls it. Whoever has called it earlier for the statement does no harm. */
extern void read_before_utility(PlannedStmt *plan, ProcessUtilityContext context);
/* Before standard_ExecutorStart of a statement in the replicated database: wait as nodedb.read_consistency says and renew the snapshot. */
extern void read_before_executor(QueryDesc *query);
/* Call this before an index of a table is searched. ON CONFLICT waits here for the shard's group. */
extern void read_before_index_scan(Relation rel);
/* After a commit: sample the watermarks, so that a later read at or below them needs no new snapshot. */
extern void read_end_of_transaction(void);
/* Wait until this node has the data groups that were there at the call: read_groups() counts them. 57P03 without a majority, whatever nodedb.read_consistency says. */
extern void read_know_groups(void);
/* The same for schema changes: the catalogs are then as new as the log was at the call. */
extern void read_know_schema(void);
/* The same, but only if this node lags and the session's reads are strong. Returns whether it has waited. */
extern bool read_schema_catch_up(void);
/* Before any replicated change: fails if the calling function may be outdated. */
extern void read_schema_before_change(void);
/* Repeats that error, in case the function has caught it. */
extern void read_schema_before_commit(void);
/* As read_know_schema(), for the rows of one data group. */
extern void read_know(NdGroupId group);
/* The same for all data groups that this node holds. */
extern void read_know_local_groups(void);
/* Wait as a read of this local group would, for a caller that uses no snapshot. */
extern void read_await_group(NdGroupId group);
/* The check of a unique index, or of an exclusion constraint, has found this row (read_duplicate.c). root: as the index names it. */
extern void read_duplicate_found(Relation rel, ItemPointer root, ItemPointer version);
/* An index scan begins. Only rows of the same scan can be duplicates of each other. */
extern void read_duplicate_begin_scan(void);
/* SERIALIZABLE: an index of the group's log that this transaction's snapshot surely shows. False: unknown, the snapshot was imported. */
extern bool read_serial_base(NdGroupId group, uint64 *index);
/* Must the reads of this transaction be certified though it changes nothing, if they are of several data groups? SERIALIZABLE, and its snapshot is not fenced. */
extern bool read_needs_certifying(void);

/* At level "transaction", make the next read take a round. Call this for a lock wait. */
extern void read_rounds_expire(void);

/* ---- read_deferred.c ---- */

/* Confirm this transaction's deferred reads, with a round if necessary. Raises 40001 or 57P03. */
extern void read_deferred_confirm(void);
/* The same, but leave those of one group to the transaction's entry, which needs this term. */
extern void read_deferred_confirm_except(NdGroupId group);
/* The term to which the transaction's entry in this group is restricted, or 0. */
extern uint64 read_deferred_term(NdGroupId group);
pg_noreturn extern void read_deferred_raise_lost(void);

/* Release the views of STABLE functions whose snapshots have been popped (read_stable.c). */
extern void read_stable_release_finished(void);
/* After a row has been updated or deleted (read_cascade.c). */
extern void read_cascade_note_change(Relation rel);

#endif
