/*
 * extension_effects.h: compares what an extension's script has done on a replica and at its origin.
 */
#ifndef NODEDB_DDL_EXTENSION_EFFECTS_H
#define NODEDB_DDL_EXTENSION_EFFECTS_H

#include "nodedb.h"

#include "catalog/objectaccess.h"
#include "nodes/plannodes.h"

struct DdlRecord;

/* ---- on any node ---- */

/* Before the script. */
extern void extension_effects_reset(void);
/* While it runs. */
extern void extension_effects_note_rows(Oid relid);
extern void extension_effects_note_command(PlannedStmt *command, const char *source,
										   bool is_from_spi);
/* At the origin: the script runs code whose results a replica may not get. */
extern void extension_effects_note_volatile(void);
extern void extension_effects_note_object(ObjectAccessType access, Oid catalog, Oid object,
										  int subid, const void *arg);
/* After it: the relations whose rows it has changed. Some may be gone, or node-local. */
extern List *extension_effects_changed(void);
/* Whether this is an existing replicated table or materialized view. */
extern bool extension_effects_is_replicated(Oid relid);

/* ---- at the origin ---- */

/* Append a SCRIPT_TABLES record. The tables' rows must follow unchanged, in their physical order. */
extern void extension_effects_record(const List *relids);

/* ---- on a replica ---- */

/* Apply such a record, which deletes the rows that the origin lacks. */
extern void extension_effects_compare(const struct DdlRecord *r);
/* Whether the record has compared this table's rows, so that it must not be emptied. */
extern bool extension_effects_was_compared(Oid relid);
/* A quick test for the applier. It can remain true after an error. */
extern bool extension_effects_any_compared;
/* Whether the table already has the next row that is shipped. `advances` moves on to the next one. */
extern bool extension_effects_has_next_row(Oid relid, bool advances);

#endif
