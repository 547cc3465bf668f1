/*
 * assembly.c: reads the peer list and the secret (assembly.h).
 *
 * Invariant: the secret appears in no setting and in no message.
 */
#include "assembly.h"

#include "adoption_state.h"
#include "listen_address.h"
#include "membership.h"
#include "state/worker/workers.h"

#include "core/wire/join_token.h"

#include "storage/fd.h"
#include "utils/builtins.h"

#define SECRET_LENGTH_MIN 16
#define SECRET_LENGTH_MAX 1024
#define DERIVED_BYTES 16 /* as many as a generated token has */
#define WHITE_SPACE " \t\r\n"
#define UTF8_MARK "\xef\xbb\xbf" /* some editors begin a file with it */
#define SECRET_HINT                                                                                \
	"Put the same random text, such as the output of \"openssl rand -hex 32\", in the file that "  \
	"nodedb.secret_file names or in the environment variable NODEDB_SECRET on every server."

char *nodedb_peers;
char *nodedb_secret_file;
int nodedb_init_wait;

static bool has_peers = false;

void assembly_init(void)
{
	const char *peers = getenv("NODEDB_PEERS");

	if (peers != NULL)
		SetConfigOption("nodedb.peers", peers, PGC_POSTMASTER, PGC_S_ENV_VAR);
	has_peers = listen_address_complete_list(nodedb_peers)[0] != '\0';
	if (has_peers)
		worker_register(WORKER_ASSEMBLER);
}

bool assembly_is_pending(void)
{
	return has_peers && adoption_member_state() == MEMBER_NONE && !membership_is_restored() &&
		   !adoption_has_left();
}

static char *read_secret_file(void)
{
	char *text = palloc0(SECRET_LENGTH_MAX + 2);
	FILE *file = AllocateFile(nodedb_secret_file, "r");

	if (file == NULL || (fread(text, 1, SECRET_LENGTH_MAX + 1, file) == 0 && ferror(file)))
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read file \"%s\": %m", nodedb_secret_file),
						errhint(SECRET_HINT)));
	(void) FreeFile(file);
	return text;
}

char *assembly_read_secret(void)
{
	const char *variable = getenv("NODEDB_SECRET");
	char *text = nodedb_secret_file[0] != '\0' ? read_secret_file()
											   : pstrdup(variable != NULL ? variable : "");
	char *secret = palloc0(JOIN_TOKEN_TEXT_MAX);
	bool is_too_long = strlen(text) > SECRET_LENGTH_MAX;
	uint8 hash[WIRE_TOKEN_HASH_BYTES];
	JoinToken token;
	size_t length;

	if (strncmp(text, UTF8_MARK, strlen(UTF8_MARK)) == 0)
		text += strlen(UTF8_MARK);
	text += strspn(text, WHITE_SPACE);
	length = strlen(text);
	while (length > 0 && strchr(WHITE_SPACE, text[length - 1]) != NULL)
		length--;
	if (length < SECRET_LENGTH_MIN || is_too_long)
		ereport(ERROR, (errcode(ERRCODE_CONFIG_FILE_ERROR),
						errmsg("nodedb.peers requires a secret of %d to %d characters",
							   SECRET_LENGTH_MIN, SECRET_LENGTH_MAX),
						errhint(SECRET_HINT)));
	if (join_token_parse(text, &token))
		join_token_format(&token, secret);
	else
	{
		wire_token_hash(text, length, hash);
		(void) hex_encode((const char *) hash, DERIVED_BYTES, secret);
	}
	explicit_bzero(text, length);
	return secret;
}
