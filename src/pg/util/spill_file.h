/*
 * spill_file.h: a temporary file for what a transaction must remember about its changes.
 *
 * Invariants:
 * 1. The file outlasts subtransactions. Its user closes it before the transaction ends.
 * 2. Like the WAL, it does not count toward temp_file_limit. nodedb.max_transaction_size limits
 *    the changes instead.
 */
#ifndef NODEDB_SPILL_FILE_H
#define NODEDB_SPILL_FILE_H

#include "compat.h"

#include "commands/tablespace.h"
#include "storage/fd.h"
#include "utils/resowner.h"
#include "utils/wait_event.h"

#include <unistd.h>

static inline File spill_file_open(void)
{
	ResourceOwner owner = CurrentResourceOwner;
	File file;

	PrepareTempTablespaces();
	CurrentResourceOwner = TopTransactionResourceOwner;
	file = OpenTemporaryFile(false);
	CurrentResourceOwner = owner;
	return file;
}

static inline void spill_file_write(File file, const char *data, Size len, uint64 offset)
{
	for (Size done = 0; done < len;)
	{
		ssize_t written = -1;

		/* FileWrite() would count the bytes. FileSize() reopens a closed virtual descriptor. */
		pgstat_report_wait_start(WAIT_EVENT_BUFFILE_WRITE);
		if (FileSize(file) >= 0)
			written =
				pwrite(FileGetRawDesc(file), data + done, len - done, (off_t) (offset + done));
		pgstat_report_wait_end();
		if (written >= 0)
			done += written;
		else if (errno != EINTR)
			ereport(
				ERROR,
				(errcode_for_file_access(),
				 errmsg("could not write the changes of the transaction to a temporary file: %m")));
	}
}

#endif
