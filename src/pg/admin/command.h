/*
 * command.h: how an SQL function passes a cluster command to the raft worker through shared memory
 * and waits for the result (cluster.c).
 */
#ifndef NODEDB_COMMAND_H
#define NODEDB_COMMAND_H

#include "shmem.h"

#include "fmgr.h"

/*
 * Claim the single command slot and return it for the caller to fill in. Raises an error if another
 * command is in progress, or outside the replicated database.
 */
extern NodedbCommand *command_begin(void);
/* Raise an error unless the node is running. Only then does the raft worker answer a change. */
extern void command_require_running(void);
/* Set the node name from argument `arg`, or from the settings if that is NULL. */
extern void command_fill_name(NodedbCommand *c, FunctionCallInfo fcinfo, int arg);
/* Submit the command and wait. Returns a palloc'd copy with the result, or raises its error. */
extern NodedbCommand *command_wait(NodedbCommand *c, CommandKind kind);
/* Like command_begin(), for a COMMAND_CHANGE of a running node (change.c). */
extern NodedbCommand *command_begin_change(NodeChangeKind kind, NdNodeId node, uint32 number);
/* Raise the number of data groups. If `source` is not 0, the new group gets its placement. */
extern void command_grow(uint32 data_groups, NdGroupId source);

#endif
