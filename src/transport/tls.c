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

#include "tls_chain.h"
#include "tls_checks.h"
#include "tls_key.h"

/* The first is the fastest with AES instructions. A pre-shared key ties both to one hash. */
#define CIPHER_SUITES "TLS_AES_128_GCM_SHA256:TLS_CHACHA20_POLY1305_SHA256"
#define JOIN_KEY_IDENTITY "nodedb join token"
#define READ_AHEAD_BYTES (64U << 10)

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

static SSL_CTX *new_context(int version_min, int (*verify)(X509_STORE_CTX *, void *),
							const void *arg)
{
	SSL_CTX *context = SSL_CTX_new(TLS_method());

	if (context == NULL)
		return NULL;
	SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
	SSL_CTX_set_cert_verify_callback(context, verify, (void *) arg);
	SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
	SSL_CTX_set_options(context,
						SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET | SSL_OP_IGNORE_UNEXPECTED_EOF);
	SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
	/* Otherwise each record costs one system call for its header and one for its body. */
	SSL_CTX_set_read_ahead(context, 1);
	SSL_CTX_set_default_read_buffer_len(context, READ_AHEAD_BYTES);
	if (SSL_CTX_set_min_proto_version(context, version_min) == 1 &&
		SSL_CTX_set_num_tickets(context, 0) == 1)
		return context;
	SSL_CTX_free(context);
	return NULL;
}

/* The gRPC of releases before 0.6 runs TLS itself, and requires that it negotiates HTTP/2. */
static const unsigned char http2_protocol[] = {2, 'h', '2'};

static int select_http2(SSL *ssl, const unsigned char **out, unsigned char *out_len,
						const unsigned char *offered, unsigned offered_len, void *arg)
{
	int result = SSL_select_next_proto((unsigned char **) out, out_len, http2_protocol,
									   sizeof http2_protocol, offered, offered_len);

	(void) ssl;
	(void) arg;
	return result == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_NOACK;
}

bool tls_ask_for_grpc(SSL *ssl)
{
	return SSL_set_alpn_protos(ssl, http2_protocol, sizeof http2_protocol) == 0 &&
		   SSL_set_tlsext_host_name(ssl, TLS_NAME) == 1;
}

SSL_CTX *tls_context_new(const TlsFiles *files, char *error, size_t error_len)
{
	SSL_CTX *context = new_context(TLS1_2_VERSION, verify_peer, files);
	int failed = TLS_FILES;
	const char *cause;

	ERR_clear_error();
	if (context == NULL || !each_certificate(files->pem[TLS_CERT], take_own, context))
		failed = TLS_CERT;
	else if (!take_key(context, files->pem[TLS_KEY]))
		failed = TLS_KEY;
	else if (!each_certificate(files->pem[TLS_CA], take_authority, context))
		failed = TLS_CA;
	cause = ERR_reason_error_string(ERR_peek_last_error());
	ERR_clear_error(); /* reaching the end of a text also queues an error */
	if (failed == TLS_FILES)
	{
		SSL_CTX_set_alpn_select_cb(context, select_http2, NULL);
		return context;
	}
	snprintf(error, error_len, "could not use the TLS file \"%s\": %s", files->paths[failed],
			 cause != NULL ? cause : "out of memory");
	SSL_CTX_free(context);
	return NULL;
}

/* ---- node keys ---- */

/* OpenSSL still verifies that the peer has the certificate's private key. */
static int accept_any_certificate(X509_STORE_CTX *store, void *arg)
{
	(void) store;
	(void) arg;
	return 1;
}

SSL_CTX *tls_context_for_node_key(EVP_PKEY *key)
{
	SSL_CTX *context = new_context(TLS1_3_VERSION, accept_any_certificate, NULL);
	X509 *certificate = tls_key_certificate(key);
	bool good = context != NULL && certificate != NULL &&
				SSL_CTX_set_ciphersuites(context, CIPHER_SUITES) == 1 &&
				SSL_CTX_use_certificate(context, certificate) == 1 &&
				SSL_CTX_use_PrivateKey(context, key) == 1;

	X509_free(certificate);
	ERR_clear_error();
	if (good)
		return context;
	SSL_CTX_free(context);
	return NULL;
}

/* ---- the join key ---- */

/* OpenSSL treats a pre-shared key as a session, and needs this if it also verifies peers. */
static const unsigned char session_context[] = "join";

/* A server that ignores the pre-shared key presents a certificate instead. */
static int refuse_any_certificate(X509_STORE_CTX *store, void *arg)
{
	(void) arg;
	X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REJECTED);
	return 0;
}

/* Returns NULL for the other kinds of context. */
static const TransportTrust *join_key_source(const SSL *ssl)
{
	return SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
}

/* Where tls_use_join_key() stores its key. Channels use the application data of a connection. */
static int own_join_key_index(void)
{
	static int index = -1;

	if (index < 0)
		index = SSL_get_ex_new_index(0, NULL, NULL, NULL, NULL);
	return index;
}

static SSL_SESSION *new_join_session(SSL *ssl)
{
	static const unsigned char aes_128_gcm_sha256[] = {0x13, 0x01};
	const TransportTrust *trust = join_key_source(ssl);
	const SSL_CIPHER *cipher = SSL_CIPHER_find(ssl, aes_128_gcm_sha256);
	const uint8_t *key =
		own_join_key_index() < 0 ? NULL : SSL_get_ex_data(ssl, own_join_key_index());
	SSL_SESSION *session;

	if (key == NULL && trust->has_join_key)
		key = trust->join_key;
	session = key != NULL && cipher != NULL ? SSL_SESSION_new() : NULL;
	if (session != NULL &&
		SSL_SESSION_set1_master_key(session, key, TRANSPORT_JOIN_KEY_BYTES) == 1 &&
		SSL_SESSION_set1_id_context(session, session_context, sizeof session_context) == 1 &&
		SSL_SESSION_set_cipher(session, cipher) == 1 &&
		SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1)
		return session;
	SSL_SESSION_free(session);
	return NULL;
}

static int offer_join_key(SSL *ssl, const EVP_MD *digest, const unsigned char **identity,
						  size_t *identity_len, SSL_SESSION **session)
{
	(void) digest;
	*identity = (const unsigned char *) JOIN_KEY_IDENTITY;
	*identity_len = strlen(JOIN_KEY_IDENTITY);
	*session = new_join_session(ssl);
	return *session != NULL;
}

static int find_join_key(SSL *ssl, const unsigned char *identity, size_t identity_len,
						 SSL_SESSION **session)
{
	bool known = identity_len == strlen(JOIN_KEY_IDENTITY) &&
				 memcmp(identity, JOIN_KEY_IDENTITY, identity_len) == 0;

	*session = known ? new_join_session(ssl) : NULL;
	return *session != NULL;
}

SSL_CTX *tls_context_for_join_key(const TransportTrust *trust)
{
	SSL_CTX *context = new_context(TLS1_3_VERSION, refuse_any_certificate, NULL);

	if (context == NULL || SSL_CTX_set_ciphersuites(context, CIPHER_SUITES) != 1 ||
		SSL_CTX_set_session_id_context(context, session_context, sizeof session_context) != 1 ||
		SSL_CTX_set_app_data(context, (void *) trust) != 1)
	{
		SSL_CTX_free(context);
		return NULL;
	}
	SSL_CTX_clear_options(context, SSL_OP_ALLOW_NO_DHE_KEX);
	SSL_CTX_set_psk_use_session_callback(context, offer_join_key);
	SSL_CTX_set_psk_find_session_callback(context, find_join_key);
	return context;
}

bool tls_use_join_key(SSL *ssl, const uint8_t *join_key)
{
	return own_join_key_index() >= 0 &&
		   SSL_set_ex_data(ssl, own_join_key_index(), (void *) join_key) == 1;
}

/* ---- connections ---- */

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

/* ERR_clear_error() walks the whole queue even if it is empty, which shows in profiles. */
static void clear_errors(void)
{
	if (ERR_peek_error() != 0)
		ERR_clear_error();
	errno = 0;
}

ssize_t tls_receive(SSL *ssl, void *data, size_t len)
{
	int n;

	clear_errors();
	n = SSL_read(ssl, data, len < INT_MAX ? (int) len : INT_MAX);
	return n > 0 ? n : set_errno_from_ssl(ssl, n);
}

ssize_t tls_send(SSL *ssl, const void *data, size_t len)
{
	ssize_t n;

	clear_errors();
	n = SSL_write(ssl, data, len < INT_MAX ? (int) len : INT_MAX);
	n = n > 0 ? n : set_errno_from_ssl(ssl, (int) n);
	if (n == 0)
	{
		errno = EPIPE;
		n = -1;
	}
	return n;
}

/* What did the peer's alert say about this node's certificate? Returns NULL for other errors. */
static const char *own_certificate_problem(int reason)
{
	switch (reason)
	{
		case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
			return "it has expired";
		case SSL_R_SSLV3_ALERT_CERTIFICATE_REVOKED:
			return "it is revoked";
		case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
			return "it is not signed by a CA in the peer's nodedb.tls_ca_file, or that file lacks "
				   "the root CA";
		case SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
			return "it lacks the extended key usage serverAuth or clientAuth";
		case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
			return "it is not valid yet, or not valid for this node";
		default:
			return NULL;
	}
}

void tls_explain_failure(SSL *ssl, char *why, size_t why_len)
{
	long verdict = SSL_get_verify_result(ssl);
	int reason = ERR_GET_REASON(ERR_peek_error());
	const char *text = ERR_reason_error_string(ERR_peek_error());

	/* OpenSSL versions differ in the alert that they send for a wrong pre-shared key. */
	if (join_key_source(ssl) != NULL &&
		(reason == SSL_R_BINDER_DOES_NOT_VERIFY || reason == SSL_R_TLSV1_ALERT_DECRYPT_ERROR ||
		 reason == SSL_R_SSLV3_ALERT_ILLEGAL_PARAMETER))
		snprintf(why, why_len, "the join token is wrong, or it belongs to another cluster");
	else if (verdict != X509_V_OK)
		snprintf(why, why_len, "the peer's certificate is not accepted: %s",
				 tls_chain_error_text(verdict));
	else if (own_certificate_problem(reason) != NULL)
		snprintf(why, why_len, "the peer does not accept this server's TLS certificate: %s",
				 own_certificate_problem(reason));
	else
		snprintf(why, why_len, "the TLS handshake failed: %s",
				 text != NULL ? text : "unknown error");
	ERR_clear_error();
}

TlsResult tls_go_on(SSL *ssl, char *why, size_t why_len)
{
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
		case SSL_ERROR_SSL:
			tls_explain_failure(ssl, why, why_len);
			return TLS_FAILED;
		default:
			snprintf(why, why_len, "the TLS handshake failed: %s",
					 errno != 0 ? strerror(errno) : "closed by the other side");
			return TLS_CLOSED;
	}
}
