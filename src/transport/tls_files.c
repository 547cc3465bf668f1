/*
 * tls_files.c: reading the files of mutual TLS, and noticing that they have changed (tls_files.h).
 */
#include "tls_files.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509.h>
#include <stdio.h>
#include <string.h>

#include "tls_checks.h"

#define PEM_BYTES_MAX (1U << 20)

/* The file as a string, or NULL with error set. */
static char *read_pem(const char *path, char *error, size_t error_len)
{
	FILE *file = fopen(path, "re");
	char *text = file != NULL ? nd_alloc(PEM_BYTES_MAX + 1) : NULL;
	size_t len;

	if (text == NULL)
	{
		snprintf(error, error_len, "could not read \"%s\": %s", path,
				 strerror(file != NULL ? ENOMEM : errno));
		if (file != NULL)
			fclose(file);
		return NULL;
	}
	errno = 0;
	len = fread(text, 1, PEM_BYTES_MAX + 1, file);
	if (ferror(file) || len > PEM_BYTES_MAX)
		snprintf(error, error_len, "could not read \"%s\": %s", path,
				 ferror(file) ? strerror(errno) : "the file is too long");
	else
	{
		/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): len is at most PEM_BYTES_MAX */
		text[len] = '\0';
		if (strlen(text) == len && strstr(text, "-----BEGIN ") != NULL)
		{
			fclose(file);
			return text;
		}
		snprintf(error, error_len, "\"%s\" is not a PEM file", path);
	}
	fclose(file);
	nd_free(text);
	return NULL;
}

/* OpenSSL would ask for a password on the terminal. */
static int no_password(char *buffer, int size, int writing, void *ctx)
{
	(void) buffer;
	(void) size;
	(void) writing;
	(void) ctx;
	return -1;
}

/* Check the key against the first certificate now, instead of failing at the next handshake. */
static bool key_matches_certificate(const char *cert, const char *key)
{
	BIO *cert_bio = BIO_new_mem_buf(cert, -1);
	BIO *key_bio = BIO_new_mem_buf(key, -1);
	X509 *x = cert_bio != NULL ? PEM_read_bio_X509(cert_bio, NULL, NULL, NULL) : NULL;
	EVP_PKEY *k =
		key_bio != NULL ? PEM_read_bio_PrivateKey(key_bio, NULL, no_password, NULL) : NULL;
	bool fit = x != NULL && k != NULL && X509_check_private_key(x, k) == 1;

	EVP_PKEY_free(k);
	X509_free(x);
	BIO_free(key_bio);
	BIO_free(cert_bio);
	ERR_clear_error();
	return fit;
}

static void forget_pem(char *pem[TLS_FILES])
{
	if (pem[TLS_KEY] != NULL)
		explicit_bzero(pem[TLS_KEY], strlen(pem[TLS_KEY]));
	for (int i = 0; i < TLS_FILES; i++)
	{
		nd_free(pem[i]);
		pem[i] = NULL;
	}
}

static void take_stamps(const TlsFiles *files, TlsStamp stamps[TLS_FILES])
{
	memset(stamps, 0, TLS_FILES * sizeof stamps[0]);
	for (int i = 0; i < TLS_FILES; i++)
	{
		struct stat st;

		if (stat(files->paths[i], &st) != 0)
			continue;
		stamps[i].inode = st.st_ino;
		stamps[i].size = st.st_size;
		stamps[i].written = st.st_mtim;
		stamps[i].changed = st.st_ctim;
	}
}

bool tls_files_look(TlsFiles *files, char *error, size_t error_len)
{
	TlsStamp stamps[TLS_FILES];
	char *pem[TLS_FILES] = {NULL};

	take_stamps(files, stamps);
	if (files->version > 0 && memcmp(stamps, files->stamps, sizeof stamps) == 0)
		return true;
	memcpy(files->stamps, stamps, sizeof stamps);
	for (int i = 0; i < TLS_FILES; i++)
	{
		pem[i] = read_pem(files->paths[i], error, error_len);
		if (pem[i] == NULL)
		{
			forget_pem(pem);
			return false;
		}
	}
	if (!key_matches_certificate(pem[TLS_CERT], pem[TLS_KEY]))
	{
		snprintf(error, error_len,
				 "could not use the TLS files \"%s\", \"%s\": the key does not match the "
				 "certificate, or it needs a password",
				 files->paths[TLS_CERT], files->paths[TLS_KEY]);
		forget_pem(pem);
		return false;
	}
	if (!tls_revocation_lists_valid(pem[TLS_CA]))
	{
		snprintf(error, error_len, "\"%s\" contains a malformed certificate revocation list",
				 files->paths[TLS_CA]);
		forget_pem(pem);
		return false;
	}
	forget_pem(files->pem);
	memcpy(files->pem, pem, sizeof pem);
	files->version++;
	return true;
}

NdStatus tls_files_open(TlsFiles *files, const char *const paths[TLS_FILES], char *error,
						size_t error_len)
{
	memset(files, 0, sizeof *files);
	for (int i = 0; i < TLS_FILES; i++)
	{
		size_t bytes;

		if (paths[i] == NULL)
		{
			snprintf(error, error_len,
					 "TLS needs all three files: certificate, key and certificate authority");
			return ND_INVALID;
		}
		bytes = strlen(paths[i]) + 1;
		files->paths[i] = nd_alloc(bytes);
		if (files->paths[i] == NULL)
		{
			snprintf(error, error_len, "out of memory");
			return ND_NOMEM;
		}
		memcpy(files->paths[i], paths[i], bytes);
	}
	return tls_files_look(files, error, error_len) ? ND_OK : ND_INVALID;
}

void tls_files_close(TlsFiles *files)
{
	forget_pem(files->pem);
	for (int i = 0; i < TLS_FILES; i++)
		nd_free(files->paths[i]);
	memset(files, 0, sizeof *files);
}
