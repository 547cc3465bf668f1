/*
 * tcp_http2.h: checks the sizes in an incoming HTTP/2 connection before gRPC receives its bytes.
 *
 * gRPC stores a whole message before it compares the size with its limit. This scanner follows the
 * frame headers (RFC 9113, section 4.1) and the prefixes of gRPC's messages instead. It refuses what
 * no release sends: padding, continued headers, compression and interleaved messages.
 */
#ifndef ND_TCP_HTTP2_H
#define ND_TCP_HTTP2_H

#include "../core/base/base.h"

#define HTTP2_HEADER_BYTES 9

typedef struct Http2Scanner
{
	uint8_t header[HTTP2_HEADER_BYTES];
	unsigned header_len;
	uint32_t frame_left; /* of the current frame's payload */
	bool is_data;
	uint32_t stream; /* of the last DATA frame */
	unsigned prefix_len;
	uint32_t message_left; /* the announced size, while the prefix is read */
	uint32_t messages;	   /* complete ones; the caller subtracts those that gRPC has delivered */
} Http2Scanner;

Http2Scanner http2_scanner(bool dialed);

/*
 * Scan the next bytes. Returns false if a message is longer than bytes_max or if the framing is
 * refused. Unless `is_stream` is set, a message may begin only while `messages` is 0.
 */
bool http2_scan(Http2Scanner *s, const uint8_t *data, size_t len, uint32_t bytes_max,
				bool is_stream);

#endif
