/*
 * repeat.h: lets init and join succeed on a server on which they have already done their work.
 */
#ifndef NODEDB_CLI_REPEAT_H
#define NODEDB_CLI_REPEAT_H

#include "server.h"

/*
 * Call this for a server that is a member. `token` is that of join, or NULL for init. Returns false
 * if the command must still run, because an adoption is unfinished or the options describe another
 * node. Otherwise it changes nothing, waits for the node, and sets the command's exit status.
 */
extern bool repeat_is_finished(Server *server, const Options *options, const char *token,
							   ExitStatus *status);

#endif
