/*
 * sender.h: the connection of the process that sends a copy (sender.c), for those who fill it.
 */
#ifndef NODEDB_SENDER_H
#define NODEDB_SENDER_H

#include "copy/copy.h"

#include "access/xlogdefs.h"

/*
 * Waits for room in the window, and for nodedb.copy_rate. Errors out when the receiver does not
 * want the copy, or is silent.
 */
extern void sender_put(const WireCopyPiece *piece);
/* Until everything is answered. */
extern void sender_flush(void);

/*
 * sender_files.c: the files of this server, as they are, but for pg_control and the WAL. Only
 * counts their bytes when `count`. The checksums of pages older than `start` are verified.
 */
extern uint64 sender_files(bool count, XLogRecPtr start);
extern bool sender_file(const char *path, const char *as); /* false: there is none */
extern void sender_bytes(const char *as, const void *data, size_t len);

#endif
