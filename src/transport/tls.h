/*
 * tls.h: OpenSSL on a nonblocking socket between two nodes.
 *
 * Both sides present a certificate from the same CA. It must contain TLS_NAME as a DNS name, or as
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
	TLS_READS, /* continue when the socket is readable */
	TLS_WRITES,
	TLS_FAILED
} TlsResult;

/*
 * Create a context from the last valid contents of the files. Returns NULL on failure. The files
 * must outlive the context.
 */
SSL_CTX *tls_context_new(const TlsFiles *files);
/* Prepare a handshake. Returns NULL if memory runs out. The caller still owns the socket. */
SSL *tls_begin(SSL_CTX *context, int fd, bool dialled);
TlsResult tls_go_on(SSL *ssl, char *why, size_t why_len);
/* As recv(2) and send(2): -1 with EAGAIN, or another errno. */
ssize_t tls_receive(SSL *ssl, void *data, size_t len);
ssize_t tls_send(SSL *ssl, const void *data, size_t len);

#endif
