/*
 * tls.h: OpenSSL on a nonblocking socket between two nodes.
 *
 * A handshake proves that the peer has a certificate of the CA, some node key, or the join key.
 * The caller must then check the certificate's names or the key's fingerprint (tcp_trust.c).
 */
#ifndef ND_TLS_H
#define ND_TLS_H

#include <openssl/types.h>
#include <sys/types.h>

#include "tls_files.h"
#include "transport.h"

typedef enum TlsResult
{
	TLS_DONE,
	TLS_READS, /* continue when the socket is readable */
	TLS_WRITES,
	TLS_CLOSED, /* the connection ended */
	TLS_FAILED
} TlsResult;

/*
 * Create a context from the last valid contents of the files. The files must outlive the
 * context. Returns NULL with a message in `error` on failure.
 */
SSL_CTX *tls_context_new(const TlsFiles *files, char *error, size_t error_len);
/* Create a context that presents this node key and accepts any key from the peer. */
SSL_CTX *tls_context_for_node_key(EVP_PKEY *key);
/*
 * Create a context that uses the current join key in *trust as a TLS 1.3 external pre-shared key,
 * with an ephemeral key exchange. *trust must outlive the context.
 */
SSL_CTX *tls_context_for_join_key(const TransportTrust *trust);
/* Prepare a handshake. Returns NULL if memory runs out. The caller still owns the socket. */
SSL *tls_begin(SSL_CTX *context, int fd, bool dialled);
/*
 * Offer this join key instead of the context's. It must stay valid during the handshake. Returns
 * false if memory runs out.
 */
bool tls_use_join_key(SSL *ssl, const uint8_t *join_key);
/* Make a dialer's handshake acceptable to a gRPC server. Returns false if memory runs out. */
bool tls_ask_for_grpc(SSL *ssl);
TlsResult tls_go_on(SSL *ssl, char *why, size_t why_len);
/* Describe the failure that tls_receive() has just reported as EPROTO. */
void tls_explain_failure(SSL *ssl, char *why, size_t why_len);
/* As recv(2) and send(2): -1 with EAGAIN, or another errno. */
ssize_t tls_receive(SSL *ssl, void *data, size_t len);
ssize_t tls_send(SSL *ssl, const void *data, size_t len);

#endif
