/*
 * tls.c: OpenSSL on a nonblocking socket (tls.h).
 */
#include "tls.h"

#include <errno.h>
#include <limits.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>

#include "tls_checks.h"

/* Every certificate in the text is given to take(), which keeps a reference of its own. */
static bool each_certificate(const char *pem, bool (*take)(SSL_CTX *, X509 *, int), SSL_CTX *to)
{
	BIO *bio = BIO_new_mem_buf(pem, -1);
	bool good = bio != NULL;
	int n = 0;
	X509 *x;

	while (good && (x = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL)
	{
		good = take(to, x, n++);
		X509_free(x);
	}
	BIO_free(bio);
	ERR_clear_error(); /* reaching the end of the text queues an error */
	return good && n > 0;
}

static bool take_own(SSL_CTX *context, X509 *x, int n)
{
	return (n == 0 ? SSL_CTX_use_certificate(context, x) : SSL_CTX_add1_chain_cert(context, x)) ==
		   1;
}

static bool take_authority(SSL_CTX *context, X509 *x, int n)
{
	(void) n;
	return X509_STORE_add_cert(SSL_CTX_get_cert_store(context), x) == 1;
}

static bool take_key(SSL_CTX *context, const char *pem)
{
	BIO *bio = BIO_new_mem_buf(pem, -1);
	EVP_PKEY *key = bio != NULL ? PEM_read_bio_PrivateKey(bio, NULL, NULL, (void *) "") : NULL;
	bool good = key != NULL && SSL_CTX_use_PrivateKey(context, key) == 1;

	EVP_PKEY_free(key);
	BIO_free(bio);
	return good;
}

/* OpenSSL's verification, and then the revocation lists that the files have now. */
static int verify_peer(X509_STORE_CTX *store, void *arg)
{
	const TlsFiles *files = arg;

	if (X509_verify_cert(store) <= 0)
		return 0;
	if (!tls_is_revoked(files->pem[TLS_CA], X509_STORE_CTX_get0_cert(store)))
		return 1;
	X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REVOKED);
	return 0;
}

SSL_CTX *tls_context_new(const TlsFiles *files)
{
	SSL_CTX *context = SSL_CTX_new(TLS_method());
	X509_VERIFY_PARAM *param;

	if (context == NULL)
		return NULL;
	param = SSL_CTX_get0_param(context);
	SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
	SSL_CTX_set_cert_verify_callback(context, verify_peer, (void *) files);
	SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
	SSL_CTX_set_options(context,
						SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET | SSL_OP_IGNORE_UNEXPECTED_EOF);
	SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
	X509_VERIFY_PARAM_set_hostflags(param, X509_CHECK_FLAG_NO_WILDCARDS);
	if (SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION) == 1 &&
		SSL_CTX_set_num_tickets(context, 0) == 1 &&
		X509_VERIFY_PARAM_set1_host(param, TLS_NAME, 0) == 1 &&
		each_certificate(files->pem[TLS_CERT], take_own, context) &&
		take_key(context, files->pem[TLS_KEY]) &&
		each_certificate(files->pem[TLS_CA], take_authority, context))
		return context;
	SSL_CTX_free(context);
	return NULL;
}

SSL *tls_begin(SSL_CTX *context, int fd, bool dialled)
{
	SSL *ssl = SSL_new(context);

	if (ssl == NULL || SSL_set_fd(ssl, fd) != 1)
	{
		SSL_free(ssl);
		return NULL;
	}
	if (dialled)
		SSL_set_connect_state(ssl);
	else
		SSL_set_accept_state(ssl);
	return ssl;
}

/* Return -1 and set errno as the plain socket call would. */
static ssize_t set_errno_from_ssl(SSL *ssl, int result)
{
	switch (SSL_get_error(ssl, result))
	{
		case SSL_ERROR_WANT_READ:
		case SSL_ERROR_WANT_WRITE:
			errno = EAGAIN;
			return -1;
		case SSL_ERROR_ZERO_RETURN:
			return 0;
		case SSL_ERROR_SYSCALL:
			if (errno == 0)
				errno = ECONNRESET;
			return -1;
		default:
			errno = EPROTO;
			return -1;
	}
}

ssize_t tls_receive(SSL *ssl, void *data, size_t len)
{
	int n;

	ERR_clear_error();
	errno = 0;
	n = SSL_read(ssl, data, len < INT_MAX ? (int) len : INT_MAX);
	return n > 0 ? n : set_errno_from_ssl(ssl, n);
}

ssize_t tls_send(SSL *ssl, const void *data, size_t len)
{
	ssize_t n;

	ERR_clear_error();
	errno = 0;
	n = SSL_write(ssl, data, len < INT_MAX ? (int) len : INT_MAX);
	n = n > 0 ? n : set_errno_from_ssl(ssl, (int) n);
	if (n == 0)
	{
		errno = EPIPE;
		n = -1;
	}
	return n;
}

TlsResult tls_go_on(SSL *ssl, char *why, size_t why_len)
{
	long verdict;
	int rc;

	ERR_clear_error();
	errno = 0;
	rc = SSL_do_handshake(ssl);
	if (rc == 1)
		return TLS_DONE;
	switch (SSL_get_error(ssl, rc))
	{
		case SSL_ERROR_WANT_READ:
			return TLS_READS;
		case SSL_ERROR_WANT_WRITE:
			return TLS_WRITES;
		default:
			break;
	}
	verdict = SSL_get_verify_result(ssl);
	if (verdict != X509_V_OK)
		snprintf(why, why_len, "the peer's certificate is not accepted: %s",
				 X509_verify_cert_error_string(verdict));
	else
	{
		const char *reason = ERR_reason_error_string(ERR_peek_error());

		snprintf(why, why_len, "the TLS handshake failed: %s",
				 reason != NULL ? reason
				 : errno != 0	? strerror(errno)
								: "closed by the other side");
	}
	ERR_clear_error();
	return TLS_FAILED;
}
