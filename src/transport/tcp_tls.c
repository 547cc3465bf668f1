/*
 * tcp_tls.c: loads the node key and the company certificates for the TCP transport. Each new
 * connection uses the current contents of the certificate files.
 */
#include "tcp_internal.h"

#include <openssl/ssl.h>
#include <stdio.h>

#include "tls_chain.h"
#include "tls_checks.h"
#include "tls_key.h"

static bool reload_tls_files(Tcp *tcp, char *error, size_t error_len)
{
	char problem[2 * TEXT_BYTES];
	SSL_CTX *context;

	if (!tls_files_look(tcp->tls, error, error_len))
		return false;
	if (tcp->tls->version == tcp->tls_version)
		return true;
	if (!tls_check_own_files(tcp->tls, tcp->config.address, problem, sizeof problem))
	{
		if (tcp->config.tls_strict && tcp->tls_context == NULL)
		{
			snprintf(error, error_len, "%s", problem);
			return false;
		}
		tcp__log(tcp, 2, "%s", problem);
	}
	context = tls_context_new(tcp->tls, error, error_len);
	tcp->tls_version = tcp->tls->version; /* try each version only once */
	if (context == NULL)
		return false;
	if (!tls_chain_check(context, tcp->tls, true, problem, sizeof problem))
	{
		/* Other problems can be steps of a CA's replacement, or a revocation that must take effect. */
		if (tcp->tls_context != NULL && tls_chain_is_too_weak(context))
		{
			snprintf(error, error_len, "%s", problem);
			SSL_CTX_free(context);
			return false;
		}
		tcp__log(tcp, 2, "%s", problem);
	}
	tcp->tls_outdated = false;
	if (tcp->tls_context != NULL)
		tcp__log(tcp, 1, "the TLS files have changed and were reloaded for new connections");
	SSL_CTX_free(tcp->tls_context);
	tcp->tls_context = context;
	return true;
}

static NdStatus load_node_key(Tcp *tcp, const char *path, char *error, size_t error_len)
{
	NdStatus status = tls_key_load(path, &tcp->node_key, error, error_len);

	if (status != ND_OK)
		return status;
	tcp->node_key_context = tls_context_for_node_key(tcp->node_key);
	if (tcp->node_key_context != NULL)
		return ND_OK;
	snprintf(error, error_len, "could not use the node key \"%s\"", path);
	return ND_INVALID;
}

NdStatus tcp__tls_open(Tcp *tcp, const TransportConfig *config, char *error, size_t error_len)
{
	const char *const paths[TLS_FILES] = {config->tls_cert_file, config->tls_key_file,
										  config->tls_ca_file};
	NdStatus status = ND_OK;

	if (config->node_key_file != NULL)
		status = load_node_key(tcp, config->node_key_file, error, error_len);
	if (status != ND_OK ||
		(paths[TLS_CERT] == NULL && paths[TLS_KEY] == NULL && paths[TLS_CA] == NULL))
		return status;
	tcp->tls = nd_zalloc(sizeof *tcp->tls);
	if (tcp->tls == NULL)
		return ND_NOMEM;
	status = tls_files_open(tcp->tls, paths, error, error_len);
	if (status == ND_OK && !reload_tls_files(tcp, error, error_len))
		status = ND_INVALID;
	return status;
}

void tcp__tls_close(Tcp *tcp)
{
	SSL_CTX_free(tcp->node_key_context);
	SSL_CTX_free(tcp->join_key_context);
	EVP_PKEY_free(tcp->node_key);
	SSL_CTX_free(tcp->tls_context);
	if (tcp->tls != NULL)
		tls_files_close(tcp->tls);
	nd_free(tcp->tls);
}

void tcp__tls_refresh(Tcp *tcp)
{
	char error[2 * TEXT_BYTES] = "";

	if (tcp->tls == NULL || reload_tls_files(tcp, error, sizeof error))
		return;
	tcp->tls_outdated = true;
	tcp__log(tcp, 2, "%s; the previously loaded TLS files stay in use", error);
}

void tcp__tls_certificates(Transport *t, TransportCertificates *out)
{
	Tcp *tcp = (Tcp *) t;
	char problem[TEXT_BYTES];

	*out = (TransportCertificates){0};
	if (tcp->tls == NULL)
		return;
	tcp__tls_refresh(tcp);
	tls_chain_ends(tcp->tls_context, &out->end, &out->authority_end);
	out->outdated = tcp->tls_outdated;
	out->faulty = !tls_chain_check(tcp->tls_context, tcp->tls, false, problem, sizeof problem);
}

static SSL_CTX *find_context(Tcp *tcp, Security security)
{
	if (security == SECURITY_CERTIFICATE)
		return tcp->tls_context;
	if (security == SECURITY_NODE_KEY)
		return tcp->node_key_context;
	if (tcp->join_key_context == NULL)
		tcp->join_key_context = tls_context_for_join_key(&tcp->trust);
	return tcp->join_key_context;
}

bool tcp__tls_begin(Tcp *tcp, Conn *c)
{
	char name[SERVER_NAME_BYTES];
	SSL_CTX *context;

	tcp__tls_refresh(tcp);
	context = find_context(tcp, c->security);
	c->ssl = context != NULL ? tls_begin(context, c->watch.fd, c->dialled) : NULL;
	if (c->ssl != NULL && c->dialled && c->legacy)
		return tls_ask_for_grpc(c->ssl);
	if (c->ssl == NULL || !c->dialled || tcp->hello.node == 0)
		return c->ssl != NULL;
	if (tcp__request_join_key(c) != NULL)
		return tls_use_join_key(c->ssl, tcp__request_join_key(c));
	server_name_write(tcp->hello.node, name);
	return SSL_set_tlsext_host_name(c->ssl, name) == 1;
}
