/*
 * assembler.h: what the SQL functions that create or join a cluster need from assembler.c.
 */
#ifndef NODEDB_ASSEMBLER_H
#define NODEDB_ASSEMBLER_H

#include "compat.h"

/* Raise an error if this server is looking for its cluster by itself, unless in that worker. */
extern void assembler_refuse_manual_call(void);

/*
 * Watch the node port for nodedb.init_wait, and raise an error if a member of a cluster calls it.
 * This does nothing on a member.
 */
extern void assembler_refuse_used_address(void);

/* The secret for a join token that this process registers, or "" for a random one. */
extern const char *assembler_token_secret(void);

#endif
