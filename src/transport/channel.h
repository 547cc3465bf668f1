/*
 * channel.h: a TLS connection between two processes of different nodes, neither of which runs the
 * transport.
 *
 * The processes first agree on a ChannelSecret over their nodes' authenticated stream. The one whose
 * node has dialed that stream connects to the same address, and sends CHANNEL_MAGIC and the name. The
 * transport there passes the socket to the process that listens under this name on an abstract Unix
 * socket. That process then starts TLS 1.3 with the key as a pre-shared key, and with ECDHE. One
 * end may then share the connection with the other processes of its node (tls_records.h).
 *
 * Invariants:
 * 1. The transport keeps no state for a channel, and starts nothing for an unknown name.
 * 2. Sockets are passed only between processes of the same operating system user.
 * 3. A channel is only as trustworthy as the connection that carried its secret, so the caller must
 *    close it when ChannelRoute.connection changes.
 */
#ifndef ND_CHANNEL_H
#define ND_CHANNEL_H

#include <sys/socket.h>
#include <sys/types.h>

#include "../core/base/base.h"
#include "tls_records.h"

#define CHANNEL_MAGIC "NDBC"
#define CHANNEL_NAME_BYTES 16
#define CHANNEL_KEY_BYTES 32
#define CHANNEL_BATCH_BYTES TLS_CONTENT_BYTES

/* Random, and used for one channel. */
typedef struct ChannelSecret
{
	uint8_t name[CHANNEL_NAME_BYTES];
	uint8_t key[CHANNEL_KEY_BYTES];
} ChannelSecret;

static_assert(sizeof(ChannelSecret) == 48, "this is a wire format");

typedef struct ChannelRoute
{
	uint64_t connection;   /* counts the connections to the peer; 0: it can have no channels now */
	socklen_t address_len; /* 0: the peer dials */
	struct sockaddr_storage address;
} ChannelRoute;

struct Transport;

/* Update a route, which starts as zeros. `tcp` is from transport_tcp_create(). */
void channel_update_route(struct Transport *tcp, NdNodeId peer, ChannelRoute *route);

typedef struct ChannelSocket ChannelSocket;

typedef enum ChannelStep
{
	CHANNEL_READY,
	CHANNEL_READS, /* continue when the descriptor is readable */
	CHANNEL_WRITES,
	CHANNEL_FAILED
} ChannelStep;

/* No call blocks. Processes find the table under the name CHANNEL_OPS in nodedb_worker.so. */
typedef struct ChannelOps
{
	/* Returns NULL on failure. Both ends must have done this before either calls connect(). */
	ChannelSocket *(*prepare)(const ChannelRoute *route, const ChannelSecret *secret);
	ChannelStep (*connect)(ChannelSocket *s, int *fd);
	/* As send(2), but all or nothing. After EAGAIN, the next call must have the same bytes. */
	ssize_t (*send)(ChannelSocket *s, const void *batch, size_t len);
	/* As recv(2), for one batch. *has_more is set if the next one may have left the socket. */
	ssize_t (*receive)(ChannelSocket *s, char batch[CHANNEL_BATCH_BYTES], bool *has_more);
	void (*close)(ChannelSocket *s);

	/* Get the keys of a connected channel that has carried nothing. Only close() may follow. */
	bool (*export_traffic)(ChannelSocket *s, TlsTraffic *traffic);
	ssize_t (*send_shared)(TlsRecords *records, const void *batch, size_t len);
	ssize_t (*receive_shared)(TlsRecords *records, char batch[CHANNEL_BATCH_BYTES], bool *has_more);
	/* Pass a message of `len` bytes with a descriptor over a Unix socket. */
	bool (*send_descriptor)(int local, int fd, const void *message, size_t len);
	/* Returns the descriptor, or -1 with errno. */
	int (*receive_descriptor)(int local, void *message, size_t len);
} ChannelOps;

#define CHANNEL_OPS "nodedb_channel_ops"
extern const ChannelOps nodedb_channel_ops;

#endif
