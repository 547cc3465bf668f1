/*
 * tls_checks.c: checks of keys and certificates beyond those of the TLS handshake (tls_checks.h).
 */
#include "tls_checks.h"
#include "tls_key_access.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define CRL_BEGIN "-----BEGIN X509 CRL-----"
#define HOST_BYTES 256

static X509 *parse_certificate(const char *pem, size_t len)
{
	BIO *bio = BIO_new_mem_buf(pem, (int) len);
	X509 *certificate = bio != NULL ? PEM_read_bio_X509(bio, NULL, NULL, NULL) : NULL;

	BIO_free(bio);
	return certificate;
}

bool tls_names_node(X509 *certificate, const char *address)
{
	const unsigned flags = X509_CHECK_FLAG_NO_WILDCARDS;
	const char *port = address != NULL ? strrchr(address, ':') : NULL;
	size_t brackets = port != NULL && address[0] == '[' && port[-1] == ']';
	char host[HOST_BYTES];

	if (certificate == NULL)
		return false;
	if (X509_check_host(certificate, TLS_NAME, 0, flags, NULL) == 1)
		return true;
	/* OpenSSL would take a leading dot as a pattern for all subdomains. */
	if (port == NULL || address[brackets] == '.')
		return false;
	snprintf(host, sizeof host, "%.*s", (int) ((size_t) (port - address) - 2 * brackets),
			 address + brackets);
	return X509_check_ip_asc(certificate, host, 0) == 1 ||
		   X509_check_host(certificate, host, 0, flags | X509_CHECK_FLAG_NEVER_CHECK_SUBJECT,
						   NULL) == 1;
}

/* ---- this node's files ---- */

static bool check_purpose(const TlsFiles *files, char *problem, size_t problem_len)
{
	X509 *certificate = parse_certificate(files->pem[TLS_CERT], strlen(files->pem[TLS_CERT]));
	const char *missing = NULL;

	if (certificate != NULL && X509_check_purpose(certificate, X509_PURPOSE_SSL_CLIENT, 0) != 1)
		missing = "client";
	else if (certificate != NULL &&
			 X509_check_purpose(certificate, X509_PURPOSE_SSL_SERVER, 0) != 1)
		missing = "server";
	X509_free(certificate);
	ERR_clear_error();
	if (missing != NULL)
		snprintf(problem, problem_len,
				 "certificate \"%s\" is not valid for a TLS %s; a node needs the extended key "
				 "usages serverAuth and clientAuth",
				 files->paths[TLS_CERT], missing);
	return missing == NULL;
}

static bool check_names(const TlsFiles *files, const char *address, char *problem,
						size_t problem_len)
{
	X509 *certificate = parse_certificate(files->pem[TLS_CERT], strlen(files->pem[TLS_CERT]));
	bool good = tls_names_node(certificate, address);

	X509_free(certificate);
	ERR_clear_error();
	if (!good)
		snprintf(problem, problem_len,
				 "certificate \"%s\" is not issued for this node; it needs \"" TLS_NAME
				 "\" or the host in \"%s\" as a subject alternative name",
				 files->paths[TLS_CERT], address);
	return good;
}

bool tls_check_own_files(const TlsFiles *files, const char *address, char *problem,
						 size_t problem_len)
{
	return check_purpose(files, problem, problem_len) &&
		   tls_check_key_access(files->paths[TLS_KEY], problem, problem_len) &&
		   (address == NULL || check_names(files, address, problem, problem_len));
}

/* ---- revocation ---- */

/* Returns false at the first list that is malformed or names the certificate, which may be NULL. */
static bool passes_all_lists(const char *ca_pem, X509 *certificate)
{
	bool passes = true;

	/* This can run during a handshake, whose errors must stay in the queue. */
	ERR_set_mark();
	for (const char *at = strstr(ca_pem, CRL_BEGIN); passes && at != NULL;
		 at = strstr(at + 1, CRL_BEGIN))
	{
		BIO *bio = BIO_new_mem_buf(at, -1);
		X509_CRL *list = bio != NULL ? PEM_read_bio_X509_CRL(bio, NULL, NULL, NULL) : NULL;
		X509_REVOKED *entry;

		passes = list != NULL &&
				 (certificate == NULL || X509_CRL_get0_by_cert(list, &entry, certificate) != 1);
		X509_CRL_free(list);
		BIO_free(bio);
	}
	ERR_pop_to_mark();
	return passes;
}

bool tls_revocation_lists_valid(const char *ca_pem)
{
	return passes_all_lists(ca_pem, NULL);
}

bool tls_has_revocation_list(const char *ca_pem)
{
	return strstr(ca_pem, CRL_BEGIN) != NULL;
}

bool tls_is_revoked(const char *ca_pem, X509 *certificate)
{
	return certificate == NULL || !passes_all_lists(ca_pem, certificate);
}
