/*
 * fuzz_backends.c: passes arbitrary bytes to wire_backends_decode(). An accepted message fits the
 * mailbox, lets paging advance, and encodes to the same bytes.
 */
#include "../../src/core/wire/wire_backends.h"

#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	WireBackendsMessage message;
	WireBackend backend;
	int32_t last_pid = 0;
	NdBuf again;

	if (wire_backends_decode(data, size, &message) != ND_OK)
		return 0;
	MUST(size <= (wire_backends_is_request(message.kind) ? WIRE_BACKENDS_REQUEST_BYTES_MAX
														 : WIRE_BACKENDS_REPLY_BYTES_MAX));
	MUST(message.pid > 0 ||
		 (message.kind != WIRE_BACKENDS_CANCEL && message.kind != WIRE_BACKENDS_TERMINATE));
	nd_buf_init(&again);
	wire_backends_put(&again, &message);
	while (wire_backends_next(&message, &backend))
	{
		MUST(backend.pid > last_pid);
		last_pid = backend.pid;
		wire_backends_put_backend(&again, &backend);
	}
	MUST(message.kind != WIRE_BACKENDS_PAGE || last_pid > 0);
	MUST(!again.failed && again.len == size && memcmp(again.data, data, size) == 0);
	nd_buf_free(&again);
	return 0;
}
