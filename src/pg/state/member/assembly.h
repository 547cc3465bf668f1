/*
 * assembly.h: the settings with which a server joins or creates its cluster by itself
 * (core/assembly/README.md).
 */
#ifndef NODEDB_ASSEMBLY_H
#define NODEDB_ASSEMBLY_H

#include "compat.h"

extern char *nodedb_peers;
extern char *nodedb_secret_file;
extern int nodedb_init_wait;

/* Take the peers from the environment, and register the assembler if there are any. */
extern void assembly_init(void);

/* Does this server have peers and no cluster? A restored backup or a standby does not count. */
extern bool assembly_is_pending(void);

/* Return a join token, or else the secret of one without its cluster. Raises an error if none. */
extern char *assembly_read_secret(void);

#endif
