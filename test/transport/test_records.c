/*
 * test_records.c: the shared record layer delivers only whole, authentic records, once and in order.
 * test/t/435_channels.py runs it against OpenSSL.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "../../src/transport/tls_records.h"

#define TEXT "a row"
#define WIRE_BYTES (TLS_RECORD_BYTES - TLS_CONTENT_BYTES + sizeof TEXT)
#define TEST(name) cmocka_unit_test_setup_teardown(name, connect_ends, close_ends)

static TlsTraffic traffic;
static TlsRecords sender, receiver;
static char content[TLS_CONTENT_BYTES];
static uint8_t wire[WIRE_BYTES]; /* the first record, which has not been delivered */

static int connect_ends(void **state)
{
	int fds[2];

	(void) state;
	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, fds), 0);
	assert_true(tls_records_derive_key((uint8_t[TLS_SECRET_BYTES]){1}, &traffic.sending));
	traffic.receiving = traffic.sending;
	sender = (TlsRecords){.traffic = &traffic, .fd = fds[0]};
	receiver = (TlsRecords){.traffic = &traffic, .fd = fds[1]};
	assert_int_equal(tls_records_send(&sender, TEXT, sizeof TEXT), sizeof TEXT);
	assert_int_equal(read(receiver.fd, wire, sizeof wire), sizeof wire);
	return 0;
}

static int close_ends(void **state)
{
	(void) state;
	return close(sender.fd) | close(receiver.fd);
}

/* Returns the length of the content, or the negated errno. */
static ssize_t deliver_bytes(const uint8_t *bytes, size_t len)
{
	bool has_more;
	ssize_t n;

	assert_int_equal(write(sender.fd, bytes, len), len);
	n = tls_records_receive(&receiver, content, &has_more);
	return n < 0 ? -errno : n;
}

static void test_a_record_arrives_in_pieces_and_only_once(void **state)
{
	(void) state;
	for (size_t i = 0; i < sizeof wire - 1; i++)
		assert_int_equal(deliver_bytes(wire + i, 1), -EAGAIN);
	assert_int_equal(deliver_bytes(wire + sizeof wire - 1, 1), sizeof TEXT);
	assert_string_equal(content, TEXT);
	assert_int_equal(deliver_bytes(wire, sizeof wire), -EPROTO);
}

static void test_no_damaged_record_is_accepted(void **state)
{
	(void) state;
	for (size_t bit = 0; bit < 8 * sizeof wire; bit++)
	{
		wire[bit / 8] ^= (uint8_t) (1 << bit % 8);
		assert_true(deliver_bytes(wire, sizeof wire) < 0);
		wire[bit / 8] ^= (uint8_t) (1 << bit % 8);
		receiver.unread_len = traffic.receiving.sequence = 0;
	}
	assert_int_equal(deliver_bytes(wire, sizeof wire), sizeof TEXT);
}

static void test_a_full_socket_takes_a_record_in_pieces(void **state)
{
	char large[TLS_CONTENT_BYTES];
	int retries = 0;

	(void) state;
	memset(large, 'x', sizeof large);
	assert_int_equal(deliver_bytes(wire, sizeof wire), sizeof TEXT);
	assert_int_equal(setsockopt(sender.fd, SOL_SOCKET, SO_SNDBUF, &(int){1}, sizeof(int)), 0);
	for (; tls_records_send(&sender, large, sizeof large) < 0; retries++)
	{
		assert_int_equal(errno, EAGAIN);
		assert_int_equal(deliver_bytes(wire, 0), -EAGAIN);
	}
	assert_true(retries > 0);
	assert_int_equal(deliver_bytes(wire, 0), sizeof large);
	assert_memory_equal(content, large, sizeof large);
}

static void test_a_worn_key_is_not_used(void **state)
{
	(void) state;
	traffic.sending.sequence = (1U << 24) - 1;
	assert_int_equal(tls_records_send(&sender, TEXT, sizeof TEXT), sizeof TEXT);
	assert_int_equal(tls_records_send(&sender, TEXT, sizeof TEXT), -1);
	assert_int_equal(errno, EPROTO);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_a_record_arrives_in_pieces_and_only_once),
		TEST(test_no_damaged_record_is_accepted),
		TEST(test_a_full_socket_takes_a_record_in_pieces),
		TEST(test_a_worn_key_is_not_used),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
