/*
 * commands.c: the table of commands (commands.h).
 */
#include "commands.h"

#include "activity/local.h"
#include "state/commit/sequence_holder.h"

const CallDefinition call_commands[CALL_COMMANDS] = {
	[CALL_SEQUENCE] = {SERVED_BY_RAFT_WORKER, relay_serve},
	[CALL_SESSIONS] = {SERVED_BY_WORKER, backends_serve},
};
