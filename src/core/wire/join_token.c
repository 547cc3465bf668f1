/*
 * join_token.c: writes and parses the text of a join token (join_token.h).
 */
#include "join_token.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PREFIX "ndb1."
#define TLS_MARK "tls"
#define HEX_DIGITS "0123456789abcdef"
#define CLUSTER_DIGITS_MAX 16

void join_token_format(const JoinToken *token, char out[JOIN_TOKEN_TEXT_MAX])
{
	(void) snprintf(out, JOIN_TOKEN_TEXT_MAX, PREFIX "%016llx.%s%s",
					(unsigned long long) token->cluster_id, token->tls_only ? TLS_MARK : "",
					token->secret);
}

static bool skip_word(const char **text, const char *word)
{
	if (strncmp(*text, word, strlen(word)) != 0)
		return false;
	*text += strlen(word);
	return true;
}

bool join_token_parse(const char *text, JoinToken *out)
{
	size_t digits;

	memset(out, 0, sizeof(*out));
	if (!skip_word(&text, PREFIX))
		return false;
	digits = strspn(text, HEX_DIGITS "ABCDEF");
	if (digits == 0 || digits > CLUSTER_DIGITS_MAX || text[digits] != '.')
		return false;
	out->cluster_id = strtoull(text, NULL, 16);
	text += digits + 1;
	out->tls_only = skip_word(&text, TLS_MARK);
	digits = strspn(text, HEX_DIGITS);
	if (digits == 0 || digits >= sizeof(out->secret))
		return false;
	memcpy(out->secret, text, digits);
	return true;
}
