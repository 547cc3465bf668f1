/*
 * fuzz_host_port.c: any text as an address to bind and as a seed list. An accepted address parses
 * to itself again, and a rejected one gets a printable cause.
 */
#include "../../src/node/host_port.h"

#include "fuzz.h"

static void check_printable(const char *text)
{
	MUST(text[0] != '\0');
	for (; *text != '\0'; text++)
		MUST(*text >= ' ' && *text <= '~');
}

static void check_accepted(const HostPort *address)
{
	HostPort again;
	char why[HOST_PORT_WHY_BYTES];

	check_printable(address->text);
	MUST(host_port_parse_bound(address->text, 1, &again, why));
	MUST(strcmp(again.text, address->text) == 0 && again.port == address->port && again.port > 0);
	MUST(host_port_is_wildcard(&again) == host_port_is_wildcard(address));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char *text = calloc(size + 1, 1);
	char why[HOST_PORT_WHY_BYTES];
	HostPort address;
	HostPortList list;

	MUST(text != NULL);
	if (size > 0)
		memcpy(text, data, size);
	if (host_port_parse_bound(text, HOST_PORT_DEFAULT, &address, why))
		check_accepted(&address);
	else
		check_printable(why);
	if (host_port_parse_list(text, &list, why))
		for (uint32_t i = 0; i < list.count; i++)
		{
			check_accepted(&list.items[i]);
			MUST(!host_port_is_wildcard(&list.items[i]));
		}
	else
		check_printable(why);
	free(text);
	return 0;
}
