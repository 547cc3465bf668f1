/*
 * tcp_http2.c: checks the sizes in an incoming HTTP/2 connection (tcp_http2.h).
 */
#include "tcp_http2.h"

#define PREFACE_BYTES 24 /* what a client sends before its first frame */
#define TYPE_DATA 0
#define TYPE_CONTINUATION 9
#define FLAG_PADDED 8
#define OTHER_FRAME_BYTES_MAX 16384
#define PREFIX_BYTES 5 /* a compression flag, and the size in big-endian order */

Http2Scanner http2_scanner(bool dialed)
{
	return (Http2Scanner){.frame_left = dialed ? 0 : PREFACE_BYTES};
}

static uint32_t big_endian(const uint8_t *bytes, unsigned n)
{
	uint32_t value = 0;

	for (unsigned i = 0; i < n; i++)
		value = value << 8 | bytes[i];
	return value;
}

static bool begin_frame(Http2Scanner *s)
{
	uint8_t type = s->header[3];
	uint32_t stream = big_endian(s->header + 5, 4);

	s->header_len = 0;
	s->frame_left = big_endian(s->header, 3);
	s->is_data = type == TYPE_DATA;
	if (!s->is_data)
		return type != TYPE_CONTINUATION && s->frame_left <= OTHER_FRAME_BYTES_MAX;
	if (s->prefix_len > 0 && stream != s->stream)
		return false;
	s->stream = stream;
	return (s->header[4] & FLAG_PADDED) == 0;
}

static bool scan_prefix(Http2Scanner *s, uint8_t byte, uint32_t bytes_max, bool is_stream)
{
	if (s->prefix_len++ == 0)
		return byte == 0 && (is_stream || s->messages == 0);
	s->message_left = s->message_left << 8 | byte;
	return s->message_left <= bytes_max;
}

bool http2_scan(Http2Scanner *s, const uint8_t *data, size_t len, uint32_t bytes_max,
				bool is_stream)
{
	for (size_t at = 0; at < len;)
	{
		uint32_t n = len - at < s->frame_left ? (uint32_t) (len - at) : s->frame_left;

		if (n == 0)
		{
			s->header[s->header_len++] = data[at++];
			if (s->header_len == HTTP2_HEADER_BYTES && !begin_frame(s))
				return false;
			continue;
		}
		if (s->is_data && s->prefix_len < PREFIX_BYTES)
		{
			n = 1;
			if (!scan_prefix(s, data[at], bytes_max, is_stream))
				return false;
		}
		else if (s->is_data)
		{
			n = n < s->message_left ? n : s->message_left;
			s->message_left -= n;
		}
		if (s->prefix_len == PREFIX_BYTES && s->message_left == 0)
		{
			s->prefix_len = 0;
			s->messages++;
		}
		s->frame_left -= n;
		at += n;
	}
	return true;
}
