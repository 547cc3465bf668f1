/*
 * tls_check.c: the library nodedb_check.so, with which "nodedb check" has the server inspect the
 * files of nodedb.tls_*_file.
 *
 * Only the server can tell whether its operating system user can use the files. The check must work
 * before the server has loaded nodedb, and must create no SQL objects, so loading this library runs
 * it. The session passes the paths in the settings nodedb_check.cert_file, nodedb_check.key_file
 * and nodedb_check.ca_file, and finds the result in nodedb_check.problem, which is empty if there
 * is no problem.
 *
 * Invariants:
 * 1. Only a superuser can run the check.
 * 2. The result never includes the contents of a file.
 */
#include "postgres.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/guc.h"

#include "transport/tls_checks.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509.h>

#define PROBLEM_BYTES (3 * MAXPGPATH + 256)

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

static const char *path_from(const char *setting)
{
	const char *path = GetConfigOption(setting, true, false);

	return path != NULL && path[0] != '\0' ? path : NULL;
}

static STACK_OF(X509) * parse_certificates(const char *pem)
{
	STACK_OF(X509) *certificates = sk_X509_new_null();
	BIO *bio = BIO_new_mem_buf(pem, -1);
	X509 *next;

	while (bio != NULL && (next = PEM_read_bio_X509(bio, NULL, NULL, NULL)) != NULL)
		if (sk_X509_push(certificates, next) <= 0)
			X509_free(next);
	BIO_free(bio);
	return certificates;
}

/* Verify the certificate as a peer with the same CA file does, which includes the dates. */
static void check_chain(const TlsFiles *files, char problem[PROBLEM_BYTES])
{
	STACK_OF(X509) *chain = parse_certificates(files->pem[TLS_CERT]);
	STACK_OF(X509) *trusted = parse_certificates(files->pem[TLS_CA]);
	X509 *own = sk_X509_value(chain, 0);
	X509_STORE_CTX *context = X509_STORE_CTX_new();
	const char *cause = "out of memory";

	if (context != NULL && X509_STORE_CTX_init(context, NULL, own, chain) == 1)
	{
		X509_STORE_CTX_set0_trusted_stack(context, trusted);
		if (X509_verify_cert(context) != 1)
			cause = X509_verify_cert_error_string(X509_STORE_CTX_get_error(context));
		else
			cause = tls_is_revoked(files->pem[TLS_CA], own) ? "certificate revoked" : NULL;
	}
	if (cause != NULL)
		snprintf(problem, PROBLEM_BYTES, "could not verify certificate \"%s\" with \"%s\": %s",
				 files->paths[TLS_CERT], files->paths[TLS_CA], cause);
	X509_STORE_CTX_free(context);
	sk_X509_pop_free(trusted, X509_free);
	sk_X509_pop_free(chain, X509_free);
}

void _PG_init(void)
{
	const char *const paths[TLS_FILES] = {[TLS_CERT] = path_from("nodedb_check.cert_file"),
										  [TLS_KEY] = path_from("nodedb_check.key_file"),
										  [TLS_CA] = path_from("nodedb_check.ca_file")};
	char problem[PROBLEM_BYTES] = "";
	TlsFiles files;

	if (!OidIsValid(MyDatabaseId) || !superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("only a superuser's session can load nodedb_check")));
	/* The names in the certificate are not checked, because the node's address is not known yet. */
	if (tls_files_open(&files, paths, problem, sizeof(problem)) == ND_OK &&
		tls_check_own_files(&files, NULL, problem, sizeof(problem)))
		check_chain(&files, problem);
	tls_files_close(&files);
	ERR_clear_error();
	SetConfigOption("nodedb_check.problem", problem, PGC_USERSET, PGC_S_SESSION);
}
