/*
 * server.c: accepts connections and passes them to libmicrohttpd, which parses the requests.
 *
 * This file accepts connections itself because the library would stop accepting at its connection
 * limit, so that idle callers could lock out a load balancer. The library also has only an
 * inactivity timeout, which a caller can evade by sending one byte at a time.
 *
 * Invariants:
 * 1. Nothing here calls PostgreSQL, and the thread receives no signals.
 * 2. A connection serves one request, and is closed CONNECTION_MS after it was accepted.
 * 3. At CONNECTIONS_MAX connections, a new one replaces the oldest.
 * 4. A request uses at most REQUEST_BYTES of memory. Its body is never read.
 * 5. Nothing that a caller sends is logged or repeated in a response.
 */
#include "server.h"

#include "util/monotonic.h"

#include <errno.h>
#include <microhttpd.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#define LISTENERS_MAX 8
#define CONNECTIONS_MAX 128
#define CONNECTION_SLOTS (2 * CONNECTIONS_MAX) /* includes connections that are being closed */
#define CONNECTION_MS 5000
#define REQUEST_BYTES ((size_t) 16384)
#define BACKLOG 512
#define POLL_MS 250
#define ACCEPT_RETRY_MS 100
#define METHODS "GET, HEAD, OPTIONS"

typedef struct Connection
{
	int fd;			 /* the library owns it; -1 if the slot is free or the connection is closing */
	uint64_t number; /* in order of arrival */
	uint64_t deadline_ms;
	bool in_use;
} Connection;

/* Only the thread uses this while it runs, except that http_server_stop() writes to stop_fd. */
static struct
{
	bool running;
	pthread_t thread;
	HttpHandler handler;
	struct MHD_Daemon *daemon;
	int stop_fd;
	int listeners[LISTENERS_MAX];
	int listener_count;
	Connection connections[CONNECTION_SLOTS];
	uint64_t accepted_count;
} server = {.stop_fd = -1};

/* ---- requests ---- */

static bool is_allowed_method(const char *method)
{
	return strcmp(method, MHD_HTTP_METHOD_GET) == 0 || strcmp(method, MHD_HTTP_METHOD_HEAD) == 0 ||
		   strcmp(method, MHD_HTTP_METHOD_OPTIONS) == 0;
}

/* The library calls this once it has the headers. It omits the response body for HEAD. */
static enum MHD_Result answer_request(void *arg, struct MHD_Connection *connection,
									  const char *path, const char *method, const char *version,
									  const char *upload, size_t *upload_size, void **state)
{
	HttpAnswer answer = is_allowed_method(method)
							? server.handler(path)
							: (HttpAnswer){MHD_HTTP_METHOD_NOT_ALLOWED, "text/plain",
										   strdup("The methods are " METHODS ".\n")};
	struct MHD_Response *response = NULL;
	enum MHD_Result result = MHD_NO;

	if (answer.body != NULL)
		response = MHD_create_response_from_buffer(strlen(answer.body), answer.body,
												   MHD_RESPMEM_MUST_FREE);
	if (response == NULL)
	{
		free(answer.body);
		return MHD_NO;
	}
	if (MHD_add_response_header(response, MHD_HTTP_HEADER_CONTENT_TYPE, answer.content_type) &&
		MHD_add_response_header(response, MHD_HTTP_HEADER_ALLOW, METHODS) &&
		MHD_add_response_header(response, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store") &&
		MHD_add_response_header(response, MHD_HTTP_HEADER_CONNECTION, "close"))
		result = MHD_queue_response(connection, answer.status, response);
	MHD_destroy_response(response);
	return result;
}

/* ---- connections ---- */

/* The library reports the end of a connection before it closes the descriptor. */
static void track_connection(void *arg, struct MHD_Connection *connection, void **context,
							 enum MHD_ConnectionNotificationCode event)
{
	Connection *slot = *context;
	int fd;

	if (event == MHD_CONNECTION_NOTIFY_CLOSED)
	{
		if (slot != NULL)
			slot->in_use = false;
		return;
	}
	fd = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
	for (slot = server.connections; slot < server.connections + CONNECTION_SLOTS; slot++)
	{
		if (slot->in_use)
			continue;
		*slot = (Connection){.fd = fd,
							 .number = server.accepted_count++,
							 .deadline_ms = monotonic_ms() + CONNECTION_MS,
							 .in_use = true};
		*context = slot;
		return;
	}
	(void) shutdown(fd, SHUT_RDWR);
}

/* The library then sees the end of the stream, and frees the connection. */
static void disconnect(Connection *connection)
{
	(void) shutdown(connection->fd, SHUT_RDWR);
	connection->fd = -1;
}

static void enforce_limits(void)
{
	uint64_t now_ms = monotonic_ms();
	Connection *oldest = NULL;
	int open_count = 0;

	for (Connection *c = server.connections; c < server.connections + CONNECTION_SLOTS; c++)
	{
		if (!c->in_use || c->fd < 0)
			continue;
		if (now_ms >= c->deadline_ms)
		{
			disconnect(c);
			continue;
		}
		open_count++;
		if (oldest == NULL || c->number < oldest->number)
			oldest = c;
	}
	if (oldest != NULL && open_count > CONNECTIONS_MAX)
		disconnect(oldest);
}

static void accept_connection(int listener)
{
	struct sockaddr_storage peer;
	socklen_t length = sizeof(peer);
	int fd = accept4(listener, (struct sockaddr *) &peer, &length, SOCK_NONBLOCK | SOCK_CLOEXEC);

	if (fd >= 0)
	{
		/* The library closes the descriptor even if this fails. */
		(void) MHD_add_connection(server.daemon, fd, (struct sockaddr *) &peer, length);
		enforce_limits();
	}
	else if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM)
		(void) poll(NULL, 0, ACCEPT_RETRY_MS); /* the listener stays readable, so do not spin */
}

static int poll_timeout_ms(void)
{
	MHD_UNSIGNED_LONG_LONG wanted_ms;

	if (MHD_get_timeout(server.daemon, &wanted_ms) == MHD_YES && wanted_ms < POLL_MS)
		return (int) wanted_ms;
	return POLL_MS;
}

static void *run_server(void *arg)
{
	struct pollfd fds[2 + LISTENERS_MAX] = {
		{.fd = server.stop_fd, .events = POLLIN},
		{.fd = MHD_get_daemon_info(server.daemon, MHD_DAEMON_INFO_EPOLL_FD)->epoll_fd,
		 .events = POLLIN}};
	struct pollfd *listening = &fds[2];

	for (int i = 0; i < server.listener_count; i++)
		listening[i] = (struct pollfd){.fd = server.listeners[i], .events = POLLIN};
	while (fds[0].revents == 0)
	{
		(void) poll(fds, 2 + server.listener_count, poll_timeout_ms());
		for (int i = 0; i < server.listener_count; i++)
			if (listening[i].revents != 0)
				accept_connection(listening[i].fd);
		enforce_limits();
		(void) MHD_run(server.daemon);
	}
	return NULL;
}

/* ---- starting and stopping ---- */

/* Returns 0 or an error number. */
static int add_listener(const struct addrinfo *address)
{
	int fd = socket(address->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	int on = 1;

	if (fd < 0)
		return errno;
	if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) != 0 ||
		(address->ai_family == AF_INET6 &&
		 setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof(on)) != 0) ||
		bind(fd, address->ai_addr, address->ai_addrlen) != 0 || listen(fd, BACKLOG) != 0)
	{
		int error = errno;

		close(fd);
		return error;
	}
	server.listeners[server.listener_count++] = fd;
	return 0;
}

/* A hosts file can list an address twice. */
static bool is_repeated(const struct addrinfo *list, const struct addrinfo *address)
{
	for (; list != address; list = list->ai_next)
		if (list->ai_addrlen == address->ai_addrlen &&
			memcmp(list->ai_addr, address->ai_addr, address->ai_addrlen) == 0)
			return true;
	return false;
}

/*
 * Returns the cause of a failure, or NULL. An address that this machine lacks, such as ::1 without
 * IPv6, is skipped if the host has another one.
 */
static const char *open_listeners(const HostPort *address)
{
	struct addrinfo hints = {.ai_flags = AI_PASSIVE | AI_NUMERICSERV, .ai_socktype = SOCK_STREAM};
	struct addrinfo *found;
	char port[sizeof("65535")];
	int error;

	snprintf(port, sizeof(port), "%u", address->port);
	error =
		getaddrinfo(strcmp(address->host, "*") == 0 ? NULL : address->host, port, &hints, &found);
	if (error != 0)
		return gai_strerror(error);
	for (const struct addrinfo *a = found; a != NULL && server.listener_count < LISTENERS_MAX;
		 a = a->ai_next)
	{
		if (!is_repeated(found, a))
			error = add_listener(a);
		if (error != 0 && error != EADDRNOTAVAIL && error != EAFNOSUPPORT)
			break;
	}
	freeaddrinfo(found);
	if (server.listener_count > 0 &&
		(error == 0 || error == EADDRNOTAVAIL || error == EAFNOSUPPORT))
		return NULL;
	return strerror(error);
}

/* Returns the cause of a failure, or NULL. */
static const char *start_thread(void)
{
	sigset_t all;
	sigset_t before;
	int error;

	server.stop_fd = eventfd(0, EFD_CLOEXEC);
	if (server.stop_fd < 0)
		return strerror(errno);
	server.daemon =
		MHD_start_daemon(MHD_USE_EPOLL | MHD_USE_NO_LISTEN_SOCKET, 0, NULL, NULL, answer_request,
						 NULL, MHD_OPTION_CONNECTION_MEMORY_LIMIT, REQUEST_BYTES,
						 MHD_OPTION_CONNECTION_LIMIT, (unsigned) CONNECTION_SLOTS,
						 MHD_OPTION_NOTIFY_CONNECTION, track_connection, NULL, MHD_OPTION_END);
	if (server.daemon == NULL)
		return "libmicrohttpd could not start";
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before);
	error = pthread_create(&server.thread, NULL, run_server, NULL);
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	server.running = error == 0;
	return server.running ? NULL : strerror(error);
}

bool http_server_start(const HostPort *address, HttpHandler handler, char *why, size_t size)
{
	const char *cause = open_listeners(address);

	server.handler = handler;
	if (cause == NULL)
		cause = start_thread();
	if (cause == NULL)
		return true;
	snprintf(why, size, "could not listen for HTTP requests on %s: %s", address->text, cause);
	http_server_stop();
	return false;
}

void http_server_stop(void)
{
	if (server.running)
	{
		(void) eventfd_write(server.stop_fd, 1);
		pthread_join(server.thread, NULL);
		server.running = false;
	}
	if (server.daemon != NULL)
		MHD_stop_daemon(server.daemon);
	server.daemon = NULL;
	if (server.stop_fd >= 0)
		close(server.stop_fd);
	server.stop_fd = -1;
	while (server.listener_count > 0)
		close(server.listeners[--server.listener_count]);
}
