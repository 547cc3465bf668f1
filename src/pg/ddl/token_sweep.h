/*
 * token_sweep.h: removes the tokens (capture/value_tokens.h) that no row of this node uses.
 */
#ifndef NODEDB_TOKEN_SWEEP_H
#define NODEDB_TOKEN_SWEEP_H

#include "compat.h"

/* Call this for each new token of the current database. It starts a sweep from time to time. */
extern void token_sweep_note_token(uint64 token);

#endif
