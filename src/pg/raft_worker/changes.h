/*
 * changes.h: maintenance changes (changes.c), draining of clients (drain.c), and member health
 * (health.c).
 */
#ifndef NODEDB_CHANGES_H
#define NODEDB_CHANGES_H

#include "shmem.h"

/* Advance the requested change, if there is one. */
extern void changes_turn(void);

/* Advance a COMMAND_RECOVER (recovery_host.c). */
extern void recovery_host_turn(NodedbCommand *c);
/* Update ReplicaStatus.recoveries. Returns the number of groups that have lately lost parts. */
extern uint32 recovery_host_publish(void);

/* Return the number of clients. While this node is drained, also terminate their sessions. */
extern uint32 drain_turn(void);
/* Call `visit` for each session, on any node, that this node's drain waits for. */
extern void drain_visit_awaited(void (*visit)(NdNodeId node, uint32 pid));

/* Return nodes to service whose drain has failed (drain_undo.c). */
extern void drain_undo_turn(void);

/* Publish the raft worker's part of serving_check(), after the status (serving_watch.c). */
extern void serving_watch_turn(void);
/* Whether members[index] is another node, and reports that it takes clients. */
extern bool serving_watch_peer_is_ready(uint32 index);
/* Whether this node has seen its own removal in the list of members. */
extern bool serving_watch_has_left(void);

/* Record durably that this node was removed, and read that record at startup (removal_check.c). */
extern void removal_check_note_removed(void);
extern void removal_check_recall(void);

/* Publish the members' health for the views. The caller holds status_lock. */
extern void health_members(void);
/* Publish the factor and the moves (../state/replica/replica_status.h), after the members' health. Likewise. */
extern void health_replicas(void);

#endif
