/*
 * join_answer.h: keeps the cluster's answer to a join request across restarts (join_answer.c).
 */
#ifndef NODEDB_RAFT_WORKER_JOIN_ANSWER_H
#define NODEDB_RAFT_WORKER_JOIN_ANSWER_H

#include "shmem.h"

/* Store the answer durably, before this server becomes a member. May raise an error. */
extern void join_answer_save(const WireJoinAnswer *answer);
/* Give the stored members, if any, to the node that has just started. */
extern void join_answer_resume(void);
/* Remove the file once it is no longer needed. Call this after the members are published. */
extern void join_answer_turn(void);
extern void join_answer_remove(void);

#endif
