/*
 * chunk.h: the flags of a CHUNK entry.
 *
 * A chunk that is sent at commit has its number within the transaction and group as its flags. Once
 * all members read entry format 6, there are two more kinds:
 *
 * - An *early chunk* is sent while the transaction is still running. Its flags are CHUNK_EARLY plus
 *   its number. The chunks that are sent at commit either continue the numbering, or restart it at
 *   0 and replace all early chunks. An ID therefore never uses the same flags for different bytes.
 * - A *withdrawal* says that no TXN will name the early chunks, so the log need not keep them. It
 *   has no body, and its base is the index of the first early chunk. Unlike a CANCEL, it leaves the
 *   ID and its reservations usable. A late copy of a withdrawal has no effect on newer chunks,
 *   and an early chunk that follows the withdrawal has no effect at all.
 */
#ifndef ND_WIRE_CHUNK_H
#define ND_WIRE_CHUNK_H

#include "entry.h"

#define CHUNK_EARLY 0x8000U
#define CHUNK_WITHDRAWAL 0xffffU

static inline bool chunk_is_withdrawal(const EntryHeader *h)
{
	return h->kind == ENTRY_CHUNK && h->flags == CHUNK_WITHDRAWAL && h->body_len == 0;
}

static inline bool chunk_is_early(const EntryHeader *h)
{
	return h->kind == ENTRY_CHUNK && (h->flags & CHUNK_EARLY) != 0 && !chunk_is_withdrawal(h);
}

static inline uint32_t chunk_number(const EntryHeader *h)
{
	return h->flags & (CHUNK_EARLY - 1);
}

#endif
