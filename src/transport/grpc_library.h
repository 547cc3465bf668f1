/*
 * grpc_library.h: the interface of nodedb_grpc.so, which turns greetings and messages into gRPC
 * calls and back. tcp_grpc.c is its only user.
 *
 * The library sees no address, key or certificate. A link is one HTTP/2 connection on a local
 * socket, whose other end the caller relays. It has one call at a time: the stream between two
 * members, or a one-shot request. One thread must call all of these functions.
 */
#ifndef ND_GRPC_LIBRARY_H
#define ND_GRPC_LIBRARY_H

#include "../core/base/base.h"

#define GRPC_LIBRARY_FILE "nodedb_grpc.so"
/* Change the number with this file, because a running server may load an updated library. */
#define GRPC_LIBRARY_SYMBOL "transport_grpc_library_1"

typedef struct Net Net;
typedef struct Link Link;

/* What is sent on a link, and received from it. */
typedef enum ItemKind
{
	ITEM_STREAM_HELLO,	/* a greeting (hello.h); the dialer's greeting starts a call */
	ITEM_REQUEST_HELLO, /* the same for a request; the dialer does not receive the listener's */
	ITEM_MESSAGE,		/* a request, an answer, or any number of a stream's frames */
	ITEM_REFUSAL,		/* the listener ends the call for this reason, which is permanent */
	ITEM_END,			/* the call ends for any other reason, except that it was answered */
	ITEM_LOG,			/* a line of gRPC's own log, which belongs to no link */
	/* Private to the library: */
	ITEM_OPEN,
	ITEM_CLOSE,
	ITEM_STOP
} ItemKind;

typedef void (*GrpcReceiver)(void *ctx, void *owner, ItemKind kind, const uint8_t *data,
							 size_t len);

typedef struct GrpcLibrary
{
	/* Start the network thread, or return NULL and set errno. *fd is readable if poll has work. */
	Net *(*create)(uint32_t keepalive_ms, int *fd);
	/* Pass on all that has been received. */
	void (*poll)(Net *net, GrpcReceiver receive, void *ctx);
	/* All links must have been closed. */
	void (*destroy)(Net *net);
	/* Takes ownership of the nonblocking socket, unless memory runs out and the result is NULL. */
	Link *(*open)(Net *net, int fd, bool dialed, void *owner);
	/*
	 * Queue a copy of head and data as one item. Consecutive messages of a stream may be combined.
	 * Returns false if memory runs out.
	 */
	bool (*send)(Link *link, ItemKind kind, const void *head, size_t head_len, const void *data,
				 size_t len);
	/* The size of the queued items that gRPC has not written to the socket. */
	size_t (*unsent)(const Link *link);
	/* Nothing more is received for the link's owner. */
	void (*close)(Link *link);
} GrpcLibrary;

#endif
