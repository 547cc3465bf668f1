/*
 * tls_proof.c: signs and verifies proofs of the node key (tls_proof.h).
 */
#include "tls_proof.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <string.h>

#include "tls_key.h"

#define BINDING_BYTES 32

static bool export_binding(SSL *ssl, bool by_server, uint8_t binding[BINDING_BYTES])
{
	const char *label = by_server ? "EXPERIMENTAL nodedb listener" : "EXPERIMENTAL nodedb dialer";

	/* Before TLS 1.3, two connections can be made to export the same bytes (RFC 7627). */
	return SSL_version(ssl) >= TLS1_3_VERSION &&
		   SSL_export_keying_material(ssl, binding, BINDING_BYTES, label, strlen(label), NULL, 0,
									  0) == 1;
}

size_t tls_proof_write(SSL *ssl, EVP_PKEY *key, uint8_t proof[TLS_PROOF_BYTES_MAX])
{
	uint8_t binding[BINDING_BYTES];
	EVP_MD_CTX *context = EVP_MD_CTX_new();
	int key_len = i2d_PUBKEY(key, NULL);
	size_t signature_len = TLS_PROOF_BYTES_MAX - (size_t) key_len;
	uint8_t *at = proof;
	bool good = context != NULL && key_len > 0 && key_len < TLS_PROOF_BYTES_MAX &&
				i2d_PUBKEY(key, &at) == key_len &&
				export_binding(ssl, SSL_is_server(ssl), binding) &&
				EVP_DigestSignInit(context, NULL, EVP_sha256(), NULL, key) == 1 &&
				EVP_DigestSign(context, at, &signature_len, binding, sizeof binding) == 1;

	EVP_MD_CTX_free(context);
	ERR_clear_error();
	return good ? (size_t) key_len + signature_len : 0;
}

bool tls_proof_verify(SSL *ssl, const uint8_t *proof, size_t len,
					  uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES])
{
	uint8_t binding[BINDING_BYTES];
	EVP_MD_CTX *context = EVP_MD_CTX_new();
	const uint8_t *signature = proof;
	EVP_PKEY *key = d2i_PUBKEY(NULL, &signature, (long) len);
	bool good = context != NULL && key != NULL && EVP_PKEY_is_a(key, "EC") &&
				export_binding(ssl, !SSL_is_server(ssl), binding) &&
				EVP_DigestVerifyInit(context, NULL, EVP_sha256(), NULL, key) == 1 &&
				EVP_DigestVerify(context, signature, len - (size_t) (signature - proof), binding,
								 sizeof binding) == 1 &&
				tls_key_fingerprint(key, fingerprint);

	EVP_PKEY_free(key);
	EVP_MD_CTX_free(context);
	ERR_clear_error();
	return good;
}
