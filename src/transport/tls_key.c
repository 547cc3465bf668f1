/*
 * tls_key.c: creates and loads the node key (tls_key.h).
 *
 * Invariants:
 * 1. The key file is complete or absent. It is written under another name, synced and renamed.
 * 2. An existing key file is never replaced, even if it is malformed, because the cluster may know
 *    its fingerprint.
 */
#include "tls_key.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "tls_key_access.h"

NdStatus tls_key_load(const char *path, EVP_PKEY **key, char *error, size_t error_len)
{
	FILE *file = fopen(path, "re");

	*key = NULL;
	if (file == NULL)
	{
		int cause = errno;

		snprintf(error, error_len, "could not read the node key \"%s\": %s", path, strerror(cause));
		return cause == ENOENT ? ND_NOTFOUND : ND_IO;
	}
	if (tls_check_key_access(path, error, error_len))
	{
		*key = PEM_read_PrivateKey(file, NULL, NULL, (void *) "");
		if (*key == NULL)
			snprintf(error, error_len, "\"%s\" does not contain a private key in PEM format", path);
	}
	fclose(file);
	ERR_clear_error();
	return *key != NULL ? ND_OK : ND_INVALID;
}

bool tls_key_fingerprint(const EVP_PKEY *key, uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES])
{
	unsigned char *der = NULL;
	int len = key != NULL ? i2d_PUBKEY(key, &der) : 0;
	bool good =
		len > 0 && EVP_Digest(der, (size_t) len, fingerprint, NULL, EVP_sha256(), NULL) == 1;

	OPENSSL_free(der);
	return good;
}

X509 *tls_key_certificate(EVP_PKEY *key)
{
	X509 *x = X509_new();

	if (x != NULL && X509_set_version(x, X509_VERSION_3) == 1 &&
		ASN1_INTEGER_set(X509_get_serialNumber(x), 1) == 1 &&
		X509_NAME_add_entry_by_txt(X509_get_subject_name(x), "CN", MBSTRING_ASC,
								   (const unsigned char *) "nodedb node key", -1, -1, 0) == 1 &&
		X509_set_issuer_name(x, X509_get_subject_name(x)) == 1 &&
		ASN1_TIME_set(X509_getm_notBefore(x), 0) != NULL &&
		/* RFC 5280, section 4.1.2.5: no expiration date */
		ASN1_TIME_set_string(X509_getm_notAfter(x), "99991231235959Z") == 1 &&
		X509_set_pubkey(x, key) == 1 && X509_sign(x, key, EVP_sha256()) > 0)
		return x;
	X509_free(x);
	return NULL;
}

/* The following functions return false with errno set on failure. */

static bool write_new_key(const char *path)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, S_IRUSR | S_IWUSR);
	EVP_PKEY *key;
	BIO *bio;
	bool good;
	int cause;

	if (fd < 0)
		return false;
	key = EVP_EC_gen("P-256");
	bio = BIO_new_fd(fd, BIO_NOCLOSE);
	errno = ENOMEM;
	good = key != NULL && bio != NULL &&
		   PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL) == 1 && fsync(fd) == 0;
	cause = errno;
	BIO_free(bio);
	EVP_PKEY_free(key);
	ERR_clear_error();
	close(fd);
	errno = cause != 0 ? cause : ENOSPC;
	return good;
}

static bool sync_parent_directory(const char *path)
{
	char copy[PATH_MAX];
	int fd;
	bool good;

	snprintf(copy, sizeof copy, "%s", path);
	fd = open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	good = fd >= 0 && fsync(fd) == 0;
	if (fd >= 0)
		close(fd);
	return good;
}

static bool create_key_file(const char *path)
{
	char temporary[PATH_MAX];
	int cause;

	errno = ENAMETOOLONG;
	if ((size_t) snprintf(temporary, sizeof temporary, "%s.tmp", path) >= sizeof temporary)
		return false;
	(void) unlink(temporary); /* left by a crash */
	if (write_new_key(temporary) && rename(temporary, path) == 0)
		return sync_parent_directory(path);
	cause = errno;
	(void) unlink(temporary);
	errno = cause;
	return false;
}

NdStatus transport_key_prepare(const char *path, bool create,
							   uint8_t fingerprint[TRANSPORT_FINGERPRINT_BYTES], char *error,
							   size_t error_len)
{
	EVP_PKEY *key;
	NdStatus status = tls_key_load(path, &key, error, error_len);

	if (status == ND_NOTFOUND && create)
	{
		if (!create_key_file(path))
		{
			snprintf(error, error_len, "could not create the node key \"%s\": %s", path,
					 strerror(errno));
			return ND_IO;
		}
		status = tls_key_load(path, &key, error, error_len);
	}
	if (status == ND_OK && !tls_key_fingerprint(key, fingerprint))
	{
		snprintf(error, error_len, "out of memory");
		status = ND_NOMEM;
	}
	EVP_PKEY_free(key);
	return status;
}
