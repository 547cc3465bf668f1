/*
 * tls_checks.h: checks of keys and certificates beyond those of the TLS handshake.
 */
#ifndef ND_TLS_CHECKS_H
#define ND_TLS_CHECKS_H

#include <openssl/types.h>

#include "tls_files.h"

/*
 * Check this node's own files: the key must be as private as PostgreSQL requires of its own, and
 * the certificate must be valid for both ends of a connection and, unless address is NULL, for a
 * node at that address. On failure, problem gets the cause and the remedy.
 */
bool tls_check_own_files(const TlsFiles *files, const char *address, char *problem,
						 size_t problem_len);

/*
 * Is the certificate issued for TLS_NAME, or does a DNS or IP alternative name equal the host in
 * this address? address may be NULL. Wildcards never match, because unrelated servers share them.
 */
bool tls_names_node(X509 *certificate, const char *address);

/*
 * The CA file can contain certificate revocation lists. They are trusted like the certificates in
 * that file, so their signatures and dates are not checked, and an expired list stops no node.
 * Returns false if a list is malformed.
 */
bool tls_revocation_lists_valid(const char *ca_pem);
bool tls_has_revocation_list(const char *ca_pem);

/* Does a list in the CA file name this certificate? Also true if the answer cannot be found. */
bool tls_is_revoked(const char *ca_pem, X509 *certificate);

#endif
