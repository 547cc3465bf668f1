/*
 * tls_records.c: protects and frames TLS 1.3 records with OpenSSL's AES-GCM (tls_records.h).
 */
#include "tls_records.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/ssl.h>
#include <string.h>
#include <unistd.h>

#define HEADER_BYTES SSL3_RT_HEADER_LENGTH
#define TAG_BYTES EVP_GCM_TLS_TAG_LEN
#define RECORDS_MAX (1U << 24) /* under one key (RFC 8446, section 5.5) */

static EVP_CIPHER_CTX *cipher; /* for the life of the process */

/* HKDF-Expand-Label (section 7.1) with an empty context, for a result of one block at most. */
static bool expand_label(const uint8_t *secret, const char *label, uint8_t *out, uint8_t len)
{
	uint8_t label_len = (uint8_t) strlen(label);
	uint8_t info[32] = {0, len, label_len};
	uint8_t block[EVP_MAX_MD_SIZE] = {0};
	bool good;

	memcpy(info + 3, label, label_len + 1U);
	info[label_len + 4] = 1;
	good = HMAC(EVP_sha256(), secret, TLS_SECRET_BYTES, info, label_len + 5U, block, NULL) != NULL;
	memcpy(out, block, len);
	explicit_bzero(block, sizeof block);
	return good;
}

bool tls_records_derive_key(const uint8_t secret[TLS_SECRET_BYTES], TlsTrafficKey *key)
{
	key->sequence = 0;
	return expand_label(secret, "tls13 key", key->key, sizeof key->key) &&
		   expand_label(secret, "tls13 iv", key->iv, sizeof key->iv);
}

static bool begin_record(TlsTrafficKey *key, bool encrypts)
{
	const EVP_CIPHER *algorithm = cipher == NULL ? EVP_aes_128_gcm() : NULL;
	uint32_t sequence = key->sequence;
	uint8_t nonce[sizeof key->iv];

	if (sequence >= RECORDS_MAX || (cipher == NULL && (cipher = EVP_CIPHER_CTX_new()) == NULL))
		return false;
	key->sequence++;
	memcpy(nonce, key->iv, sizeof nonce);
	for (size_t i = 0; i < sizeof sequence; i++)
		nonce[sizeof nonce - 1 - i] ^= (uint8_t) (sequence >> (8 * i));
	return EVP_CipherInit_ex(cipher, algorithm, NULL, key->key, nonce, encrypts) == 1;
}

/* Encrypt or decrypt, in place, the `len` bytes between a record's header and its tag. */
static bool transform_record(TlsTrafficKey *key, uint8_t *record, size_t len, bool encrypts)
{
	uint8_t *body = record + HEADER_BYTES;
	uint8_t *tag = body + len;
	int n;

	return begin_record(key, encrypts) &&
		   EVP_CipherUpdate(cipher, NULL, &n, record, HEADER_BYTES) == 1 &&
		   EVP_CipherUpdate(cipher, body, &n, body, (int) len) == 1 &&
		   (encrypts || EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag) == 1) &&
		   EVP_CipherFinal_ex(cipher, tag, &n) == 1 &&
		   (!encrypts || EVP_CIPHER_CTX_ctrl(cipher, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, tag) == 1);
}

static ssize_t fail_with(int error)
{
	if (error != EAGAIN)
	{
		EVP_CIPHER_CTX_free(cipher);
		cipher = NULL;
		ERR_clear_error(); /* the process has other users of OpenSSL */
	}
	errno = error;
	return -1;
}

ssize_t tls_records_send(TlsRecords *records, const void *content, size_t len)
{
	size_t body_len = len + 1 + TAG_BYTES;
	uint8_t header[HEADER_BYTES] = {SSL3_RT_APPLICATION_DATA, TLS1_2_VERSION_MAJOR,
									TLS1_2_VERSION_MINOR, (uint8_t) (body_len >> 8),
									(uint8_t) body_len};
	ssize_t n;

	if (len > TLS_CONTENT_BYTES)
		return fail_with(EMSGSIZE);
	if (records->unsent_len == 0)
	{
		memcpy(records->unsent, header, HEADER_BYTES);
		memcpy(records->unsent + HEADER_BYTES, content, len);
		records->unsent[HEADER_BYTES + len] = SSL3_RT_APPLICATION_DATA;
		if (!transform_record(&records->traffic->sending, records->unsent, len + 1, true))
			return fail_with(EPROTO);
		records->unsent_len = HEADER_BYTES + body_len;
	}
	if ((n = write(records->fd, records->unsent, records->unsent_len)) < 0)
		return -1;
	records->unsent_len -= (size_t) n;
	memmove(records->unsent, records->unsent + n, records->unsent_len);
	return records->unsent_len == 0 ? (ssize_t) len : fail_with(EAGAIN);
}

/* The size of the first unread record, as far as it is known. */
static size_t next_record_len(const TlsRecords *records)
{
	return records->unread_len < HEADER_BYTES
			   ? HEADER_BYTES
			   : HEADER_BYTES + ((size_t) records->unread[3] << 8) + records->unread[4];
}

/* Returns the length of the content, or 0 if the record is not acceptable. */
static size_t open_record(TlsRecords *records, size_t record_len)
{
	const uint8_t *body = records->unread + HEADER_BYTES;
	size_t len = record_len - HEADER_BYTES - TAG_BYTES;

	if (record_len <= HEADER_BYTES + TAG_BYTES ||
		!transform_record(&records->traffic->receiving, records->unread, len, false))
		return 0;
	while (len > 1 && body[len - 1] == 0) /* padding */
		len--;
	return body[len - 1] == SSL3_RT_APPLICATION_DATA ? len - 1 : 0;
}

ssize_t tls_records_receive(TlsRecords *records, char content[TLS_CONTENT_BYTES], bool *has_more)
{
	size_t record_len, len;

	*has_more = false;
	while ((record_len = next_record_len(records)) > records->unread_len)
	{
		ssize_t n;

		if (record_len > TLS_RECORD_BYTES)
			return fail_with(EPROTO);
		n = read(records->fd, records->unread + records->unread_len,
				 TLS_RECORD_BYTES - records->unread_len);
		if (n <= 0)
			return n;
		records->unread_len += (size_t) n;
	}
	if ((len = open_record(records, record_len)) == 0)
		return fail_with(EPROTO);
	memcpy(content, records->unread + HEADER_BYTES, len);
	records->unread_len -= record_len;
	memmove(records->unread, records->unread + record_len, records->unread_len);
	*has_more = records->unread_len > 0;
	return (ssize_t) len;
}
