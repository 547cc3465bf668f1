/*
 * tcp_tls.c: loads the TLS files for the TCP transport. Each new connection uses their current
 * contents.
 */
#include "tcp_internal.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdio.h>

#include "tls_checks.h"

static bool reload_tls_files(Tcp *tcp, char *error, size_t error_len)
{
	char problem[2 * TEXT_BYTES];
	SSL_CTX *context;

	if (!tls_files_look(tcp->tls, error, error_len))
		return false;
	if (tcp->tls->version == tcp->tls_version)
		return true;
	if (!tls_check_own_files(tcp->tls, problem, sizeof problem))
	{
		if (tcp->config.tls_strict && tcp->tls_context == NULL)
		{
			snprintf(error, error_len, "%s", problem);
			return false;
		}
		tcp__log(tcp, 2, "%s", problem);
	}
	context = tls_context_new(tcp->tls);
	ERR_clear_error();
	tcp->tls_version = tcp->tls->version; /* try each version only once */
	if (context == NULL)
	{
		snprintf(error, error_len, "could not use the TLS files \"%s\", \"%s\", \"%s\"",
				 tcp->tls->paths[TLS_CERT], tcp->tls->paths[TLS_KEY], tcp->tls->paths[TLS_CA]);
		return false;
	}
	if (tcp->tls_context != NULL)
		tcp__log(tcp, 1, "the TLS files have changed and were reloaded for new connections");
	SSL_CTX_free(tcp->tls_context);
	tcp->tls_context = context;
	return true;
}

NdStatus tcp__tls_open(Tcp *tcp, const TransportConfig *config, char *error, size_t error_len)
{
	const char *const paths[TLS_FILES] = {config->tls_cert_file, config->tls_key_file,
										  config->tls_ca_file};
	NdStatus status;

	if (paths[TLS_CERT] == NULL && paths[TLS_KEY] == NULL && paths[TLS_CA] == NULL)
		return ND_OK;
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
	SSL_CTX_free(tcp->tls_context);
	if (tcp->tls != NULL)
		tls_files_close(tcp->tls);
	nd_free(tcp->tls);
}

bool tcp__tls_begin(Tcp *tcp, Conn *c)
{
	char error[2 * TEXT_BYTES] = "";

	if (!reload_tls_files(tcp, error, sizeof error))
		tcp__log(tcp, 2, "%s; the previously loaded TLS files stay in use", error);
	c->ssl = tls_begin(tcp->tls_context, c->watch.fd, c->dialled);
	return c->ssl != NULL;
}
