/*
 * hidden_keys.h: keeps the hidden parts of foreign keys from taking the application's names.
 */
#ifndef NODEDB_DDL_HIDDEN_KEYS_H
#define NODEDB_DDL_HIDDEN_KEYS_H

#include "hooks.h"

/* Renames the hidden constraints whose names this command uses or may generate. */
extern void hidden_keys_free_names(const Node *stmt);
/* Renames those that sharding this table has just created. */
extern void hidden_keys_after_sharding(Oid relid);
extern ObjectAccessHook hidden_keys_object_access;

#endif
