/*
 * host_port.c: parses addresses and lists of addresses (host_port.h).
 *
 * Invariants:
 * 1. Parsing the `text` of an accepted address gives the same address again.
 * 2. An accepted address and every error message consist of printable ASCII characters, so they are
 *    valid in every server encoding.
 */
#include "host_port.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define DIGITS "0123456789"
#define NAME_CHARACTERS DIGITS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ._-"
#define WHITE_SPACE " \t\r\n"
#define SEPARATORS "," WHITE_SPACE
#define PORT_MAX 65535
#define FORM "expected host or host:port, with an IPv6 address in brackets"
#define TOO_LONG "an address must be shorter than %d characters, including its port"

__attribute__((format(printf, 2, 3))) static bool reject(char why[HOST_PORT_WHY_BYTES],
														 const char *format, ...)
{
	va_list arguments;

	va_start(arguments, format);
	vsnprintf(why, HOST_PORT_WHY_BYTES, format, arguments);
	va_end(arguments);
	for (char *c = why; *c != '\0'; c++)
		if (*c < ' ' || *c > '~')
			*c = '?';
	return false;
}

static bool consists_of(const char *text, const char *characters)
{
	return text[strspn(text, characters)] == '\0';
}

/*
 * Copy the host to out->host, and point *port at the port, or set it to NULL. Returns false if the
 * text has none of the accepted forms.
 */
static bool split_address(const char *text, HostPort *out, const char **port)
{
	const char *host = text;
	size_t length = strcmp(text, "::") == 0 ? 2 : strcspn(text, ":");
	const char *rest = text + length;

	if (text[0] == '[')
	{
		host++;
		length = strcspn(host, "]");
		if (host[length] != ']')
			return false;
		rest = host + length + 1;
	}
	memcpy(out->host, host, length);
	*port = rest[0] == ':' ? rest + 1 : NULL;
	return rest[0] == '\0' || (rest[0] == ':' && strchr(rest + 1, ':') == NULL);
}

static bool parse_port(const char *text, uint16_t *port, char why[HOST_PORT_WHY_BYTES])
{
	unsigned long number = strtoul(text, NULL, 10);

	if (text[0] == '\0' || !consists_of(text, DIGITS))
		return reject(why, "\"%s\" is not a valid port number", text);
	if (number == 0 || number > PORT_MAX)
		return reject(why, "port %s is out of range (1 to %d)", text, PORT_MAX);
	*port = (uint16_t) number;
	return true;
}

static bool format_address(HostPort *address, char why[HOST_PORT_WHY_BYTES])
{
	char text[ND_ADDRESS_MAX + sizeof("[]:65535")];
	int length = snprintf(text, sizeof(text), strchr(address->host, ':') ? "[%s]:%u" : "%s:%u",
						  strcmp(address->host, "*") == 0 ? "0.0.0.0" : address->host,
						  (unsigned) address->port);

	if (length >= ND_ADDRESS_MAX)
		return reject(why, TOO_LONG, ND_ADDRESS_MAX);
	memcpy(address->text, text, (size_t) length + 1);
	return true;
}

bool host_port_parse_bound(const char *text, uint16_t default_port, HostPort *out,
						   char why[HOST_PORT_WHY_BYTES])
{
	char trimmed[ND_ADDRESS_MAX] = "";
	const char *port;
	size_t length;

	*out = (HostPort){.port = default_port};
	text += strspn(text, WHITE_SPACE);
	length = strlen(text);
	while (length > 0 && strchr(WHITE_SPACE, text[length - 1]) != NULL)
		length--;
	if (length >= ND_ADDRESS_MAX)
		return reject(why, TOO_LONG, ND_ADDRESS_MAX);
	text = memcpy(trimmed, text, length);
	if (strpbrk(text, SEPARATORS ";") != NULL)
		return reject(why, "expected a single address without spaces");
	if (!split_address(text, out, &port))
		return reject(why, FORM);
	if (out->host[0] == '\0')
		return reject(why, "the host is missing");
	if (strcmp(out->host, "*") != 0 &&
		!consists_of(out->host, strchr(out->host, ':') ? NAME_CHARACTERS ":%" : NAME_CHARACTERS))
		return reject(why, "\"%s\" is not a valid host name or IP address", out->host);
	/* The resolver would take "6543" for the IPv4 address 0.0.25.143. */
	if (port == NULL && consists_of(out->host, DIGITS) && !host_port_is_wildcard(out))
		return reject(why, "the host is missing");
	return (port == NULL || parse_port(port, &out->port, why)) && format_address(out, why);
}

bool host_port_parse(const char *text, uint16_t default_port, HostPort *out,
					 char why[HOST_PORT_WHY_BYTES])
{
	if (!host_port_parse_bound(text, default_port, out, why))
		return false;
	if (host_port_is_wildcard(out))
		return reject(why,
					  "\"%s\" is a wildcard address, but the other nodes need a specific address "
					  "to connect to",
					  out->host);
	return true;
}

static bool list_contains(const HostPortList *list, const HostPort *address)
{
	for (uint32_t i = 0; i < list->count; i++)
		if (strcasecmp(list->items[i].text, address->text) == 0)
			return true;
	return false;
}

bool host_port_parse_list(const char *text, HostPortList *out, char why[HOST_PORT_WHY_BYTES])
{
	out->count = 0;
	for (text += strspn(text, SEPARATORS); *text != '\0'; text += strspn(text, SEPARATORS))
	{
		size_t length = strcspn(text, SEPARATORS);
		char item[ND_ADDRESS_MAX] = "";
		char cause[HOST_PORT_WHY_BYTES];
		HostPort address;

		if (length >= sizeof(item))
			return reject(why, TOO_LONG, ND_ADDRESS_MAX);
		memcpy(item, text, length);
		text += length;
		if (!host_port_parse(item, HOST_PORT_DEFAULT, &address, cause))
			return reject(why, "\"%s\" cannot be the address of a node: %s", item, cause);
		if (list_contains(out, &address))
			continue;
		if (out->count == HOST_PORT_LIST_MAX)
			return reject(why, "at most %d addresses are allowed", HOST_PORT_LIST_MAX);
		out->items[out->count++] = address;
	}
	return true;
}

bool host_port_is_wildcard(const HostPort *address)
{
	return strcmp(address->host, "*") == 0 || consists_of(address->host, "0.:");
}

bool host_port_is_loopback(const HostPort *address)
{
	return (strncmp(address->host, "127.", 4) == 0 && consists_of(address->host, DIGITS ".")) ||
		   strcmp(address->host, "::1") == 0 || strcasecmp(address->host, "localhost") == 0;
}
