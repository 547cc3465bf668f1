/*
 * trust_keys.h: keeps a replayed command in a partial cluster from validating foreign keys.
 */
#ifndef NODEDB_DDL_TRUST_KEYS_H
#define NODEDB_DDL_TRUST_KEYS_H

#include "nodedb.h"

#include "executor/execdesc.h"

/* If the query is part of such a validation, produce the result that passes it, and return true. */
extern bool trust_keys_answer(QueryDesc *query);

#endif
