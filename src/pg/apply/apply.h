/*
 * apply.h: replay of an entry's body on a replica (or on the origin, when the backend is gone).
 *
 * Tuples and index entries are put in directly: no triggers, no CHECK or domain re-evaluation, generated columns from the wire, settings pinned
 * by the caller. Runs inside the caller's transaction with no snapshot pushed; takes RowExclusive locks. A row that cannot be found is damage.
 */
#ifndef NODEDB_APPLY_H
#define NODEDB_APPLY_H

#include "nodedb.h"
#include "util/process_mode.h"
#include "lib/stringinfo.h"

/* Append the next piece of the body to buf; false at the end. Pieces cut records anywhere. */
typedef bool (*ApplyFetch) (void *ctx, StringInfo buf);

/*
 * Replay a body, in the caller's memory context and transaction: begin, then feed it with what fetch gives until that says false, as often as there is more, then end. What is fed is
 * replayed but for a record that is not whole yet, and rows that wait to be inserted together. All three ereport on any failure: the caller aborts its transaction, which ends the
 * body too, and decides between retry and quarantine. apply_end() returns rows.
 *
 * To open a table costs more than to change a row of it. So bodies that are replayed one after the other in one transaction may share `tables`, which then stay open from one to the next, until the
 * caller closes them; NULL: this body's are closed with it.
 */
typedef struct ApplyBody ApplyBody;
typedef struct ApplyTables ApplyTables;
extern ApplyTables *apply_tables_begin(void);
/*
 * For loading a replica (../scale/moves): the bodies that share these tables change only the named one, and logical decoding gets none of the changes.
 * Schema changes, locks and notifications are skipped.
 */
extern ApplyTables *apply_tables_begin_only(const char *schema, const char *name);
extern bool apply_tables_are_for_move(const ApplyTables *tables);
extern void apply_tables_end(ApplyTables *tables);
extern ApplyBody *apply_begin(ApplyTables *tables);
/* Skip all records that name a table, without looking it up. Call this before the first feed. */
extern void apply_ignore_tables(ApplyBody *body);
extern void apply_feed(ApplyBody *body, ApplyFetch fetch, void *ctx);
/* Call this before a long wait between two feeds, or VACUUM would wait for the pinned pages. */
extern void apply_release_pins(ApplyBody *body);
extern uint64 apply_end(ApplyBody *body);
/* Append the body's record of definitions (ddl/definitions.h) to `to` when it comes. Otherwise it is skipped. */
extern void apply_keep_definitions(ApplyBody *body, StringInfo to);
/* After an error: whether it was raised for a row change, and not by a schema change or outside a body. */
extern bool apply_failed_at_row(void);

#endif
