/*
 * tls_chain.c: judges this node's certificate as a peer with the same CA file does (tls_chain.h).
 */
#include "tls_chain.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <time.h>

#include "tls_checks.h"

typedef struct Verification
{
	bool with_expiry; /* in */
	int error;		  /* the first one */
	int64_t own_end;
	int64_t authority_end;
} Verification;

/* Continue after an error, so that the chain is as complete as possible. */
static int note_error(int ok, X509_STORE_CTX *store)
{
	Verification *result = X509_STORE_CTX_get_app_data(store);
	int error = X509_STORE_CTX_get_error(store);

	if (!ok && result->error == X509_V_OK &&
		(result->with_expiry || error != X509_V_ERR_CERT_HAS_EXPIRED))
		result->error = error;
	return 1;
}

static void lower_to_expiry(int64_t *end, const X509 *certificate)
{
	struct tm tm;

	if (ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &tm) == 1 &&
		(*end == 0 || timegm(&tm) < *end))
		*end = timegm(&tm);
}

static Verification verify_chain(SSL_CTX *context, time_t at, bool with_expiry)
{
	Verification result = {.with_expiry = with_expiry};
	X509 *own = SSL_CTX_get0_certificate(context);
	X509_STORE_CTX *store = X509_STORE_CTX_new();
	STACK_OF(X509) *chain = NULL;

	lower_to_expiry(&result.own_end, own);
	SSL_CTX_get0_chain_certs(context, &chain);
	if (store == NULL ||
		X509_STORE_CTX_init(store, SSL_CTX_get_cert_store(context), own, chain) != 1 ||
		X509_STORE_CTX_set_default(store, "ssl_server") != 1 ||
		X509_STORE_CTX_set_app_data(store, &result) != 1)
		result.error = X509_V_ERR_OUT_OF_MEM;
	else
	{
		X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(store),
										 SSL_CTX_get_security_level(context));
		X509_STORE_CTX_set_time(store, 0, at);
		X509_STORE_CTX_set_verify_cb(store, note_error);
		if (X509_verify_cert(store) != 1 && result.error == X509_V_OK)
			result.error = X509_V_ERR_UNSPECIFIED;
		chain = X509_STORE_CTX_get0_chain(store);
		for (int i = 0; i < sk_X509_num(chain); i++)
			lower_to_expiry(i < X509_STORE_CTX_get_num_untrusted(store) ? &result.own_end
																		: &result.authority_end,
							sk_X509_value(chain, i));
	}
	X509_STORE_CTX_free(store);
	ERR_clear_error();
	return result;
}

void tls_chain_ends(SSL_CTX *context, int64_t *own_end, int64_t *authority_end)
{
	Verification next = verify_chain(context, time(NULL), true);

	*own_end = next.own_end;
	/* If the file also has a renewed certificate of the same CA, that one takes over. */
	do
	{
		*authority_end = next.authority_end;
		next = verify_chain(context, (time_t) *authority_end + 1, true);
	} while (next.authority_end > *authority_end);
}

/* The context ignores a damaged certificate and all that follow it. */
static bool is_readable_to_end(const char *pem)
{
	BIO *bio = BIO_new_mem_buf(pem, -1);
	X509 *certificate;
	bool at_end;

	while (bio != NULL && (certificate = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL)
		X509_free(certificate);
	at_end = ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE;
	BIO_free(bio);
	ERR_clear_error();
	return at_end;
}

bool tls_chain_check(SSL_CTX *context, const TlsFiles *files, bool with_expiry, char *problem,
					 size_t problem_len)
{
	int error = verify_chain(context, time(NULL), with_expiry).error;
	int damaged = !is_readable_to_end(files->pem[TLS_CERT]) ? TLS_CERT
				  : !is_readable_to_end(files->pem[TLS_CA]) ? TLS_CA
															: TLS_FILES;

	if (error == X509_V_OK && tls_is_revoked(files->pem[TLS_CA], SSL_CTX_get0_certificate(context)))
		error = X509_V_ERR_CERT_REVOKED;
	if (damaged != TLS_FILES)
		snprintf(problem, problem_len,
				 "\"%s\" contains a damaged certificate, which is ignored with all that follow it",
				 files->paths[damaged]);
	else if (error != X509_V_OK)
		snprintf(problem, problem_len, "could not verify certificate \"%s\" with \"%s\": %s",
				 files->paths[TLS_CERT], files->paths[TLS_CA], tls_chain_error_text(error));
	return damaged == TLS_FILES && error == X509_V_OK;
}

bool tls_chain_is_too_weak(SSL_CTX *context)
{
	return verify_chain(context, time(NULL), false).error == X509_V_ERR_CA_MD_TOO_WEAK;
}

const char *tls_chain_error_text(long error)
{
	/* OpenSSL reports this only after it has found an issuer among the trusted certificates. */
	if (error == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT)
		return "nodedb.tls_ca_file has the intermediate CA, but lacks its root CA";
	return X509_verify_cert_error_string(error);
}
