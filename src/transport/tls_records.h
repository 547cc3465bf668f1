/*
 * tls_records.h: the record layer of TLS 1.3 (RFC 8446, section 5), for a connection that several
 * processes use in turn.
 *
 * OpenSSL cannot hand a connection to another process. So, as with kernel TLS, it makes the
 * handshake, and the traffic keys then leave it. The other end remains an ordinary OpenSSL connection.
 *
 * Invariants:
 * 1. A sequence number advances before it is used, so no nonce is repeated, even after a failure.
 * 2. Any record other than authentic application data is an error, after which the caller must close
 *    the connection. So is a key that has reached its limit of records.
 */
#ifndef ND_TLS_RECORDS_H
#define ND_TLS_RECORDS_H

#include <stdint.h>
#include <sys/types.h>

#define TLS_RECORDS_SUITE "TLS_AES_128_GCM_SHA256"
#define TLS_SECRET_BYTES 32
#define TLS_CONTENT_BYTES 16384
#define TLS_RECORD_BYTES (5 + TLS_CONTENT_BYTES + 1 + 16) /* with the header, type and tag */

typedef struct TlsTrafficKey
{
	uint8_t key[16];
	uint8_t iv[12];
	uint32_t sequence; /* of the next record */
} TlsTrafficKey;

/* This has no pointers, so it can be in shared memory. */
typedef struct TlsTraffic
{
	TlsTrafficKey sending;
	TlsTrafficKey receiving;
} TlsTraffic;

/* One process's turn. Another process can continue only if both lengths are 0. */
typedef struct TlsRecords
{
	TlsTraffic *traffic;
	int fd;
	size_t unsent_len;
	size_t unread_len;
	uint8_t unsent[TLS_RECORD_BYTES];
	uint8_t unread[TLS_RECORD_BYTES];
} TlsRecords;

bool tls_records_derive_key(const uint8_t secret[TLS_SECRET_BYTES], TlsTrafficKey *key);
/* As send(2), but all or nothing. After EAGAIN, the next call must have the same bytes. */
ssize_t tls_records_send(TlsRecords *records, const void *content, size_t len);
/* As recv(2), for one record. *has_more is set if the next one may have left the socket. */
ssize_t tls_records_receive(TlsRecords *records, char content[TLS_CONTENT_BYTES], bool *has_more);

#endif
