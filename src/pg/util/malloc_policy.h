/*
 * malloc_policy.h: decides when a process returns freed memory to the kernel.
 */
#ifndef NODEDB_MALLOC_POLICY_H
#define NODEDB_MALLOC_POLICY_H

#include <malloc.h>

/*
 * Make malloc keep freed memory while large messages are processed. Getting new pages from the
 * kernel for each message costs as much CPU time as sending it. Otherwise, large blocks get their own
 * mappings, because the tables of discarded certifiers would stay in the heap as holes.
 */
static inline void malloc_keep_memory(bool keep)
{
	(void) mallopt(M_MMAP_THRESHOLD, keep ? 32 << 20 : 4 << 20);
	(void) mallopt(M_TRIM_THRESHOLD, keep ? 256 << 20 : 32 << 20);
	if (!keep)
		(void) malloc_trim(0);
}

#endif
