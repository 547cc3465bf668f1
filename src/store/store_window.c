/*
 * store_window.c: reads consecutive log entries with one system call (store_window.h).
 */
#include "store_window.h"
#include "store_internal.h"

/* Returns the entry's record, or NULL if the window does not hold an intact copy. */
static const uint8_t *find_entry(const StoreWindow *window, StorePosition at, NdGroupId group,
								 uint64_t index, uint64_t term, StoreRecord *record)
{
	const uint8_t *bytes;

	if (window->segment != at.segment || at.offset < window->offset ||
		at.offset + at.len > window->offset + window->len || at.len < STORE_RECORD_HEADER)
		return NULL;
	bytes = window->bytes + (at.offset - window->offset);
	if (!store__record_verify(bytes, at.len, at.segment, at.offset, record) ||
		record->kind != STORE_ENTRY || record->group != group || record->index != index ||
		record->term != term)
		return NULL;
	return bytes;
}

static void fill_window(const StoreReader *reader, StoreWindow *window, StorePosition at,
						size_t len)
{
	window->segment = at.segment;
	window->offset = at.offset;
	if (reader->vfs->ops->read(reader->vfs, reader->file, at.offset, window->bytes,
							   len < STORE_WINDOW_BYTES ? len : STORE_WINDOW_BYTES,
							   &window->len) != ND_OK)
		window->len = 0;
}

NdStatus store_window_read(StoreReader *reader, StoreWindow *window, size_t ahead_bytes,
						   StorePosition at, NdGroupId group, uint64_t index, uint64_t term,
						   NdBuf *payload)
{
	StoreRecord record;
	const uint8_t *bytes = find_entry(window, at, group, index, term, &record);

	if (bytes == NULL && at.len <= STORE_WINDOW_BYTES / 2 && reader->file != NULL &&
		reader->segment == at.segment)
	{
		fill_window(reader, window, at, at.len + ahead_bytes);
		bytes = find_entry(window, at, group, index, term, &record);
	}
	if (bytes == NULL)
		return store_reader_read(reader, at, group, index, term, payload);
	nd_buf_reset(payload);
	nd_buf_bytes(payload, bytes + STORE_RECORD_HEADER, record.payload_len);
	return payload->failed ? ND_NOMEM : ND_OK;
}
