/*
 * sender.h: the copy sender's connection (sender.c), and the functions that send files over it.
 */
#ifndef NODEDB_SENDER_H
#define NODEDB_SENDER_H

#include "operate/copy/copy.h"

#include "access/xlogdefs.h"

/*
 * Queue a chunk, waiting for room in the window and for nodedb.copy_rate. Raises an error if the
 * receiver refuses the copy or stays silent.
 */
extern void sender_put(const WireCopyPiece *piece);
/* Wait until every message has been answered. */
extern void sender_flush(void);

/*
 * sender_files.c: send this server's files, except pg_control and the WAL. If `count` is set, only
 * add up their sizes. The checksums of pages older than `start` are verified.
 */
extern uint64 sender_files(bool count, XLogRecPtr start);
extern bool sender_file(const char *path, const char *as); /* false: no such file */
extern void sender_bytes(const char *as, const void *data, size_t len);

/*
 * After the backup has ended: raise an error if a replicated database was not sent, or is one of
 * `file_copies`, a list of OIDs.
 */
extern void sender_check_databases(List *file_copies);

#endif
