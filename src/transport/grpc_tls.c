/*
 * grpc_tls.c: mutual TLS for gRPC, or none. The files are looked at before each handshake, of either side (tls_files.h): connections that are there stay as they are.
 *
 * Invariants:
 * 1. With TLS both sides present a certificate, signed by the CA of the configuration, that bears the name "nodedb" (subject alternative
 *    name of type DNS, or common name when it has no alternative names at all). A certificate of the same CA for something else opens nothing.
 * 2. A certificate proves "a node of this installation", not which one; node ids are checked by the handshake only.
 */
#include "grpc_internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tls_checks.h"

struct Tls
{
	Net		   *net;
	pthread_mutex_t lock;			/* the rest */
	TlsFiles	files;
	uint64_t	served;				/* the server has this version of them */
	uint64_t	dialled;			/* Net.channel_credentials are of this one */
};

/* Under the lock. */
static void look(Tls *tls)
{
	uint64_t	version = tls->files.version;
	char		error[2 * TEXT_BYTES_MAX] = "";

	if (!tls_files_look(&tls->files, error, sizeof error))
		transport__log(tls->net, 2, "%s; the previously loaded TLS files stay in use", error);
	else if (tls->files.version != version)
		transport__log(tls->net, 1, "the TLS files have changed and were reloaded for new connections");
}

/* gRPC asks before each handshake of a server, in a thread of its own. */
static grpc_ssl_certificate_config_reload_status fetch(void *arg, grpc_ssl_server_certificate_config **config)
{
	Tls		   *tls = arg;
	grpc_ssl_pem_key_cert_pair pair;
	grpc_ssl_certificate_config_reload_status status = GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_UNCHANGED;

	pthread_mutex_lock(&tls->lock);
	look(tls);
	if (tls->served != tls->files.version)
	{
		pair = (grpc_ssl_pem_key_cert_pair) {tls->files.pem[TLS_KEY], tls->files.pem[TLS_CERT]};
		*config = grpc_ssl_server_certificate_config_create(tls->files.pem[TLS_CA], &pair, 1);
		tls->served = tls->files.version;
		status = GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_NEW;
	}
	pthread_mutex_unlock(&tls->lock);
	return status;
}

static bool is_revoked(Tls *tls, const char *pem, size_t pem_len)
{
	bool		revoked;

	pthread_mutex_lock(&tls->lock);
	revoked = tls_pem_is_revoked(tls->files.pem[TLS_CA], pem, pem_len);
	pthread_mutex_unlock(&tls->lock);
	return revoked;
}

/* gRPC calls this during a client's handshake, so a revoked server never receives a request, which may contain the join token. */
static int verify_server(const char *name, const char *pem, void *ca_pem)
{
	(void) name;
	return ca_pem == NULL || tls_pem_is_revoked(ca_pem, pem, pem != NULL ? strlen(pem) : 0);
}

static grpc_channel_credentials *credentials_of(const Tls *tls)
{
	/* The credentials own a copy of the CA file, because a handshake can outlive the transport. */
	grpc_ssl_verify_peer_options verify = {verify_server, strdup(tls->files.pem[TLS_CA]), free};
	grpc_ssl_pem_key_cert_pair pair = {tls->files.pem[TLS_KEY], tls->files.pem[TLS_CERT]};

	return grpc_ssl_credentials_create_ex(tls->files.pem[TLS_CA], &pair, &verify, NULL);
}

void transport__tls_refresh(Net *net)
{
	Tls		   *tls = net->tls;

	if (tls == NULL)
		return;
	pthread_mutex_lock(&tls->lock);
	look(tls);
	if (tls->dialled != tls->files.version)
	{
		grpc_channel_credentials_release(net->channel_credentials);
		net->channel_credentials = credentials_of(tls);
		tls->dialled = tls->files.version;
	}
	pthread_mutex_unlock(&tls->lock);
}

void transport__tls_free(Tls *tls)
{
	if (tls == NULL)
		return;
	tls_files_close(&tls->files);
	pthread_mutex_destroy(&tls->lock);
	nd_free(tls);
}

bool transport__credentials(Net *net, const TransportConfig *config, char *error, size_t error_len)
{
	const char *const paths[TLS_FILES] = {config->tls_cert_file, config->tls_key_file, config->tls_ca_file};

	if (paths[TLS_CERT] == NULL && paths[TLS_KEY] == NULL && paths[TLS_CA] == NULL)
	{
		net->channel_credentials = grpc_insecure_credentials_create();
		net->server_credentials = grpc_insecure_server_credentials_create();
		return true;
	}
	net->tls = nd_zalloc(sizeof *net->tls);
	if (net->tls == NULL)
	{
		snprintf(error, error_len, "out of memory");
		return false;
	}
	net->tls->net = net;
	pthread_mutex_init(&net->tls->lock, NULL);
	if (tls_files_open(&net->tls->files, paths, error, error_len) != ND_OK)
		return false;
	net->tls->dialled = net->tls->files.version;
	net->channel_credentials = credentials_of(net->tls);
	net->server_credentials = grpc_ssl_server_credentials_create_with_options(grpc_ssl_server_credentials_create_options_using_config_fetcher(
		GRPC_SSL_REQUEST_AND_REQUIRE_CLIENT_CERTIFICATE_AND_VERIFY, fetch, net->tls));
	if (net->channel_credentials != NULL && net->server_credentials != NULL)
		return true;
	snprintf(error, error_len, "could not use the TLS files \"%s\", \"%s\", \"%s\"", config->tls_cert_file, config->tls_key_file, config->tls_ca_file);
	return false;
}

/* ---- names ---- */

static bool has_any(const grpc_auth_context *context, const char *property)
{
	grpc_auth_property_iterator it = grpc_auth_context_find_properties_by_name(context, property);

	return grpc_auth_property_iterator_next(&it) != NULL;
}

static bool has_name(const grpc_auth_context *context, const char *property)
{
	grpc_auth_property_iterator it = grpc_auth_context_find_properties_by_name(context, property);
	const grpc_auth_property *p;

	while ((p = grpc_auth_property_iterator_next(&it)) != NULL)
		if (p->value_length == strlen(TLS_NAME) && memcmp(p->value, TLS_NAME, p->value_length) == 0)
			return true;
	return false;
}

const char *transport__certificate_problem(const Net *net, grpc_call *call)
{
	const char *problem = "the peer's certificate is not issued for the name \"" TLS_NAME "\"";
	grpc_auth_context *context;

	if (net->tls == NULL)
		return NULL;
	context = grpc_call_auth_context(call);
	if (context == NULL)
		return problem;
	if (grpc_auth_context_peer_is_authenticated(context) &&
		has_name(context, has_any(context, GRPC_X509_SAN_PROPERTY_NAME) ? GRPC_X509_SAN_PROPERTY_NAME : GRPC_X509_CN_PROPERTY_NAME))
	{
		grpc_auth_property_iterator it = grpc_auth_context_find_properties_by_name(context, GRPC_X509_PEM_CERT_PROPERTY_NAME);
		const grpc_auth_property *pem = grpc_auth_property_iterator_next(&it);

		problem = is_revoked(net->tls, pem != NULL ? pem->value : NULL, pem != NULL ? pem->value_length : 0) ? "the peer's certificate is revoked" : NULL;
	}
	grpc_auth_context_release(context);
	return problem;
}
