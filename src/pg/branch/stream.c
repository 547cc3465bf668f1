/*
 * stream.c: messages between a backend and its branch on another node (stream.h).
 *
 * Preamble: SESSION_MAGIC, version, 1 with TLS or 0, 0, 0, from both sides; then the TLS handshake.
 */
#include "branch/stream.h"

#include "nodedb.h"
#include "transport/tls.h"
#include "transport/transport.h"

#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "miscadmin.h"
#include "pgstat.h"
#include "port/pg_bswap.h"
#include "storage/fd.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define PREAMBLE_VERSION 1
#define HEAD_BYTES 5 /* of a message */
#define READ_BYTES 8192
#define FLUSH_BYTES 65536 /* so much is not gathered further */
#define ACCEPT_MS 10000

struct Stream
{
	int fd;
	SSL *ssl; /* NULL: in clear */
	SSL_CTX *context;
	WaitEventSet *set;
	bool dead;
	StringInfoData in; /* taken up to in.cursor */
	StringInfoData out;
};

#define SOCKET_EVENT 0 /* its place in the set */

/* ---- waiting ---- */

/* False: the socket is not ready, but the latch was set, or the time is over. */
static bool wait_for(Stream *s, uint32 events, long timeout_ms)
{
	WaitEvent event;

	ModifyWaitEvent(s->set, SOCKET_EVENT, events, NULL);
	return WaitEventSetWait(s->set, timeout_ms, &event, 1, PG_WAIT_EXTENSION) > 0 &&
		   (event.events & events) != 0;
}

static void serve_interrupts(void)
{
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

bool stream_has_news(const Stream *s)
{
	struct pollfd p = {.fd = s->fd, .events = POLLIN};

	return poll(&p, 1, 0) > 0;
}

/* ---- bytes ---- */

static ssize_t read_some(Stream *s, void *data, Size len)
{
	return s->ssl != NULL ? tls_receive(s->ssl, data, len) : recv(s->fd, data, len, 0);
}

static ssize_t write_some(Stream *s, const void *data, Size len)
{
	return s->ssl != NULL ? tls_send(s->ssl, data, len) : send(s->fd, data, len, MSG_NOSIGNAL);
}

void stream_put(Stream *s, char type, const char *body, Size len)
{
	uint32 length = pg_hton32((uint32) len + 4);

	appendStringInfoCharMacro(&s->out, type);
	appendBinaryStringInfo(&s->out, (char *) &length, sizeof(length));
	if (len > 0)
		appendBinaryStringInfo(&s->out, body, (int) len);
	if (s->out.len >= FLUSH_BYTES)
		(void) stream_flush(s);
}

bool stream_flush(Stream *s)
{
	int sent = 0;

	while (sent < s->out.len && !s->dead)
	{
		ssize_t n = write_some(s, s->out.data + sent, s->out.len - sent);

		if (n > 0)
			sent += (int) n;
		else if (n < 0 && errno == EAGAIN)
		{
			(void) wait_for(s, WL_SOCKET_WRITEABLE, -1);
			serve_interrupts();
		}
		else if (n == 0 || errno != EINTR)
			s->dead = true;
	}
	resetStringInfo(&s->out);
	return !s->dead;
}

/* Is a whole message there? *need: how many bytes it has, as far as known. */
static bool message_is_there(const Stream *s, Size *need)
{
	Size there = s->in.len - s->in.cursor;
	uint32 length;

	*need = HEAD_BYTES;
	if (there < HEAD_BYTES)
		return false;
	memcpy(&length, s->in.data + s->in.cursor + 1, sizeof(length));
	length = pg_ntoh32(length);
	if (length < 4 || length > MaxAllocSize / 2)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION),
						errmsg("malformed message from another node")));
	*need = (Size) length + 1;
	return there >= *need;
}

char stream_get(Stream *s, StringInfo body, bool (*idle)(void), long idle_ms)
{
	Size need;

	while (!message_is_there(s, &need))
	{
		ssize_t n;

		if (s->dead)
			return 0;
		/* What was taken gives its room to what comes. */
		if (s->in.cursor > 0)
		{
			memmove(s->in.data, s->in.data + s->in.cursor, s->in.len - s->in.cursor);
			s->in.len -= s->in.cursor;
			s->in.cursor = 0;
		}
		enlargeStringInfo(&s->in, (int) Max(need - s->in.len, READ_BYTES));
		n = read_some(s, s->in.data + s->in.len, s->in.maxlen - s->in.len - 1);
		if (n > 0)
			s->in.len += (int) n;
		else if (n < 0 && errno == EAGAIN)
		{
			if (wait_for(s, WL_SOCKET_READABLE, idle_ms))
				continue;
			if (idle == NULL)
				serve_interrupts();
			else if (!idle())
				s->dead = true;
		}
		else if (n == 0 || errno != EINTR)
			s->dead = true;
	}
	body->data = s->in.data + s->in.cursor + HEAD_BYTES;
	body->len = body->maxlen = (int) need - HEAD_BYTES;
	body->cursor = 0;
	s->in.cursor += (int) need;
	return body->data[-HEAD_BYTES];
}

/* ---- the beginning ---- */

static Stream *stream_new(int fd)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	Stream *s = palloc0(sizeof(Stream));
	int one = 1;

	s->fd = fd;
	initStringInfo(&s->in);
	initStringInfo(&s->out);
	s->set = pg_wait_event_set(3);
	AddWaitEventToSet(s->set, WL_SOCKET_READABLE, fd, NULL, NULL);
	AddWaitEventToSet(s->set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, NULL);
	AddWaitEventToSet(s->set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, NULL, NULL);
	(void) setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	(void) setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof(one));
	MemoryContextSwitchTo(old);
	return s;
}

void stream_close(Stream *s)
{
	if (s == NULL)
		return;
	SSL_free(s->ssl);
	SSL_CTX_free(s->context);
	FreeWaitEventSet(s->set);
	closesocket(s->fd);
	ReleaseExternalFD();
	pfree(s->in.data);
	pfree(s->out.data);
	pfree(s);
}

void stream_give_up(Stream *s)
{
	s->dead = true;
	resetStringInfo(&s->in);
}

pg_noreturn static void give_up(const char *address, const char *why)
{
	ereport(ERROR,
			(errcode(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION),
			 errmsg("could not begin a transaction on the node at \"%s\": %s", address, why)));
}

/* Milliseconds that are left; gives up when there are none. */
static long time_left(const char *address, TimestampTz end)
{
	TimestampTz now = GetCurrentTimestamp();

	if (now >= end)
		give_up(address, "no answer in time");
	return TimestampDifferenceMilliseconds(now, end) + 1;
}

static bool uses_tls(void)
{
	return nodedb_tls_cert_file[0] != '\0';
}

static void shake_hands(Stream *s, const char *address, bool dialled, TimestampTz end)
{
	const char *const paths[TLS_FILES] = {nodedb_tls_cert_file, nodedb_tls_key_file,
										  nodedb_tls_ca_file};
	TlsFiles files;
	char why[512] = "";
	TlsResult result;

	if (tls_files_open(&files, paths, why, sizeof(why)) == ND_OK)
		s->context = tls_context_new(&files);
	tls_files_close(&files);
	if (s->context != NULL)
		s->ssl = tls_begin(s->context, s->fd, dialled);
	if (s->ssl == NULL)
		give_up(address, why[0] != '\0' ? why : "the TLS files cannot be used");
	while ((result = tls_go_on(s->ssl, why, sizeof(why))) != TLS_DONE)
	{
		if (result == TLS_FAILED)
			give_up(address, why);
		(void) wait_for(s, result == TLS_READS ? WL_SOCKET_READABLE : WL_SOCKET_WRITEABLE,
						time_left(address, end));
		serve_interrupts();
	}
}

static void send_preamble(Stream *s)
{
	char preamble[SESSION_PREAMBLE_BYTES] = {0};

	memcpy(preamble, SESSION_MAGIC, sizeof(SESSION_MAGIC) - 1);
	preamble[4] = PREAMBLE_VERSION;
	preamble[5] = uses_tls();
	appendBinaryStringInfo(&s->out, preamble, sizeof(preamble));
	(void) stream_flush(s);
}

static void read_preamble(Stream *s, const char *address, TimestampTz end)
{
	char preamble[SESSION_PREAMBLE_BYTES];
	Size len = 0;

	while (len < sizeof(preamble))
	{
		ssize_t n = recv(s->fd, preamble + len, sizeof(preamble) - len, 0);

		if (n > 0)
			len += n;
		else if (n < 0 && errno == EAGAIN)
		{
			(void) wait_for(s, WL_SOCKET_READABLE, time_left(address, end));
			serve_interrupts();
		}
		else if (n == 0 || errno != EINTR)
			give_up(address, "it takes none: see nodedb.max_branches there, and its version");
	}
	if (memcmp(preamble, SESSION_MAGIC, 4) != 0 || (preamble[5] != 0) != uses_tls())
		give_up(address, "it speaks another protocol, or one of the two nodes has no TLS");
}

/* A socket that is being connected, or -1 with errno. */
static int dial(const struct addrinfo *a)
{
	int fd = socket(a->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

	if (fd >= 0 && connect(fd, a->ai_addr, a->ai_addrlen) != 0 && errno != EINPROGRESS)
	{
		int saved = errno;

		closesocket(fd);
		errno = saved;
		return -1;
	}
	return fd;
}

static struct addrinfo *look_up(const char *address)
{
	struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
	struct addrinfo *found = NULL;
	char *host = pstrdup(address);
	char *port = strrchr(host, ':');
	int rc = EAI_NONAME;

	if (port != NULL)
	{
		*port++ = '\0';
		if (host[0] == '[' && host[strlen(host) - 1] == ']')
		{
			host[strlen(host) - 1] = '\0';
			host++;
		}
		rc = getaddrinfo(host, port, &hints, &found);
	}
	if (rc != 0)
		ereport(ERROR,
				(errcode(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION),
				 errmsg("could not look up the node at \"%s\": %s", address, gai_strerror(rc))));
	return found;
}

static void wait_connected(Stream *s, const char *address, TimestampTz end)
{
	int error = 0;
	socklen_t len = sizeof(error);

	while (!wait_for(s, WL_SOCKET_WRITEABLE, time_left(address, end)))
		serve_interrupts();
	if (getsockopt(s->fd, SOL_SOCKET, SO_ERROR, &error, &len) == 0 && error != 0)
		give_up(address, strerror(error));
}

Stream *stream_connect(const char *address, int timeout_ms)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), timeout_ms);
	struct addrinfo *found = look_up(address);
	int fd = -1;
	Stream *s;

	for (struct addrinfo *a = found; a != NULL && fd < 0; a = a->ai_next)
		fd = dial(a);
	freeaddrinfo(found);
	if (fd < 0 || !AcquireExternalFD())
	{
		int saved = errno;

		if (fd >= 0)
			closesocket(fd);
		errno = saved;
		ereport(ERROR, (errcode(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION),
						errmsg("could not connect to the node at \"%s\": %m", address)));
	}
	s = stream_new(fd);
	PG_TRY();
	{
		wait_connected(s, address, end);
		send_preamble(s);
		read_preamble(s, address, end);
		if (uses_tls())
			shake_hands(s, address, true, end);
	}
	PG_CATCH();
	{
		stream_close(s);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return s;
}

Stream *stream_accept(int fd)
{
	Stream *s;

	(void) AcquireExternalFD();
	s = stream_new(fd);
	send_preamble(s);
	if (uses_tls())
		shake_hands(s, "the caller", false,
					TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ACCEPT_MS));
	return s;
}
