/*
 * global_index.h: lets schema changes create global keys (capture/global_keys.h), and validates them.
 */
#ifndef NODEDB_DDL_GLOBAL_INDEX_H
#define NODEDB_DDL_GLOBAL_INDEX_H

#include "hooks.h"

/* ---- global_index.c ---- */

/* Replaces bthandler(). */
extern Datum global_index_btree_handler(PG_FUNCTION_ARGS);
extern UtilityHook global_index_utility;
extern ExecutorHook global_index_executor;
extern PlannerHook global_index_plan;
extern ObjectAccessHook global_index_object_access;

/* ---- global_index_check.c ---- */

struct DdlCommand;
/* At the origin, after the command: raises 23505 if a key that it has affected has a duplicate. */
extern void global_index_validate(const struct DdlCommand *c);

#endif
