/*
 * diagnose.h: describes problems of this node or its cluster for administrators.
 *
 * Each problem has one function that checks whether it is present, and then describes it, its
 * effect on clients, and the remedy. nodedb.status() shows all current problems, with the most
 * serious one on its first line. To add a problem state, write such a function and call it from
 * diagnose_all().
 */
#ifndef NODEDB_DIAGNOSE_H
#define NODEDB_DIAGNOSE_H

#include "shmem.h"

#include "nodes/execnodes.h"

#define STOP_DIAGNOSES_MAX 16
#define DIAGNOSES_MAX (2 * STOP_DIAGNOSES_MAX)

typedef struct Diagnosis
{
	char *state;   /* follows "node 1 ... of cluster ...: "; uppercase if clients suffer */
	char *clients; /* complete sentences: the effect on clients of this and other nodes */
	char *remedy;  /* complete sentences: what to do, or that it resolves itself */
} Diagnosis;

/*
 * Store all current problems in `out`, the most serious first, and return their number. `out` needs
 * room for DIAGNOSES_MAX. The caller holds status_lock. Texts are palloc'd or constant.
 */
extern int diagnose_all(Diagnosis *out);

/* diagnose.c: why the node has stopped applying the log. Stores at most STOP_DIAGNOSES_MAX. */
extern int diagnose_stopped(Diagnosis *out);

/* diagnose_environment.c: each function checks for the problem that it is named after. */
extern bool diagnose_removed(Diagnosis *t);
extern bool diagnose_group(Diagnosis *t);
extern bool diagnose_certificate_expired(Diagnosis *t);
extern bool diagnose_certificate_expiring(Diagnosis *t);
extern bool diagnose_address(Diagnosis *t);
extern bool diagnose_no_majority(Diagnosis *t);
extern bool diagnose_disk_full(Diagnosis *t);
/* Append to a remedy why this node does not free its full disk by a rebuild, if that is known. */
extern char *diagnose_add_room_obstacle(char *remedy);
extern bool diagnose_no_worker(Diagnosis *t);
extern bool diagnose_connections_full(Diagnosis *t);
extern bool diagnose_drained(Diagnosis *t);
extern bool diagnose_slot(Diagnosis *t);

/* Send one notice per statement if a joining node is not reached. Takes status_lock. */
extern void diagnose_slow_join(void);

/* diagnose_http.c: the HTTP worker cannot listen. */
extern bool diagnose_http(Diagnosis *t);

/* diagnose_copies.c: problems with node copies and backups. */
extern bool diagnose_copy_has_stopped(void);
extern bool diagnose_copy_stopped(Diagnosis *t);
extern bool diagnose_copy_needed(Diagnosis *t);
extern bool diagnose_majority_needs_copy(Diagnosis *t);
extern bool diagnose_backup_needed(Diagnosis *t);
extern bool diagnose_backup_failing(Diagnosis *t);

/* diagnose_serving.c: why this node cannot serve, and the state of members[index] in a few words. */
extern bool diagnose_not_serving(Diagnosis *t);
extern bool diagnose_lost_sequencer(Diagnosis *t);
extern const char *diagnose_connected_member(uint32 index);

/* diagnose_flow.c: this node is far behind, or throttles its commits for another node. */
extern bool diagnose_far_behind(Diagnosis *t);
extern bool diagnose_throttled(Diagnosis *t);

/* diagnose_replicas.c: the problems of a cluster with a replication factor, and its summary. */
extern bool diagnose_unavailable_groups(Diagnosis *t);
extern bool diagnose_running_recovery(Diagnosis *t);
extern bool diagnose_stalled_commit(Diagnosis *t);
extern bool diagnose_lost_parts(Diagnosis *t);
extern bool diagnose_blocked_move(Diagnosis *t);
extern void diagnose_replicas_show(StringInfo out);

/* diagnose_tls.c: problems with this node's key, and a node port without TLS. */
extern bool diagnose_key_mismatch(Diagnosis *t);
extern bool diagnose_unprotected(Diagnosis *t);
extern bool diagnose_exposed_key(Diagnosis *t);
extern bool diagnose_certificate_files(Diagnosis *t);

/* diagnose_properties.c: a node property differs from the cluster's. */
extern bool diagnose_differs(Diagnosis *t);

#endif
