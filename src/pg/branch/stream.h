/*
 * stream.h: messages between a backend and its branch on another node.
 *
 * A connection of their own to the other node's port, with TLS where the nodes have it. A message is
 * a letter, its length (4 bytes, with itself, most significant first) and its bytes: PostgreSQL's own
 * protocol, so what the branch answers is made by PostgreSQL's own functions.
 *
 * All of it serves interrupts while it waits. An error leaves the stream useless: stream_close().
 */
#ifndef NODEDB_BRANCH_STREAM_H
#define NODEDB_BRANCH_STREAM_H

#include "compat.h"

#include "lib/stringinfo.h"
#include "storage/latch.h"

typedef struct Stream Stream;

/* Raises 08001: nobody answers there within the time, or he speaks no such protocol. */
extern Stream *stream_connect(const char *address, int timeout_ms);
/* The other side: answers who has sent the preamble. Takes fd. */
extern Stream *stream_accept(int fd);
extern void stream_close(Stream *s);
/* Nothing is sent or read any more, as if the other side were gone. */
extern void stream_give_up(Stream *s);

/* Has the other side sent something, or closed? Callable in a signal handler. */
extern bool stream_has_news(const Stream *s);
/* Put a message behind those that are to be sent; NULL body: without one. */
extern void stream_put(Stream *s, char type, const char *body, Size len);
/* Send them all. False: the other side is gone. */
extern bool stream_flush(Stream *s);
/*
 * The next message, whose body lives until the next call. 0: the other side is gone.
 *
 * idle  called when nothing has come, but the latch was set, or idle_ms are over (-1: never); false:
 *       the other side is given up. NULL: interrupts are served.
 */
extern char stream_get(Stream *s, StringInfo body, bool (*idle)(void), long idle_ms);

#endif
