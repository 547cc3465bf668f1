/*
 * test_wire_copy.c: node copy messages survive encoding and decoding. Truncated or altered messages
 * are refused, and so are paths outside the copy's directory.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <stdio.h>
#include <string.h>
#include <cmocka.h>

#include "../../src/core/wire/wire_copy.h"

static const WireCopyMessage pieces_message = {
	.kind = WIRE_COPY_PIECES, .key = {1, 2, 3}, .node = 7, .total = UINT64_C(1) << 40};

static void put_three(NdBuf *out)
{
	nd_buf_init(out);
	wire_copy_put(out, &pieces_message);
	wire_copy_put_piece(out, &(WireCopyPiece){.kind = WIRE_COPY_DIRECTORY, .path = "base/5"});
	wire_copy_put_piece(out, &(WireCopyPiece){.kind = WIRE_COPY_DATA,
											  .path = "base/5/1259",
											  .offset = UINT64_C(5) << 30,
											  .len = 4,
											  .data = (const uint8_t *) "page"});
	wire_copy_put_piece(
		out, &(WireCopyPiece){.kind = WIRE_COPY_HOLE, .path = "base/6/1259", .len = 8192});
	assert_false(out->failed);
}

static void test_round_trip(void **state)
{
	WireCopyMessage m;
	WireCopyPiece p;
	NdReader r;
	NdBuf b;

	(void) state;
	put_three(&b);
	assert_int_equal(wire_copy_get(b.data, b.len, &m, &r), ND_OK);
	assert_int_equal(m.kind, WIRE_COPY_PIECES);
	assert_memory_equal(m.key, pieces_message.key, sizeof(m.key));
	assert_int_equal(m.node, 7);
	assert_true(m.total == pieces_message.total);
	assert_int_equal(wire_copy_get_piece(&r, &p), ND_OK);
	assert_int_equal(p.kind, WIRE_COPY_DIRECTORY);
	assert_string_equal(p.path, "base/5");
	assert_int_equal(wire_copy_get_piece(&r, &p), ND_OK);
	assert_int_equal(p.kind, WIRE_COPY_DATA);
	assert_true(p.offset == UINT64_C(5) << 30);
	assert_int_equal(p.len, 4);
	assert_memory_equal(p.data, "page", 4);
	assert_int_equal(wire_copy_get_piece(&r, &p), ND_OK);
	assert_int_equal(p.kind, WIRE_COPY_HOLE);
	assert_int_equal(p.len, 8192);
	assert_int_equal(wire_copy_get_piece(&r, &p), ND_NOTFOUND);
	nd_buf_free(&b);
}

static void test_answer(void **state)
{
	WireCopyMessage m = {.kind = WIRE_COPY_ANSWER, .verdict = WIRE_COPY_LATER, .text = "no space"};
	WireCopyMessage got;
	NdReader r;
	NdBuf b;

	(void) state;
	nd_buf_init(&b);
	wire_copy_put(&b, &m);
	assert_int_equal(wire_copy_get(b.data, b.len, &got, &r), ND_OK);
	assert_int_equal(got.verdict, WIRE_COPY_LATER);
	assert_string_equal(got.text, "no space");
	b.data[8] = WIRE_COPY_VERSION + 1;
	assert_int_equal(wire_copy_get(b.data, b.len, &got, &r), ND_VERSION);
	nd_buf_free(&b);
}

/*
 * However much is missing at the end: never more pieces than came whole, and no read past it (the
 * sanitizer looks on).
 */
static void test_cut_off(void **state)
{
	WireCopyMessage m;
	WireCopyPiece p;
	NdReader r;
	NdBuf b;

	(void) state;
	put_three(&b);
	for (size_t len = 0; len < b.len; len++)
	{
		uint8_t *copy = malloc(len + 1);
		int n = 0;
		NdStatus status = ND_OK;

		memcpy(copy, b.data, len);
		if (wire_copy_get(copy, len, &m, &r) == ND_OK)
			while ((status = wire_copy_get_piece(&r, &p)) == ND_OK)
				n++;
		assert_in_range(n, 0, 2);
		assert_true(status == ND_OK || status == ND_INVALID || status == ND_NOTFOUND);
		free(copy);
	}
	nd_buf_free(&b);
}

static void test_paths(void **state)
{
	static const struct
	{
		const char *path;
		NdStatus status;
	} cases[] = {
		{"base", ND_OK},
		{"base/1/2619_fsm.1", ND_OK},
		{"..a/b..", ND_OK},
		{"", ND_INVALID},
		{"/etc/passwd", ND_INVALID},
		{"..", ND_INVALID},
		{"base/../../x", ND_INVALID},
		{"base/..", ND_INVALID},
		{"base//x", ND_INVALID},
		{"base/", ND_INVALID},
		{"./base", ND_INVALID},
	};

	(void) state;
	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
	{
		WireCopyPiece p = {.kind = WIRE_COPY_DIRECTORY};
		WireCopyPiece got;
		NdReader r;
		NdBuf b;

		snprintf(p.path, sizeof(p.path), "%s", cases[i].path);
		nd_buf_init(&b);
		wire_copy_put_piece(&b, &p);
		nd_reader_init(&r, b.data, b.len);
		if (wire_copy_get_piece(&r, &got) != cases[i].status)
			fail_msg("path \"%s\"", cases[i].path);
		nd_buf_free(&b);
	}
}

/* What is said of a length must not be believed. */
static void test_lengths(void **state)
{
	WireCopyPiece p = {.kind = WIRE_COPY_HOLE, .path = "x", .offset = INT64_MAX, .len = 1};
	WireCopyPiece got;
	NdReader r;
	NdBuf b;

	(void) state;
	nd_buf_init(&b);
	wire_copy_put_piece(&b, &p);
	nd_reader_init(&r, b.data, b.len);
	assert_int_equal(wire_copy_get_piece(&r, &got), ND_INVALID);
	nd_buf_reset(&b);
	nd_buf_u8(&b, WIRE_COPY_DATA);
	nd_buf_varint(&b, 1);
	nd_buf_u8(&b, 'x');
	nd_buf_varint(&b, 0);
	nd_buf_varint(&b, INT64_MAX);
	nd_reader_init(&r, b.data, b.len);
	assert_int_equal(wire_copy_get_piece(&r, &got), ND_INVALID);
	nd_buf_free(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_round_trip), cmocka_unit_test(test_answer),
		cmocka_unit_test(test_cut_off),	   cmocka_unit_test(test_paths),
		cmocka_unit_test(test_lengths),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
