/*
 * trouble.h: what is wrong with this node or its cluster, in words for people.
 *
 * Each state is one function in trouble.c that looks whether it holds, and then says what it is,
 * what clients notice and what to type. nodedb.status() shows all that hold, the worst first: its
 * first line has the state of the worst. Who adds a state to the product adds a function there.
 */
#ifndef NODEDB_TROUBLE_H
#define NODEDB_TROUBLE_H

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
extern int trouble_all(Trouble *out);

/* trouble.c, for that: why a node has stopped applying its log; at most TROUBLES_MAX. */
extern int trouble_list(Trouble *out);

/* trouble_around.c, for the list: each is a state that its name says. */
extern bool trouble_removed(Trouble *t);
extern bool trouble_group(Trouble *t);
extern bool trouble_certificate_ended(Trouble *t);
extern bool trouble_certificate_ends(Trouble *t);
extern bool trouble_address(Trouble *t);
extern bool trouble_no_majority(Trouble *t);
extern bool trouble_disk_full(Trouble *t);
extern bool trouble_no_worker(Trouble *t);
extern bool trouble_drained(Trouble *t);
extern bool trouble_slot(Trouble *t);

/* trouble_around.c: rows of nodedb.metrics, (name, value, help). */
extern void health_metrics(ReturnSetInfo *rsinfo);

/* trouble_copies.c, for the list and the metrics. */
extern bool trouble_copy_has_stopped(void);
extern bool trouble_copy_stopped(Trouble *t);
extern bool trouble_backup_needed(Trouble *t);

/* trouble_traits.c, for the list: it differs from its cluster in what must be equal. */
extern bool trouble_differs(Trouble *t);

#endif
