/*
 * tcp_channel.c: connects channels, and passes their sockets from the node port to the processes
 * that use them (channel.h).
 */
#include "channel.h"
#include "tcp_internal.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/un.h>
#include <unistd.h>

#define CALL_BYTES (PREAMBLE_MAGIC_BYTES + CHANNEL_NAME_BYTES)
#define KEEPALIVE_SECONDS 60 /* before a firewall forgets an idle connection */
#define KEY_EXCHANGE "P-256" /* some builds prefer P-384, which takes ten times as long */
#define SOCKET_TYPE (SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC)

static_assert(CHANNEL_KEY_BYTES == TRANSPORT_JOIN_KEY_BYTES, "both use one kind of TLS context");
static_assert(CHANNEL_BATCH_BYTES == SSL3_RT_MAX_PLAIN_LENGTH, "a batch is one record");

struct ChannelSocket
{
	SSL *ssl;
	int fd;
	ChannelStep (*step)(ChannelSocket *s); /* the next one */
	ChannelSecret secret;
	ChannelRoute route;
	TlsTraffic traffic;
	int traffic_key_count;
};

/* A message with one descriptor. */
typedef struct Handover
{
	struct msghdr header;
	struct iovec part;
	alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
} Handover;

static SSL_CTX *context;		 /* for the life of the process */
static TransportTrust key_store; /* has a channel's key during each step of its handshake */

static void init_handover(Handover *h, void *message, size_t len)
{
	*h = (Handover){.part = {message, len},
					.header = {.msg_iov = &h->part,
							   .msg_iovlen = 1,
							   .msg_control = h->control,
							   .msg_controllen = sizeof h->control}};
}

static bool send_descriptor(int local, int fd, const void *message, size_t len)
{
	Handover h;
	struct cmsghdr *rights = (struct cmsghdr *) h.control;

	init_handover(&h, (void *) message, len);
	rights->cmsg_len = CMSG_LEN(sizeof fd);
	rights->cmsg_level = SOL_SOCKET;
	rights->cmsg_type = SCM_RIGHTS;
	memcpy(CMSG_DATA(rights), &fd, sizeof fd);
	return sendmsg(local, &h.header, MSG_NOSIGNAL) == (ssize_t) len;
}

static int receive_descriptor(int local, void *message, size_t len)
{
	Handover h;
	const struct cmsghdr *rights;
	int fd = -1;

	init_handover(&h, message, len);
	if (recvmsg(local, &h.header, MSG_CMSG_CLOEXEC) < 0)
		return -1;
	rights = CMSG_FIRSTHDR(&h.header);
	if (rights != NULL && rights->cmsg_type == SCM_RIGHTS &&
		rights->cmsg_len == CMSG_LEN(sizeof fd))
		memcpy(&fd, CMSG_DATA(rights), sizeof fd);
	if (fd < 0)
		errno = EBADMSG;
	return fd;
}

static socklen_t local_address(const uint8_t *name, struct sockaddr_un *address)
{
	int len = 1;

	*address = (struct sockaddr_un){.sun_family = AF_UNIX};
	len += snprintf(address->sun_path + len, sizeof address->sun_path - len, "nodedb-channel-");
	for (int i = 0; i < CHANNEL_NAME_BYTES; i++)
		len += snprintf(address->sun_path + len, sizeof address->sun_path - len, "%02x", name[i]);
	return (socklen_t) (offsetof(struct sockaddr_un, sun_path) + len);
}

static bool is_same_user(int fd)
{
	struct ucred other;
	socklen_t len = sizeof other;

	return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &other, &len) == 0 && other.uid == geteuid();
}

/* ---- the transport's side ---- */

void channel_update_route(Transport *t, NdNodeId id, ChannelRoute *route)
{
	const Tcp *tcp = (Tcp *) t;
	const Peer *peer = tcp__peer_find(tcp, id);
	const Conn *c = peer != NULL && peer->wanted ? peer->active : NULL;

	if (c != NULL && route->connection == peer->connection_count)
		return;
	route->connection = 0;
	if (c == NULL || c->carrier != NULL || peer->retiring != NULL || tcp__key_owner(tcp, c) != id)
		return;
	route->address_len = c->dialled ? sizeof route->address : 0;
	if (!c->dialled ||
		getpeername(c->watch.fd, (struct sockaddr *) &route->address, &route->address_len) == 0)
		route->connection = peer->connection_count;
}

static void pass_socket(int fd, const uint8_t *name)
{
	struct sockaddr_un address;
	socklen_t len = local_address(name, &address);
	int local = socket(AF_UNIX, SOCKET_TYPE, 0);

	if (local < 0)
		return;
	if (connect(local, (struct sockaddr *) &address, len) == 0 && is_same_user(local))
		(void) send_descriptor(local, fd, "", 1);
	close(local);
}

size_t tcp__channel_called(Tcp *tcp, Conn *c, const uint8_t *data, size_t len)
{
	if (len < CALL_BYTES)
		return 0;
	/* close() would leave the socket in the epoll set, because another process then has it. */
	if (len == CALL_BYTES && epoll_ctl(tcp->epoll, EPOLL_CTL_DEL, c->watch.fd, NULL) == 0)
		pass_socket(c->watch.fd, data + PREAMBLE_MAGIC_BYTES);
	tcp__peer_close(tcp, c, "it is a channel");
	return len;
}

/* ---- connecting ---- */

/* OpenSSL reveals the traffic secrets only as lines of text: a label, a nonce and the secret. */
static void note_secret(const SSL *ssl, const char *line)
{
	static const char *const labels[] = {"CLIENT_TRAFFIC_SECRET_0 ", "SERVER_TRAFFIC_SECRET_0 "};
	ChannelSocket *s = SSL_get_app_data(ssl);

	for (int of_server = 0; of_server <= 1; of_server++)
	{
		TlsTrafficKey *key =
			of_server == SSL_is_server(ssl) ? &s->traffic.sending : &s->traffic.receiving;
		uint8_t *secret;
		long len = 0;

		if (strncmp(line, labels[of_server], strlen(labels[of_server])) != 0 ||
			(secret = OPENSSL_hexstr2buf(strrchr(line, ' ') + 1, &len)) == NULL)
			continue;
		s->traffic_key_count += len == TLS_SECRET_BYTES && tls_records_derive_key(secret, key);
		OPENSSL_clear_free(secret, (size_t) len);
	}
}

static ChannelStep continue_tls(ChannelSocket *s)
{
	char why[TEXT_BYTES];
	TlsResult result;

	key_store.has_join_key = true;
	memcpy(key_store.join_key, s->secret.key, CHANNEL_KEY_BYTES);
	result = tls_go_on(s->ssl, why, sizeof why);
	key_store.has_join_key = false;
	explicit_bzero(key_store.join_key, CHANNEL_KEY_BYTES);
	if (result == TLS_READS || result == TLS_WRITES)
		return result == TLS_READS ? CHANNEL_READS : CHANNEL_WRITES;
	explicit_bzero(&s->secret, sizeof s->secret);
	return result == TLS_DONE && SSL_session_reused(s->ssl) ? CHANNEL_READY : CHANNEL_FAILED;
}

/* The dialer is the TLS server, so that the transport cannot read a part of the handshake. */
static ChannelStep begin_tls(ChannelSocket *s)
{
	int one = 1;

	(void) setsockopt(s->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
	(void) setsockopt(s->fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);
	(void) setsockopt(s->fd, IPPROTO_TCP, TCP_KEEPIDLE, &(int){KEEPALIVE_SECONDS}, sizeof(int));
	s->ssl = tls_begin(context, s->fd, s->route.address_len == 0);
	if (s->ssl == NULL || SSL_set1_groups_list(s->ssl, KEY_EXCHANGE) != 1 ||
		SSL_set_ciphersuites(s->ssl, TLS_RECORDS_SUITE) != 1 || SSL_set_app_data(s->ssl, s) != 1)
		return CHANNEL_FAILED;
	s->step = continue_tls;
	return continue_tls(s);
}

static ChannelStep send_name(ChannelSocket *s)
{
	uint8_t call[CALL_BYTES] = CHANNEL_MAGIC;
	ssize_t n;

	memcpy(call + PREAMBLE_MAGIC_BYTES, s->secret.name, CHANNEL_NAME_BYTES);
	n = send(s->fd, call, sizeof call, MSG_NOSIGNAL);
	if (n < 0 && errno == EAGAIN)
		return CHANNEL_WRITES;
	return n == sizeof call ? begin_tls(s) : CHANNEL_FAILED;
}

static ChannelStep dial_node_port(ChannelSocket *s)
{
	if (connect(s->fd, (struct sockaddr *) &s->route.address, s->route.address_len) != 0 &&
		errno != EINPROGRESS)
		return CHANNEL_FAILED;
	s->step = send_name;
	return send_name(s);
}

static ChannelStep receive_socket(ChannelSocket *s)
{
	char byte;
	int fd = receive_descriptor(s->fd, &byte, 1);

	if (fd < 0)
		return errno == EAGAIN ? CHANNEL_READS : CHANNEL_FAILED;
	close(s->fd);
	s->fd = fd;
	return begin_tls(s);
}

static ChannelStep accept_transport(ChannelSocket *s)
{
	int fd = accept4(s->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);

	if (fd < 0)
		return errno == EAGAIN ? CHANNEL_READS : CHANNEL_FAILED;
	close(s->fd);
	s->fd = fd;
	s->step = receive_socket;
	return is_same_user(fd) ? receive_socket(s) : CHANNEL_FAILED;
}

/* ---- the calls ---- */

static void close_channel(ChannelSocket *s)
{
	SSL_free(s->ssl);
	ERR_clear_error(); /* the process has other users of OpenSSL */
	if (s->fd >= 0)
		close(s->fd);
	explicit_bzero(s, sizeof *s);
	nd_free(s);
}

static ChannelSocket *prepare_channel(const ChannelRoute *route, const ChannelSecret *secret)
{
	bool dials = route->address_len > 0;
	struct sockaddr_un address;
	socklen_t len = local_address(secret->name, &address);
	ChannelSocket *s;

	if (context == NULL)
		context = tls_context_for_join_key(&key_store);
	if (context == NULL || (s = nd_alloc(sizeof *s)) == NULL)
		return NULL;
	SSL_CTX_set_keylog_callback(context, note_secret);
	/* A system's configuration may enable it, and the kernel would then encrypt records again. */
	SSL_CTX_clear_options(context, SSL_OP_ENABLE_KTLS);
	*s = (ChannelSocket){.fd = socket(dials ? route->address.ss_family : AF_UNIX, SOCKET_TYPE, 0),
						 .step = dials ? dial_node_port : accept_transport,
						 .secret = *secret,
						 .route = *route};
	if (s->fd >= 0 &&
		(dials || (bind(s->fd, (struct sockaddr *) &address, len) == 0 && listen(s->fd, 1) == 0)))
		return s;
	close_channel(s);
	return NULL;
}

static ChannelStep connect_channel(ChannelSocket *s, int *fd)
{
	ChannelStep step = s->step(s);

	*fd = s->fd;
	return step;
}

static ssize_t send_batch(ChannelSocket *s, const void *batch, size_t len)
{
	return tls_send(s->ssl, batch, len);
}

static ssize_t receive_batch(ChannelSocket *s, char batch[CHANNEL_BATCH_BYTES], bool *has_more)
{
	ssize_t n = tls_receive(s->ssl, batch, CHANNEL_BATCH_BYTES);

	*has_more = n > 0 && SSL_has_pending(s->ssl);
	return n;
}

/* The server sends no session tickets, so both keys are still unused. */
static bool export_traffic(ChannelSocket *s, TlsTraffic *traffic)
{
	*traffic = s->traffic;
	return s->traffic_key_count == 2 && !SSL_has_pending(s->ssl);
}

const ChannelOps nodedb_channel_ops = {
	.prepare = prepare_channel,
	.connect = connect_channel,
	.send = send_batch,
	.receive = receive_batch,
	.close = close_channel,
	.export_traffic = export_traffic,
	.send_shared = tls_records_send,
	.receive_shared = tls_records_receive,
	.send_descriptor = send_descriptor,
	.receive_descriptor = receive_descriptor,
};
