/*
 * store_window.h: reads consecutive log entries with one system call.
 *
 * Invariant: the window is only a cache. Its bytes are verified like those from the file, and any
 * mismatch leads to an ordinary read, so it may hold stale or unwritten parts of a segment.
 */
#ifndef NODEDB_STORE_WINDOW_H
#define NODEDB_STORE_WINDOW_H

#include "store.h"

#define STORE_WINDOW_BYTES 32768

/* Initialize it with zeros. */
typedef struct StoreWindow
{
	uint64_t segment;
	uint64_t offset;
	size_t len;
	uint8_t bytes[STORE_WINDOW_BYTES];
} StoreWindow;

/*
 * Like store_reader_read(). If the entry is not in the window, this also reads up to `ahead_bytes`
 * that follow it.
 */
NdStatus store_window_read(StoreReader *reader, StoreWindow *window, size_t ahead_bytes,
						   StorePosition at, NdGroupId group, uint64_t index, uint64_t term,
						   NdBuf *payload);

#endif
