/*
 * give_way.h: runs node-local work whose locks the commit order may need, and cancels it if so.
 *
 * No cluster lock can keep the appliers away from a system catalog, from nodedb's own tables or from
 * a whole database without stopping the writers of all nodes. Work that locks one of those announces
 * itself instead, and the guard cancels it when an applier, a backend with a ticket or an urgent
 * task of the mover has waited for it for 100 ms.
 */
#ifndef NODEDB_GIVE_WAY_H
#define NODEDB_GIVE_WAY_H

#include "compat.h"

extern Size give_way_shmem_size(void);
extern void give_way_shmem_init(void *at, bool found);

/*
 * Whether clients depend on this node's commits. A node that is only behind counts, because the
 * caller's own work may have caused that.
 */
extern bool give_way_node_serves(void);
/*
 * Returns false if the guard has canceled `run`. The transaction has then failed, so the caller must
 * abort it or raise an error. Other errors are raised again.
 */
extern bool give_way_try(void (*run)(void *arg), void *arg);

/* For the guard. Returns true if it must be called again in a few milliseconds. */
extern bool give_way_watch(void);

#endif
