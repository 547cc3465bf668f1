/*
 * commands.h: the table of the requests that nodes send each other. README.md says how to add one.
 */
#ifndef NODEDB_CALL_COMMANDS_H
#define NODEDB_CALL_COMMANDS_H

#include "state/member/mailbox.h"

typedef enum CallServer
{
	/* The handler must not wait, read a catalog or raise an error. It may answer later. */
	SERVED_BY_RAFT_WORKER,
	/* The handler runs once, in a transaction without a database (worker.c). */
	SERVED_BY_WORKER
} CallServer;

typedef struct CallDefinition
{
	CallServer server;
	CallStatus (*handler)(CallRequest *request, NdBuf *reply);
} CallDefinition;

extern const CallDefinition call_commands[CALL_COMMANDS];

#endif
