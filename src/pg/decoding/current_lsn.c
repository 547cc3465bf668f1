/*
 * current_lsn.c: pg_current_wal_lsn() and pg_current_wal_flush_lsn() (current_lsn.h).
 */
#include "current_lsn.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "utils/fmgrprotos.h"

/* For ../redirect/redirect.c. */
extern Datum current_lsn_written(PG_FUNCTION_ARGS);
extern Datum current_lsn_flushed(PG_FUNCTION_ARGS);

XLogRecPtr current_lsn_flush(void)
{
	XLogRecPtr end = GetXLogInsertRecPtr();

	/* The next record would follow a page header, which has not been written. */
	if (XLogSegmentOffset(end, wal_segment_size) == SizeOfXLogLongPHD)
		end -= SizeOfXLogLongPHD;
	else if (end % XLOG_BLCKSZ == SizeOfXLogShortPHD)
		end -= SizeOfXLogShortPHD;
	XLogFlush(end);
	return end;
}

Datum current_lsn_written(PG_FUNCTION_ARGS)
{
	if (!RecoveryInProgress())
		(void) current_lsn_flush();
	return pg_current_wal_lsn(fcinfo);
}

Datum current_lsn_flushed(PG_FUNCTION_ARGS)
{
	if (!RecoveryInProgress())
		(void) current_lsn_flush();
	return pg_current_wal_flush_lsn(fcinfo);
}
