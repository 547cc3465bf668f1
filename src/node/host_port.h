/*
 * host_port.h: parses the addresses that administrators write: "host", "host:port", "[v6]" and
 * "[v6]:port", alone or in a list. White space around an address is ignored. Nothing here resolves
 * a name.
 */
#ifndef ND_HOST_PORT_H
#define ND_HOST_PORT_H

#include "../core/wire/wire.h"

#define HOST_PORT_DEFAULT 6543
#define HOST_PORT_LIST_MAX 16
#define HOST_PORT_WHY_BYTES 400

typedef struct HostPort
{
	char host[ND_ADDRESS_MAX]; /* without brackets */
	uint16_t port;
	char text[ND_ADDRESS_MAX]; /* "host:port" or "[v6]:port", as the transport expects it */
} HostPort;

typedef struct HostPortList
{
	uint32_t count;
	HostPort items[HOST_PORT_LIST_MAX];
} HostPortList;

/*
 * Parse an address to listen on. The wildcard "*" becomes "0.0.0.0", for which the transport binds
 * all IPv4 and IPv6 addresses. Returns false if the text is invalid. `why` then holds the cause as
 * a lowercase clause.
 */
bool host_port_parse_bound(const char *text, uint16_t default_port, HostPort *out,
						   char why[HOST_PORT_WHY_BYTES]);

/* The same for an address to connect to, which cannot be a wildcard. */
bool host_port_parse(const char *text, uint16_t default_port, HostPort *out,
					 char why[HOST_PORT_WHY_BYTES]);

/*
 * Parse addresses to connect to, separated by commas or white space. The list may be empty, and
 * repeated addresses are dropped. On failure, `why` names the invalid address.
 */
bool host_port_parse_list(const char *text, HostPortList *out, char why[HOST_PORT_WHY_BYTES]);

bool host_port_is_wildcard(const HostPort *address);
bool host_port_is_loopback(const HostPort *address);

#endif
