/*
 * tls_chain.h: judges this node's certificate as a peer with the same CA file does.
 *
 * Invariant: the certificates, the trust store and the security level come from the context that
 * makes the handshakes (tls_context_new()), so a report describes what is in use.
 */
#ifndef ND_TLS_CHAIN_H
#define ND_TLS_CHAIN_H

#include <openssl/types.h>

#include "tls_files.h"

/*
 * Verify the context's certificate, and check that the context has skipped no damaged certificate
 * in the files. An expiry counts only with `with_expiry`. On failure, `problem` gets the cause.
 */
bool tls_chain_check(SSL_CTX *context, const TlsFiles *files, bool with_expiry, char *problem,
					 size_t problem_len);

/*
 * Find the first expiry in the part of the chain that this node presents, and in the part that the
 * CA file supplies, in seconds since 1970. The latter is 0 if the chain does not reach that file.
 */
void tls_chain_ends(SSL_CTX *context, int64_t *own_end, int64_t *authority_end);

/* Describe an error of X509_verify_cert(). */
const char *tls_chain_error_text(long error);

/* Whether a signature uses a weak digest. Only some versions of OpenSSL refuse to load such a chain. */
bool tls_chain_is_too_weak(SSL_CTX *context);

#endif
