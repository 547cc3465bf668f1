/*
 * tls_proof.h: proves possession of the node key on a connection whose TLS handshake used company
 * certificates. A handshake has room for one key on each side, and a company certificate may be
 * shared by all nodes and stays valid when a node is removed.
 *
 * This is the construction of Token Binding (RFC 8471, section 3.3): a signature over keying
 * material exported from the connection (RFC 8446, section 7.5), which is useless on any other
 * connection. Each direction has its own exporter label, so a proof cannot be reflected.
 *
 * A proof is the DER SubjectPublicKeyInfo, followed by the DER signature.
 */
#ifndef ND_TLS_PROOF_H
#define ND_TLS_PROOF_H

#include <openssl/types.h>

#include "transport.h"

#define TLS_PROOF_BYTES_MAX 256

/* Returns the proof's length, or 0 on failure. */
size_t tls_proof_write(SSL *ssl, EVP_PKEY *key, uint8_t proof[TLS_PROOF_BYTES_MAX]);
/* Verify the peer's proof, and return the fingerprint of its key. */
bool tls_proof_verify(SSL *ssl, const uint8_t *proof, size_t len,
					  uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES]);

#endif
