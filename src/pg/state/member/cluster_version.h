/*
 * cluster_version.h: tells whether the rules and formats of release 0.7 are in force.
 *
 * A node of release 0.7 announces rows format 2. Once all members have announced it, a record in
 * group 0 says so permanently (src/node/formats.c), and no older node can join. A node can learn of
 * that record late, so it must accept the new formats while this function still returns false.
 */
#ifndef NODEDB_CLUSTER_VERSION_H
#define NODEDB_CLUSTER_VERSION_H

#include "shmem.h"

#include "core/wire/wire.h"

/* test/pg runs without shared memory, and so without other members. */
static inline bool cluster_runs_0_7(void)
{
	return nodedb_shared == NULL ||
		   pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_ROWS]) >= 2;
}

#endif
