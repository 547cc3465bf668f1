/*
 * grpc_handshake.c: the greeting (hello.h) as one metadata entry in each direction, before the first message.
 */
#include "grpc_internal.h"

#include <string.h>

#define HELLO_KEY "nodedb-hello"

grpc_metadata transport__hello_metadata(const Item *hello)
{
	grpc_metadata md;

	memset(&md, 0, sizeof md);
	md.key = grpc_slice_from_static_string(HELLO_KEY);
	md.value = grpc_slice_from_copied_buffer((const char *) hello->data, hello->len);
	return md;
}

grpc_slice transport__hello_read(const grpc_metadata_array *metadata)
{
	for (size_t i = 0; i < metadata->count; i++)
		if (grpc_slice_str_cmp(metadata->metadata[i].key, HELLO_KEY) == 0)
			return metadata->metadata[i].value;
	return grpc_empty_slice();
}
