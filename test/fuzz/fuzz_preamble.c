/*
 * fuzz_preamble.c: arbitrary bytes as the start of a connection and as a TLS server name. Both
 * sides must negotiate the same security, and a side that needs TLS must never get plaintext.
 */
#include "../../src/transport/preamble.h"

#include "fuzz.h"

static bool needs_tls(const Preamble *preamble)
{
	return preamble->certificate || (preamble->flags & PREAMBLE_REQUIRES_TLS) != 0;
}

static void check_negotiation(const uint8_t *data)
{
	Preamble dialer = preamble_read(data);
	Preamble listener = preamble_read(data + PREAMBLE_BYTES);
	uint8_t bytes[PREAMBLE_BYTES];
	Security by_dialer;
	Security by_listener;
	bool good = preamble_negotiate(&dialer, &listener, true, &by_dialer) == NULL;

	MUST(good == (preamble_negotiate(&listener, &dialer, false, &by_listener) == NULL));
	MUST(by_dialer == by_listener);
	if (good && by_dialer == SECURITY_NONE)
		MUST(!needs_tls(&dialer) && !needs_tls(&listener) && !(dialer.flags & PREAMBLE_JOIN_KEY));
	preamble_write(&dialer, bytes);
	listener = preamble_read(bytes);
	MUST(listener.certificate == dialer.certificate && listener.flags == dialer.flags);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char name[2 * SERVER_NAME_BYTES] = "";
	NdNodeId node;

	MUST(preamble_describe_other(data, size) != NULL);
	if (size >= 2 * (size_t) PREAMBLE_BYTES)
		check_negotiation(data);
	if (size > 0)
		memcpy(name, data, size < sizeof name ? size : sizeof name - 1);
	node = server_name_read(name);
	server_name_write(node, name);
	MUST(server_name_read(name) == node);
	return 0;
}
