/*
 * grpc_internal.h: what the files of nodedb_grpc.so share. Nobody else includes it.
 *
 * Two threads matter. The driver calls the functions of grpc_library.h. The network thread (grpc_thread.c) alone calls gRPC for channels,
 * calls and servers. gRPC's own threads run none of this code but the log function, because gRPC is given no other callback.
 *
 *   driver -> network thread   commands (lock-free queue), announced by a doorbell: a batch without operations
 *                              on a call that goes nowhere, which makes the completion queue return
 *   network thread -> driver   events (lock-free queue), announced by an eventfd
 *
 * Invariants:
 * 1. Every field below says who writes it; what both write is atomic.
 * 2. A wake-up is never lost: a consumer takes back the signal first and the list after, a producer adds to the list first and signals after.
 * 3. Signals are blocked in the network thread and around every call from the driver that may start a thread of gRPC: PostgreSQL's latches
 *    come by signals, and a signal that lands on a foreign thread is a lost wake-up.
 * 4. The driver bounds both queues: the commands by Link.unsent, and the events because gRPC receives only what the driver relays to it.
 * 5. Closing a link and stopping the thread need no memory. If anything else lacks memory, gRPC closes the link's socket.
 */
#ifndef ND_GRPC_INTERNAL_H
#define ND_GRPC_INTERNAL_H

#include <grpc/byte_buffer.h>
#include <grpc/byte_buffer_reader.h>
#include <grpc/grpc.h>
#include <grpc/slice.h>
#include <pthread.h>
#include <stdatomic.h>

#include "grpc_library.h"

typedef struct Call Call;

/* ---- queues (grpc_queue.c) ---- */

typedef struct Item
{
	struct Item *next;
	ItemKind	kind;
	Link	   *link;
	size_t		len;
	uint8_t		data[];
} Item;

typedef struct ItemQueue
{
	_Atomic(Item *) head;		/* newest first */
	int			wake_fd;		/* eventfd, or -1 */
} ItemQueue;

Item	   *transport__item_new(ItemKind kind, size_t len);	/* data not set; NULL: no memory; freed by nd_free() */
bool		transport__queue_init(ItemQueue *q);			/* false: no eventfd (errno) */
void		transport__queue_push(ItemQueue *q, Item *item);	/* any thread */
Item	   *transport__queue_take(ItemQueue *q);			/* all, oldest first; one thread only */
void		transport__queue_close(ItemQueue *q);			/* frees what is left */

/* ---- handshake (grpc_handshake.c) ---- */

grpc_metadata transport__hello_metadata(const Item *hello);	/* the caller unrefs .value */
grpc_slice	transport__hello_read(const grpc_metadata_array *metadata);	/* belongs to the metadata; empty: missing */

/* ---- what the completion queue hands back ---- */

typedef struct Tag
{
	void		(*done)(void *object, bool ok);
	void	   *object;
} Tag;

/* ---- calls (grpc_stream.c) ---- */

void		transport__call_accept_next(Link *link);
void		transport__call_command(Link *link, Item *item);	/* takes the item */
void		transport__call_cancel(Link *link);

/* ---- links and the network thread (grpc_thread.c) ---- */

struct Link
{
	/* fixed after open */
	Net		   *net;
	int			fd;				/* belongs to gRPC */
	bool		dialed;
	Item	   *close;			/* reserved command; it comes back as an event when the driver may free the link */

	void	   *owner;			/* driver only; NULL: closed */
	atomic_size_t unsent;		/* both */

	/* network thread only */
	grpc_channel *channel;		/* if dialed */
	grpc_server *server;		/* if not; one for each link, so that a call cannot be attributed to another connection */
	Call	   *call;			/* the one that commands and events refer to, or NULL */
	bool		shut;
	unsigned	users;			/* the driver, the server and each Call */
	Tag			server_down;
};

struct Net
{
	/* fixed after create */
	uint32_t	keepalive_ms;
	grpc_completion_queue *cq;
	pthread_t	thread;

	/* between the threads */
	ItemQueue	events;
	ItemQueue	commands;
	atomic_bool bell_pending;
	grpc_channel *bell_channel;	/* goes nowhere */
	grpc_call  *bell_call;
	Tag			bell_tag;

	/* driver only */
	Item	   *stop;			/* reserved command: destroy cannot fail */

	/* network thread only */
	unsigned	links;
	bool		stopping;
};

void	   *transport__thread_main(void *net);
void		transport__bell_rang(void *net, bool ok);
void		transport__link_shut(Link *link);		/* cancel everything, and make gRPC close the socket */
void		transport__link_release(Link *link);	/* one user less */
/* gRPC's log is one per process: it goes to the transport created last. NULL: to nobody, if it was this one. */
void		transport__log_attach(Net *net);
void		transport__log_detach(Net *net);

#endif
