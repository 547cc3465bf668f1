/*
 * prefetch.h: reads pages ahead of the appliers when the disk is slow (apply/prefetch.c).
 */
#ifndef NODEDB_PREFETCH_H
#define NODEDB_PREFETCH_H

#include "compat.h"

extern Size prefetch_shmem_size(void);
extern void prefetch_shmem_init(void *at, bool found);

/*
 * An applier calls these around the replay of each ticket. They measure its reads, and start or wake
 * the prefetcher of its database if necessary. They never wait or raise an error. The second call
 * may be omitted after an error.
 */
extern void prefetch_before_ticket(uint64 ticket);
extern void prefetch_after_ticket(void);

/* The number of pages that prefetchers have requested since the server started. */
extern uint64 prefetch_page_count(void);

#endif
