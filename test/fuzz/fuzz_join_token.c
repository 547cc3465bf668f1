/*
 * fuzz_join_token.c: any text as a join token. A token that is accepted is formatted to a text that
 * parses to the same token.
 */
#include "../../src/core/wire/join_token.h"

#include "fuzz.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char input[256] = "";
	char text[JOIN_TOKEN_TEXT_MAX];
	JoinToken token;
	JoinToken again;

	if (size >= sizeof(input))
		return 0;
	memcpy(input, data, size);
	if (!join_token_parse(input, &token))
		return 0;
	join_token_format(&token, text);
	MUST(join_token_parse(text, &again));
	MUST(token.cluster_id == again.cluster_id && token.tls_only == again.tls_only);
	MUST(strcmp(token.secret, again.secret) == 0);
	return 0;
}
