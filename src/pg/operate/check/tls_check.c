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

#include "transport/tls.h"
#include "transport/tls_chain.h"
#include "transport/tls_checks.h"

#include <openssl/err.h>
#include <openssl/ssl.h>

#define PROBLEM_BYTES (3 * MAXPGPATH + 256)

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

static const char *path_from(const char *setting)
{
	const char *path = GetConfigOption(setting, true, false);

	return path != NULL && path[0] != '\0' ? path : NULL;
}

void _PG_init(void)
{
	const char *const paths[TLS_FILES] = {[TLS_CERT] = path_from("nodedb_check.cert_file"),
										  [TLS_KEY] = path_from("nodedb_check.key_file"),
										  [TLS_CA] = path_from("nodedb_check.ca_file")};
	char problem[PROBLEM_BYTES] = "";
	TlsFiles files;
	SSL_CTX *context = NULL;

	if (!OidIsValid(MyDatabaseId) || !superuser())
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("only a superuser's session can load nodedb_check")));
	/* The names in the certificate are not checked, because the node's address is not known yet. */
	if (tls_files_open(&files, paths, problem, sizeof(problem)) == ND_OK &&
		tls_check_own_files(&files, NULL, problem, sizeof(problem)))
		context = tls_context_new(&files, problem, sizeof(problem));
	if (context != NULL)
		(void) tls_chain_check(context, &files, true, problem, sizeof(problem));
	SSL_CTX_free(context);
	tls_files_close(&files);
	ERR_clear_error();
	SetConfigOption("nodedb_check.problem", problem, PGC_USERSET, PGC_S_SESSION);
}
