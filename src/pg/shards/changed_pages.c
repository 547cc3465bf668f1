/*
 * changed_pages.c: lists the pages that a range of WAL changes (changed_pages.h).
 *
 * Nothing retains that WAL. A checkpoint may remove or recycle a segment at any time, which the
 * reader notices from the missing file, a page's address or a record's checksum.
 */
#include "changed_pages.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "miscadmin.h"
#include "storage/fd.h"

#include <fcntl.h>
#include <unistd.h>

typedef struct WalRange
{
	XLogRecPtr end;
	XLogSegNo segment;
	int file; /* of that segment, or -1 */
} WalRange;

/* The insert position skips the header of a new page, which cannot be flushed yet. */
static XLogRecPtr end_of_last_record(void)
{
	XLogRecPtr position = GetXLogInsertRecPtr();
	bool is_first_page = XLogSegmentOffset(position, wal_segment_size) < XLOG_BLCKSZ;
	Size header = is_first_page ? SizeOfXLogLongPHD : SizeOfXLogShortPHD;

	return position % XLOG_BLCKSZ == header ? position - header : position;
}

static int read_page(XLogReaderState *reader, XLogRecPtr page, int needed, XLogRecPtr record,
					 char *buffer)
{
	WalRange *range = reader->private_data;
	char path[MAXPGPATH];

	if (range->file < 0 || !XLByteInSeg(page, range->segment, wal_segment_size))
	{
		if (range->file >= 0)
			(void) CloseTransientFile(range->file);
		XLByteToSeg(page, range->segment, wal_segment_size);
		XLogFilePath(path, GetWALInsertionTimeLine(), range->segment, wal_segment_size);
		range->file = OpenTransientFile(path, O_RDONLY | PG_BINARY);
	}
	if (range->file < 0 || page + needed > range->end ||
		pread(range->file, buffer, XLOG_BLCKSZ,
			  (off_t) XLogSegmentOffset(page, wal_segment_size)) != XLOG_BLCKSZ)
		return -1;
	return (int) Min(XLOG_BLCKSZ, range->end - page);
}

static void report_pages(XLogReaderState *reader, ChangedPage report, void *arg)
{
	RelFileLocator file;
	ForkNumber fork;
	BlockNumber block;

	for (int id = 0; id <= XLogRecMaxBlockId(reader); id++)
		if (XLogRecGetBlockTagExtended(reader, id, &file, &fork, &block, NULL) &&
			fork == MAIN_FORKNUM)
			report(&file, block, arg);
}

bool changed_pages_find(XLogRecPtr since, ChangedPage report, void *arg)
{
	WalRange range = {.end = end_of_last_record(), .file = -1};
	XLogReaderState *reader =
		XLogReaderAllocate(wal_segment_size, NULL, XL_ROUTINE(.page_read = read_page), &range);
	XLogRecPtr reached = since;
	char *error;

	if (reader == NULL)
		return false;
	XLogFlush(range.end);
	XLogBeginRead(reader, since);
	while (reached < range.end && XLogReadRecord(reader, &error) != NULL)
	{
		CHECK_FOR_INTERRUPTS();
		report_pages(reader, report, arg);
		reached = reader->EndRecPtr;
	}
	XLogReaderFree(reader);
	if (range.file >= 0)
		(void) CloseTransientFile(range.file);
	return reached >= range.end;
}
