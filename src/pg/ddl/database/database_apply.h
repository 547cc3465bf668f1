/*
 * database_apply.h: carries out a committed CREATE DATABASE or DROP DATABASE on this node.
 */
#ifndef NODEDB_DATABASE_APPLY_H
#define NODEDB_DATABASE_APPLY_H

#include "ddl/ddl_internal.h"

/* A command record with this setting is a CREATE DATABASE or DROP DATABASE of the cluster. */
#define DATABASE_RECORD_SETTING "nodedb_origin.database_command"

extern bool database_is_command_record(const DdlRecord *record);
/*
 * Run such a record in the home database, in the transaction that writes its ledger row, after all
 * earlier entries have committed. After an error the call can be repeated.
 */
extern void database_apply(const DdlRecord *record, bool at_origin);
/*
 * The origin takes its locks only at the entry's turn, so its applier must not start a later schema
 * change before. The origin calls the first function before it proposes the entry, and an applier
 * calls the second before each command.
 */
extern void database_exclude_replay(void);
extern void database_await_origin(void);
/*
 * Keep CREATE DATABASE and DROP DATABASE from starting until this transaction ends, or return false
 * if one is running. Call this before locking a shared catalog against writes. Otherwise the
 * command's workers could wait for a transaction that commits after the command.
 */
extern bool database_try_exclude_commands(void);
extern Node *database_parse_command(const char *text);
/* The option of CREATE DATABASE with this name, or NULL if it is absent or DEFAULT. */
extern DefElem *database_option(const CreatedbStmt *stmt, const char *name);

#endif
