/*
 * listen_address.c: parses and validates nodedb.listen as the other nodes will use it
 * (listen_address.h).
 */
#include "listen_address.h"

#include "node/address.h"

#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

#define PORT_MAX 65535

/* Split host:port or [host]:port into pointers to a copy. Returns false for any other form. */
static bool split_address(const char *address, char **host, char **port)
{
	char *copy = pstrdup(address);
	char *colon = strrchr(copy, ':');

	if (colon == NULL)
		return false;
	*colon = '\0';
	*host = copy;
	*port = colon + 1;
	if (copy[0] == '[' && colon[-1] == ']')
	{
		colon[-1] = '\0';
		(*host)++;
	}
	else if (strchr(copy, ':') != NULL)
		return false;
	return true;
}

static bool is_wildcard(const char *host)
{
	static const char *const all[] = {"*", "0", "0.0.0.0", "::", "::0", "0:0:0:0:0:0:0:0"};

	for (int i = 0; i < (int) lengthof(all); i++)
		if (strcmp(host, all[i]) == 0)
			return true;
	return false;
}

static bool is_loopback(const char *host)
{
	return strncmp(host, "127.", 4) == 0 || strcmp(host, "::1") == 0 ||
		   strcmp(host, "localhost") == 0;
}

char *listen_address_problem(const char *address)
{
	char *host;
	char *port;

	if (address[strcspn(address, " ,;\t")] != '\0')
		return pstrdup("expected a single address without spaces");
	if (!split_address(address, &host, &port))
		return pstrdup("expected host:port, with an IPv6 address in brackets");
	if (host[0] == '\0')
		return pstrdup("the host is missing");
	if (is_wildcard(host))
		return psprintf(
			"\"%s\" is a wildcard address, but the other nodes need a specific address to "
			"connect to",
			host);
	if (port[0] == '\0' || strspn(port, "0123456789") != strlen(port))
		return psprintf("\"%s\" is not a valid port number", port);
	if (strlen(port) > 5 || atoi(port) > PORT_MAX || atoi(port) == 0)
		return psprintf("port %s is out of range (the maximum is %d)", port, PORT_MAX);
	return NULL;
}

/*
 * Test whether the address belongs to this machine by binding a socket to it. A name that cannot be
 * resolved counts as local, so that it is not a reason to refuse.
 */
static bool is_local_address(const char *host)
{
	struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_DGRAM};
	struct addrinfo *found = NULL;
	bool here = false;

	if (getaddrinfo(host, NULL, &hints, &found) != 0)
		return true;
	for (struct addrinfo *a = found; a != NULL && !here; a = a->ai_next)
	{
		int fd = socket(a->ai_family, a->ai_socktype | SOCK_CLOEXEC, a->ai_protocol);

		if (fd < 0)
			continue;
		here = bind(fd, a->ai_addr, a->ai_addrlen) == 0;
		close(fd);
	}
	freeaddrinfo(found);
	return here;
}

char *listen_address_problem_with(const char *address, const char *seed)
{
	char *text = listen_address_problem(address);
	char *host;
	char *port;
	char *seed_host;

	if (text != NULL || !split_address(address, &host, &port) || !is_loopback(host) ||
		!split_address(seed, &seed_host, &port) || is_loopback(seed_host) ||
		is_local_address(seed_host))
		return text;
	return psprintf("\"%s\" is reachable only from this machine, but \"%s\" is a different "
					"machine",
					host, seed_host);
}

char *listen_address_problem_among(const char *address)
{
	char *text = listen_address_problem(address);
	char *host;
	char *port;

	if (text != NULL || !split_address(address, &host, &port) || !is_loopback(host))
		return text;
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];
		char *other;

		if (m->node != nodedb_shared->self && split_address(m->address, &other, &port) &&
			!is_loopback(other))
			return psprintf("\"%s\" is reachable only from this machine, but \"%s\" is a "
							"different machine",
							host, other);
	}
	return NULL;
}

char *listen_address_problem_list(const char *addresses)
{
	static const char separators[] = ", \t\n";
	int n = 0;

	while (*(addresses += strspn(addresses, separators)) != '\0')
	{
		char *one = pnstrdup(addresses, strcspn(addresses, separators));
		char *problem = listen_address_problem(one);

		if (problem != NULL)
			return psprintf("\"%s\" cannot be the address of a node: %s", one, problem);
		if (strlen(one) >= ND_ADDRESS_MAX)
			return psprintf("an address must be shorter than %d characters", ND_ADDRESS_MAX);
		if (++n > NODE_PLACES_MAX)
			return psprintf("at most %d addresses are allowed", NODE_PLACES_MAX);
		addresses += strlen(one);
	}
	return NULL;
}
