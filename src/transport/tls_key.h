/*
 * tls_key.h: the node key, an ECDSA P-256 key pair that each node generates for itself.
 *
 * Peers identify a key by its fingerprint. The self-signed certificate only carries the public key
 * through the TLS handshake. It is not stored, and its names and dates mean nothing.
 */
#ifndef ND_TLS_KEY_H
#define ND_TLS_KEY_H

#include <openssl/types.h>

#include "transport.h"

/* Load a key. The statuses are those of transport_key_prepare(). */
NdStatus tls_key_load(const char *path, EVP_PKEY **key, char *error, size_t error_len);
bool tls_key_fingerprint(const EVP_PKEY *key, uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES]);
/* Return a self-signed certificate for the key, or NULL if memory runs out. */
X509 *tls_key_certificate(EVP_PKEY *key);

#endif
