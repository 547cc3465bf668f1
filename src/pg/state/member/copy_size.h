/*
 * copy_size.h: tells another node how large a node copy of this server would be.
 */
#ifndef NODEDB_COPY_SIZE_H
#define NODEDB_COPY_SIZE_H

#include "mailbox.h"

/* The size of the files in a directory tree, or 0 if it does not exist. */
extern uint64 copy_size_of_directory(const char *path);

/*
 * The handler of CALL_COPY_SIZE. The request is empty. The reply has the name and the bytes of each
 * tablespace, including pg_default and pg_global.
 */
extern CallStatus copy_size_serve(CallRequest *call, NdBuf *reply);

#endif
