/*
 * tcp_name.c: resolves and listens on addresses of the form "host:port" or "[v6]:port".
 *
 * An unreachable name server can take seconds to time out. Names are therefore resolved in a thread
 * of the C library (getaddrinfo_a), and the driver polls for the result.
 */
#include "tcp_internal.h"

#include <errno.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

struct Lookup
{
	struct gaicb request;
	struct gaicb *list[1];
	struct addrinfo hints;
	struct addrinfo *found; /* the result for a numeric address */
	const char *why;		/* set if the address is malformed */
	bool forgotten;
	char text[ADDRESS_BYTES];
};

/* Split the text in place. Returns false if it is not a valid address. */
static bool split_host_port(char *text, char **host, char **port)
{
	*host = text;
	*port = strrchr(text, ':');
	if (*port == NULL)
		return false;
	*(*port)++ = '\0';
	if (text[0] == '[' && text[strlen(text) - 1] == ']')
	{
		text[strlen(text) - 1] = '\0';
		(*host)++;
	}
	return true;
}

/* A numeric address resolves at once. Returns NULL if memory runs out. */
static Lookup *begin_lookup(const char *address)
{
	Lookup *l = nd_zalloc(sizeof *l);
	char *host;
	char *port;
	sigset_t all;
	sigset_t old;

	if (l == NULL)
		return NULL;
	snprintf(l->text, sizeof l->text, "%s", address);
	l->hints.ai_family = AF_UNSPEC;
	l->hints.ai_socktype = SOCK_STREAM;
	l->hints.ai_flags = AI_NUMERICHOST;
	if (!split_host_port(l->text, &host, &port))
	{
		l->why = "host:port expected";
		return l;
	}
	if (getaddrinfo(host, port, &l->hints, &l->found) == 0)
		return l;
	l->found = NULL;
	l->hints.ai_flags = 0;
	l->request.ar_name = host;
	l->request.ar_service = port;
	l->request.ar_request = &l->hints;
	l->list[0] = &l->request;
	/* PostgreSQL's latches use signals, so the lookup thread must not receive any. */
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	if (getaddrinfo_a(GAI_NOWAIT, l->list, 1, NULL) != 0)
		l->why = "could not start the host name lookup";
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	return l;
}

/* If the lookup has finished, free it and return true. On failure, *found is NULL. */
static bool finish_lookup(Lookup *l, struct addrinfo **found, const char **why)
{
	int rc = 0;

	*found = l->found;
	*why = l->why;
	if (l->found == NULL && l->why == NULL)
	{
		rc = gai_error(&l->request);
		if (rc == EAI_INPROGRESS)
			return false;
		if (rc == 0)
			*found = l->request.ar_result;
		else
			*why = gai_strerror(rc);
	}
	nd_free(l);
	return true;
}

static void abandon_lookup(Lookup *l)
{
	struct addrinfo *found;
	const char *why;

	if (l == NULL)
		return;
	if (l->list[0] != NULL)
		(void) gai_cancel(&l->request);
	/* A running lookup thread still writes to this structure, so it is leaked in that case. */
	if (finish_lookup(l, &found, &why) && found != NULL)
		freeaddrinfo(found);
}

/* ---- dialing ---- */

void tcp__dialer_reset(Dialer *dialer)
{
	abandon_lookup(dialer->lookup);
	if (dialer->found != NULL)
		freeaddrinfo(dialer->found);
	*dialer = (Dialer){0};
}

Conn *tcp__dialer_connect(Tcp *tcp, Dialer *dialer, const char *address, const char **why)
{
	*why = "out of memory";
	if (dialer->left == NULL && dialer->lookup == NULL)
	{
		tcp__dialer_reset(dialer); /* the name may resolve differently now */
		dialer->lookup = begin_lookup(address);
	}
	if (dialer->lookup != NULL)
	{
		if (!finish_lookup(dialer->lookup, &dialer->found, why))
			return NULL;
		dialer->lookup = NULL;
		dialer->left = dialer->found;
		if (dialer->found == NULL)
		{
			snprintf(tcp->dial_problem, sizeof tcp->dial_problem,
					 "could not resolve the host name: %s", *why);
			*why = tcp->dial_problem;
		}
	}
	while (dialer->left != NULL)
	{
		struct addrinfo *a = dialer->left;
		int fd = socket(a->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

		dialer->left = a->ai_next;
		if (fd >= 0 && (connect(fd, a->ai_addr, a->ai_addrlen) == 0 || errno == EINPROGRESS))
		{
			*why = "out of memory";
			return tcp__conn_new(tcp, fd, true, address);
		}
		*why = strerror(errno);
		if (fd >= 0)
			close(fd);
	}
	return NULL;
}

/* ---- listening ---- */

static bool is_wildcard(const struct addrinfo *a)
{
	if (a->ai_family == AF_INET)
		return ((struct sockaddr_in *) a->ai_addr)->sin_addr.s_addr == htonl(INADDR_ANY);
	return a->ai_family == AF_INET6 &&
		   IN6_IS_ADDR_UNSPECIFIED(&((struct sockaddr_in6 *) a->ai_addr)->sin6_addr);
}

static int listen_on(int family, const struct sockaddr *address, socklen_t len, const char **why)
{
	int fd = socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	int one = 1;
	int zero = 0;

	if (fd >= 0)
	{
		(void) setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
		if (family == AF_INET6)
			(void) setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof zero);
		if (bind(fd, address, len) == 0 && listen(fd, SOMAXCONN) == 0)
			return fd;
	}
	*why = strerror(errno);
	if (fd >= 0)
		close(fd);
	return -1;
}

/* Listen on all IPv4 and IPv6 addresses, as gRPC does for either wildcard address. */
static int listen_everywhere(const struct addrinfo *a, const char **why)
{
	struct sockaddr_in6 any = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_ANY_INIT};
	int fd;

	any.sin6_port = a->ai_family == AF_INET ? ((struct sockaddr_in *) a->ai_addr)->sin_port
											: ((struct sockaddr_in6 *) a->ai_addr)->sin6_port;
	fd = listen_on(AF_INET6, (struct sockaddr *) &any, sizeof any, why);
	return fd >= 0 ? fd : listen_on(a->ai_family, a->ai_addr, a->ai_addrlen, why);
}

unsigned tcp__listen(const char *address, int fds[LISTENERS_MAX], char *error, size_t error_len)
{
	struct addrinfo hints = {
		.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE};
	struct addrinfo *found = NULL;
	const char *why = "host:port expected";
	char text[ADDRESS_BYTES];
	char *host;
	char *port;
	unsigned n = 0;

	snprintf(text, sizeof text, "%s", address);
	if (split_host_port(text, &host, &port))
	{
		int rc = getaddrinfo(host, port, &hints, &found);

		if (rc != 0)
			why = gai_strerror(rc);
	}
	for (struct addrinfo *a = found; a != NULL && n < LISTENERS_MAX; a = a->ai_next)
	{
		int fd = is_wildcard(a) ? listen_everywhere(a, &why)
								: listen_on(a->ai_family, a->ai_addr, a->ai_addrlen, &why);

		if (fd >= 0)
			fds[n++] = fd;
	}
	if (found != NULL)
		freeaddrinfo(found);
	if (n == 0)
		snprintf(error, error_len, "could not listen on \"%s\": %s", address, why);
	return n;
}
