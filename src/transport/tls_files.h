/*
 * tls_files.h: the three files for mutual TLS: the certificate, the key and the CA certificate.
 *
 * To renew a certificate, the administrator overwrites the files. The transport checks them before
 * each handshake, and ignores contents that it cannot use, such as a partly written file. Keys are
 * never logged.
 */
#ifndef ND_TLS_FILES_H
#define ND_TLS_FILES_H

#include <sys/stat.h>

#include "../core/base/base.h"

/* A certificate for this name is valid for any node at any address. */
#define TLS_NAME "nodedb"

enum
{
	TLS_CERT,
	TLS_KEY,
	TLS_CA,
	TLS_FILES
};

/* Changes whenever a file is modified or replaced. */
typedef struct TlsStamp
{
	ino_t inode;
	off_t size;
	struct timespec written;
	struct timespec changed;
} TlsStamp;

typedef struct TlsFiles
{
	char *paths[TLS_FILES];
	char *pem[TLS_FILES]; /* their last valid contents */
	TlsStamp stamps[TLS_FILES];
	uint64_t version; /* number of successful loads */
} TlsFiles;

/*
 * Load the files. Returns ND_INVALID with a message in `error` on failure. The caller must call
 * tls_files_close() in either case.
 */
NdStatus tls_files_open(TlsFiles *files, const char *const paths[TLS_FILES], char *error,
						size_t error_len);
/*
 * Reload the files if they have changed. If they are unusable, keeps the old contents and returns
 * false with a message in `error`, once for each change.
 */
bool tls_files_look(TlsFiles *files, char *error, size_t error_len);
void tls_files_close(TlsFiles *files);

#endif
