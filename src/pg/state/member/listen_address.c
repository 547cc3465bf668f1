/*
 * listen_address.c: derives this node's addresses from nodedb.listen and nodedb.advertise, and
 * validates them as the other nodes will use them (listen_address.h).
 */
#include "listen_address.h"

#include "node/host_port.h"

#include "lib/stringinfo.h"
#include "utils/guc.h"

#include <netdb.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

static bool is_advertise_set(void)
{
	return nodedb_advertise != NULL && nodedb_advertise[0] != '\0';
}

static const char *listen_in_effect(void)
{
	return nodedb_shared->listen[0] != '\0' ? nodedb_shared->listen : nodedb_listen;
}

void listen_address_pin(bool is_running)
{
	const char *value = is_running ? pstrdup(listen_in_effect()) : "";

	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	strlcpy(nodedb_shared->listen, value, sizeof(nodedb_shared->listen));
	LWLockRelease(nodedb_shared->status_lock);
}

bool listen_address_needs_restart(void)
{
	return strcmp(listen_in_effect(), nodedb_listen) != 0;
}

bool listen_address_check_advertise(char **value, void **extra, GucSource source)
{
	HostPort address;
	char why[HOST_PORT_WHY_BYTES];

	/* The default port is not known yet, so leave room for the longest one. */
	if (*value == NULL || **value == '\0' || host_port_parse(*value, UINT16_MAX, &address, why))
		return true;
	GUC_check_errdetail("This cannot be the address of a node: %s.", why);
	return false;
}

static bool parse_bound(HostPort *out, char why[HOST_PORT_WHY_BYTES])
{
	return host_port_parse_bound(listen_in_effect(), HOST_PORT_DEFAULT, out, why);
}

static bool parse_advertised(HostPort *out, char why[HOST_PORT_WHY_BYTES])
{
	HostPort bound;

	return parse_bound(&bound, why) &&
		   host_port_parse(is_advertise_set() ? nodedb_advertise : listen_in_effect(), bound.port,
						   out, why);
}

const char *listen_address_bound(void)
{
	static HostPort address;
	char why[HOST_PORT_WHY_BYTES];

	return parse_bound(&address, why) ? address.text : listen_in_effect();
}

const char *listen_address_advertised(void)
{
	static HostPort address;
	char why[HOST_PORT_WHY_BYTES];

	return parse_advertised(&address, why) ? address.text : listen_in_effect();
}

static bool advertises_loopback(HostPort *address)
{
	char why[HOST_PORT_WHY_BYTES];

	return parse_advertised(address, why) && host_port_is_loopback(address);
}

bool listen_address_is_loopback(void)
{
	HostPort address;
	char why[HOST_PORT_WHY_BYTES];

	return parse_bound(&address, why) && host_port_is_loopback(&address) &&
		   advertises_loopback(&address);
}

/* ---- problems ---- */

static char *setting_problem(bool is_advertise, const char *why)
{
	return psprintf("%s = \"%s\" cannot be the address of a node: %s",
					is_advertise ? "nodedb.advertise" : "nodedb.listen",
					is_advertise ? nodedb_advertise : listen_in_effect(), why);
}

static char *loopback_problem(const HostPort *own, const HostPort *other)
{
	return setting_problem(is_advertise_set(),
						   psprintf("\"%s\" is reachable only from this machine, but \"%s\" is a "
									"different machine",
									own->host, other->host));
}

char *listen_address_problem(void)
{
	HostPort address;
	char why[HOST_PORT_WHY_BYTES];

	/* The check hook has accepted nodedb.advertise, so only nodedb.listen can be at fault. */
	return parse_advertised(&address, why) ? NULL : setting_problem(false, why);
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

static bool is_loopback_socket(const struct sockaddr *address)
{
	if (address->sa_family == AF_INET6)
		return IN6_IS_ADDR_LOOPBACK(&((const struct sockaddr_in6 *) address)->sin6_addr);
	return ntohl(((const struct sockaddr_in *) address)->sin_addr.s_addr) >> IN_CLASSA_NSHIFT ==
		   IN_LOOPBACKNET;
}

/* Debian maps a machine's own name to 127.0.1.1, so the setting looks reachable but is not. */
static char *loopback_name_problem(void)
{
	struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
	struct addrinfo *found = NULL;
	HostPort bound;
	char why[HOST_PORT_WHY_BYTES];
	bool only_loopback = true;

	if (!parse_bound(&bound, why) || host_port_is_wildcard(&bound) ||
		host_port_is_loopback(&bound) || getaddrinfo(bound.host, NULL, &hints, &found) != 0)
		return NULL;
	for (struct addrinfo *a = found; a != NULL; a = a->ai_next)
		only_loopback &= is_loopback_socket(a->ai_addr);
	freeaddrinfo(found);
	return only_loopback ? setting_problem(false, psprintf("this machine resolves \"%s\" to a "
														   "loopback address, which other "
														   "machines cannot reach",
														   bound.host))
						 : NULL;
}

void listen_address_check_first_node(void)
{
	char *problem = loopback_name_problem();

	if (problem != NULL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("%s", problem),
						errhint("Use this machine's IP address, or correct /etc/hosts. For a "
								"cluster on one machine, use 127.0.0.1.")));
}

/* Does another process on this machine listen at the address? */
static bool is_occupied(const HostPort *address)
{
	struct addrinfo hints = {.ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM};
	struct addrinfo *found = NULL;
	bool occupied = false;
	int on = 1;

	if (getaddrinfo(address->host, psprintf("%u", address->port), &hints, &found) != 0)
		return false;
	for (struct addrinfo *a = found; a != NULL && !occupied; a = a->ai_next)
	{
		int fd = socket(a->ai_family, a->ai_socktype | SOCK_CLOEXEC, a->ai_protocol);

		if (fd < 0)
			continue;
		occupied = setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) == 0 &&
				   bind(fd, a->ai_addr, a->ai_addrlen) != 0 && errno == EADDRINUSE;
		close(fd);
	}
	freeaddrinfo(found);
	return occupied;
}

/* An address of another machine can be right behind NAT, so it gets only a warning. */
void listen_address_check_restored(void)
{
	HostPort advertised;
	char why[HOST_PORT_WHY_BYTES];
	bool occupied;

	if (!is_advertise_set() || !parse_advertised(&advertised, why))
		return;
	occupied = is_occupied(&advertised);
	if (occupied || !is_local_address(advertised.host))
		ereport(
			occupied ? ERROR : WARNING,
			(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
			 errmsg("nodedb.advertise = \"%s\" may be the address of the node that was backed up",
					nodedb_advertise),
			 occupied ? errdetail("Another process listens at this address.")
					  : errdetail("This address does not belong to this machine."),
			 errhint("Reset or correct nodedb.advertise, and reload the configuration. If it "
					 "names a proxy for this server, you can set it again afterward.")));
}

char *listen_address_problem_with(const char *seeds)
{
	HostPort own;
	HostPortList list;
	char why[HOST_PORT_WHY_BYTES];
	char *name_problem = loopback_name_problem();

	if ((name_problem == NULL && !advertises_loopback(&own)) ||
		!host_port_parse_list(seeds, &list, why))
		return listen_address_problem();
	for (uint32 i = 0; i < list.count; i++)
		if (!host_port_is_loopback(&list.items[i]) && !is_local_address(list.items[i].host))
			return name_problem != NULL ? name_problem : loopback_problem(&own, &list.items[i]);
	return NULL;
}

char *listen_address_problem_among(void)
{
	HostPort own;
	HostPort other;
	char why[HOST_PORT_WHY_BYTES];

	if (!advertises_loopback(&own))
		return listen_address_problem();
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];

		if (m->node != nodedb_shared->self &&
			host_port_parse_bound(m->address, HOST_PORT_DEFAULT, &other, why) &&
			!host_port_is_loopback(&other))
			return loopback_problem(&own, &other);
	}
	return NULL;
}

/* ---- lists ---- */

char *listen_address_problem_list(const char *addresses)
{
	HostPortList list;
	char why[HOST_PORT_WHY_BYTES];

	return host_port_parse_list(addresses, &list, why) ? NULL : pstrdup(why);
}

char *listen_address_complete_list(const char *addresses)
{
	HostPortList list;
	StringInfoData out;
	char why[HOST_PORT_WHY_BYTES];

	initStringInfo(&out);
	if (host_port_parse_list(addresses, &list, why))
		for (uint32 i = 0; i < list.count; i++)
			appendStringInfo(&out, "%s%s", i > 0 ? "," : "", list.items[i].text);
	return out.data;
}

char *listen_address_check_seeds(const char *seeds)
{
	char *problem = listen_address_problem_list(seeds);
	char *complete = listen_address_complete_list(seeds);

	if (complete[0] == '\0')
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid seed: %s",
							   problem != NULL ? problem : "the list of addresses is empty"),
						errhint("Pass the addresses of one or more nodes, separated by commas, "
								"such as '10.0.0.1, 10.0.0.2:7000'. The port defaults to %d.",
								HOST_PORT_DEFAULT)));
	return complete;
}
