/*
 * join_token.h: the text of a join token, which users pass to nodedb.join_cluster().
 *
 *   ndb1.CLUSTER.SECRET      from a cluster that did not require TLS
 *   ndb1.CLUSTER.tlsSECRET   from a cluster that requires TLS
 *
 * Both numbers are hexadecimal. The mark "tls" precedes the secret, so that releases up to 0.5
 * reject such a token instead of sending it in plaintext, and a truncated token still has the mark.
 */
#ifndef ND_JOIN_TOKEN_H
#define ND_JOIN_TOKEN_H

#include "../base/base.h"

#define JOIN_TOKEN_SECRET_MAX 64 /* including the terminating zero, as the next */
#define JOIN_TOKEN_TEXT_MAX 96

typedef struct JoinToken
{
	uint64_t cluster_id;
	bool tls_only; /* the secret must never be sent in plaintext */
	char secret[JOIN_TOKEN_SECRET_MAX];
} JoinToken;

void join_token_format(const JoinToken *token, char out[JOIN_TOKEN_TEXT_MAX]);

/* Returns false if the text is not a token. Text after the secret, such as a newline, is ignored. */
bool join_token_parse(const char *text, JoinToken *out);

#endif
