/*
 * hash_table.h: creates a hash table in a process's own memory.
 */
#ifndef NODEDB_HASH_TABLE_H
#define NODEDB_HASH_TABLE_H

#include "compat.h"

#include "utils/hsearch.h"
#include "utils/memutils.h"

/* An entry begins with its key. Keys are compared as bytes, so their padding must be zero. */
static inline HTAB *hash_table_create(const char *name, long expected_count, Size key_bytes,
									  Size entry_bytes, MemoryContext context)
{
	HASHCTL options = {.keysize = key_bytes, .entrysize = entry_bytes, .hcxt = context};

	return hash_create(name, expected_count, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

#endif
