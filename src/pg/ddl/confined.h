/*
 * confined.h: lets index builds and validations run without the database's schema lock.
 *
 * Such a command is *confined*: it changes only the tables that it locks. Other schema changes
 * commit while it runs, and it may commit while they run. The keys of this module keep apart the
 * pairs whose results would depend on that order, so a replay at the log position gives every node
 * the origin's result.
 */
#ifndef NODEDB_DDL_CONFINED_H
#define NODEDB_DDL_CONFINED_H

#include "ddl_internal.h"

/* Call this first, because internal subtransactions look like a transaction block. */
extern void confined_begin(const DdlCommand *c);
/* Set c->confined for a classified command. */
extern void confined_decide(DdlCommand *c);
/*
 * All keys that any replicated command must reserve besides those of its tables: its schema keys
 * (schema_keys.h) and this module's. A command without c->call conflicts with all confined ones.
 */
extern List *confined_keys(const DdlCommand *c);
/*
 * Wait for the confined commands that this one conflicts with, so that it does not delay other
 * schema changes meanwhile. This reserves nothing, and may miss a command.
 */
extern void confined_await_conflicts(const DdlCommand *c);
/* Whether a command may do more than change its tables, change code, or add named objects. */
extern bool confined_changes_other_objects(const DdlCommand *c);
/* After any replicated command has run. */
extern void confined_note_command(const DdlCommand *c);

#endif
