/*
 * tls.h: OpenSSL on a socket that does not block, between two nodes.
 *
 * Both sides present a certificate of the same authority that bears TLS_NAME: as a DNS name, or as
 * the common name if it has no DNS names.
 */
#ifndef ND_TLS_H
#define ND_TLS_H

#include <openssl/types.h>
#include <sys/types.h>

#include "tls_files.h"

typedef enum TlsResult
{
	TLS_DONE,
	TLS_READS, /* goes on when the socket can be read */
	TLS_WRITES,
	TLS_FAILED
} TlsResult;

/* With what the files held when they were last good; NULL: it cannot be used. The files must
 * outlive the context. */
SSL_CTX *tls_context_new(const TlsFiles *files);
/* A handshake is to begin; NULL: no memory. The socket stays the caller's. */
SSL *tls_begin(SSL_CTX *context, int fd, bool dialled);
TlsResult tls_go_on(SSL *ssl, char *why, size_t why_len);
/* As recv(2) and send(2): -1 with EAGAIN, or another errno. */
ssize_t tls_receive(SSL *ssl, void *data, size_t len);
ssize_t tls_send(SSL *ssl, const void *data, size_t len);

#endif
