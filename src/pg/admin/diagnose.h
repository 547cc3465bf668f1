/*
 * diagnose.h: what is wrong with this node or its cluster, in words for people.
 *
 * Each state is one function in diagnose.c that looks whether it holds, and then says what it is,
 * what clients notice and what to type. nodedb.status() shows all that hold, the worst first: its
 * first line has the state of the worst. Who adds a state to the product adds a function there.
 */
#ifndef NODEDB_DIAGNOSE_H
#define NODEDB_DIAGNOSE_H

#include "shmem.h"

#include "nodes/execnodes.h"

#define TROUBLES_MAX 16
#define TROUBLES_ALL (2 * TROUBLES_MAX)

typedef struct Trouble
{
	char *state;   /* behind "node 1 "one" of cluster ...: "; CAPITALS where clients are hurt */
	char *clients; /* whole sentences: what they notice here and on other nodes */
	char *remedy;  /* whole sentences: what to type, or that it passes by itself */
} Trouble;

/*
 * All that hold now, the worst first, in room for TROUBLES_ALL; how many. Under status_lock; texts are
 * palloc'ed.
 */
extern int diagnose_all(Trouble *out);

/* diagnose.c, for that: why a node has stopped applying its log; at most TROUBLES_MAX. */
extern int diagnose_list(Trouble *out);

/* diagnose_environment.c, for the list: each is a state that its name says. */
extern bool diagnose_removed(Trouble *t);
extern bool diagnose_group(Trouble *t);
extern bool diagnose_certificate_ended(Trouble *t);
extern bool diagnose_certificate_ends(Trouble *t);
extern bool diagnose_address(Trouble *t);
extern bool diagnose_no_majority(Trouble *t);
extern bool diagnose_disk_full(Trouble *t);
extern bool diagnose_no_worker(Trouble *t);
extern bool diagnose_drained(Trouble *t);
extern bool diagnose_slot(Trouble *t);

/* diagnose_environment.c: rows of nodedb.metrics, (name, value, help). */
extern void health_metrics(ReturnSetInfo *rsinfo);

/* diagnose_copies.c, for the list and the metrics. */
extern bool diagnose_copy_has_stopped(void);
extern bool diagnose_copy_stopped(Trouble *t);
extern bool diagnose_backup_needed(Trouble *t);

/* diagnose_properties.c, for the list: it differs from its cluster in what must be equal. */
extern bool diagnose_differs(Trouble *t);

#endif
