/*
 * slot_commands.h: extends CREATE_REPLICATION_SLOT and DROP_REPLICATION_SLOT to all nodes.
 * walsender.c calls these functions when PostgreSQL has run the command and sends its result.
 *
 * Invariant: with log positions, a lasting slot is cluster-wide before its consumer learns of it.
 */
#ifndef NODEDB_DECODING_SLOT_COMMANDS_H
#define NODEDB_DECODING_SLOT_COMMANDS_H

#include "nodedb.h"

/* libpq-be.h would include GSSAPI headers, which may not be installed. */
#undef ENABLE_GSS
#include "libpq/libpq.h"

/* Call this when the walsender starts. */
extern void slot_commands_init(void);
/* Complete the new slot, and send the command's result row with the position and snapshot fixed. */
extern int slot_commands_send_new(const char *data, size_t len, const PQcommMethods *methods);
/* Drop the new slot, because this node lacks a data group. */
pg_noreturn extern void slot_commands_refuse_new(void);
extern void slot_commands_drop_elsewhere(void);
/* The last entry in the snapshot with which this process has just created the slot, or 0. */
extern uint64 slot_commands_snapshot_entry(const char *name);

#endif
