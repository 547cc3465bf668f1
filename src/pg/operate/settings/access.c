/*
 * access.c: checks and installs pg_hba.conf and pg_ident.conf.
 *
 * Invariants:
 * 1. A candidate is parsed by PostgreSQL's own code, in the directory of the real file. That also
 *    proves that the node can write there, and finds the files that the candidate refers to.
 * 2. A node installs each version once, so a later edit of its file stays until the next version.
 * 3. An exempt node marks the files that it skips, and installs them when its exemption ends. The
 *    mark is written before the version is stored, and removed after the file is installed.
 */
#include "settings_internal.h"

#include <pwd.h>
#include <sys/stat.h>
#include <unistd.h>

/* Kerberos' headers are not needed, and Port has the same layout without them. */
#undef ENABLE_GSS
#include "libpq/crypt.h"
#include "libpq/hba.h"
#include "libpq/ifaddr.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/acl.h"

typedef enum Match
{
	MATCH_NO,
	MATCH_UNKNOWN, /* host names, interfaces and regular expressions are not evaluated */
	MATCH_YES
} Match;

/* A line of pg_ident.conf. PostgreSQL's own structure differs between versions. */
typedef struct UserMap
{
	const char *name;
	const char *system_user;
	const char *role;
} UserMap;

const char *access_path(const char *name)
{
	if (strcmp(name, SETTINGS_HBA) == 0)
		return HbaFileName;
	return strcmp(name, SETTINGS_IDENT) == 0 ? IdentFileName : NULL;
}

/* A symbolic link must stay one. */
static char *resolve_path(const char *name)
{
	char resolved[PATH_MAX];

	return pstrdup(realpath(access_path(name), resolved) != NULL ? resolved : access_path(name));
}

/* The mark is in the data directory, because an exempt node's own files may be read-only. */
static char *mark_path(const char *name)
{
	return psprintf("nodedb.exempt.%s", name);
}

static bool was_exempt(const char *name)
{
	return access(mark_path(name), F_OK) == 0;
}

void access_update_exemptions(const Config *config, List *rows)
{
	ListCell *cell;

	foreach (cell, rows)
	{
		const char *name = ((Setting *) lfirst(cell))->name;

		if (access_path(name) == NULL || config_is_local(config, name) == was_exempt(name))
			continue;
		if (was_exempt(name))
			(void) durable_unlink(mark_path(name), ERROR);
		else
			config_write_file(mark_path(name), "", 0);
	}
}

List *access_plan(const Config *config, List *rows, int version)
{
	List *files = NIL;
	ListCell *cell;

	foreach (cell, rows)
	{
		Setting *row = lfirst(cell);
		const char *path = access_path(row->name);

		if (path != NULL && row->base != NULL &&
			(row->version > version || was_exempt(row->name)) &&
			!config_is_local(config, row->name) &&
			(access(path, R_OK) != 0 || strcmp(config_read_file(path), row->base) != 0))
			files = lappend(files, row);
	}
	return files;
}

/* ---- parsing ---- */

static char *copy_field(const TokenizedAuthLine *line, int number)
{
	return pstrdup(((AuthToken *) linitial(list_nth(line->fields, number)))->string);
}

static UserMap *parse_user_map(TokenizedAuthLine *line)
{
	UserMap *map;

	if (parse_ident_line(line, DEBUG3) == NULL)
		return NULL;
	map = palloc(sizeof(UserMap));
	*map = (UserMap){copy_field(line, 0), copy_field(line, 1), copy_field(line, 2)};
	return map;
}

static List *parse_lines(List *lines, const char *name)
{
	bool is_hba = strcmp(name, SETTINGS_HBA) == 0;
	List *rules = NIL;
	ListCell *cell;

	foreach (cell, lines)
	{
		TokenizedAuthLine *line = lfirst(cell);
		void *rule = NULL;

		if (line->err_msg == NULL)
			rule = is_hba ? (void *) parse_hba_line(line, DEBUG3) : (void *) parse_user_map(line);
		if (rule == NULL || line->err_msg != NULL)
			ereport(ERROR, (errcode(ERRCODE_CONFIG_FILE_ERROR),
							errmsg("line %d of %s is invalid: %s", line->line_num, name,
								   line->err_msg != NULL ? line->err_msg : "invalid option")));
		rules = lappend(rules, rule);
	}
	if (is_hba && rules == NIL)
		ereport(ERROR, (errcode(ERRCODE_CONFIG_FILE_ERROR), errmsg("%s has no rules", name)));
	return rules;
}

static List *parse_file(const char *path, const char *name)
{
	FILE *file = pg_open_auth_file(path);
	List *lines = NIL;
	List *rules;

	if (file == NULL)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not open file \"%s\": %m", path)));
	pg_tokenize_auth_file(path, file, &lines);
	rules = parse_lines(lines, name);
	pg_close_auth_file(file);
	return rules;
}

static List *parse_candidate(const char *name, const char *contents)
{
	char *path = psprintf("%s.nodedb-check-%d", access_path(name), MyProcPid);
	List *volatile rules = NIL;

	PG_TRY();
	{
		config_write_file(path, contents, strlen(contents));
		rules = parse_file(path, name);
	}
	PG_FINALLY();
	{
		(void) unlink(path);
	}
	PG_END_TRY();
	return rules;
}

static void run_check(void *arg)
{
	const Setting *row = arg;

	(void) parse_candidate(row->name, row->base);
}

char *access_check(const Setting *row)
{
	return check_catch(run_check, unconstify(Setting *, row));
}

void access_install(const Setting *row)
{
	char *path = resolve_path(row->name);
	char *candidate = psprintf("%s.nodedb-new", path);
	struct stat old;

	config_write_file(candidate, row->base, strlen(row->base));
	if (stat(path, &old) == 0)
	{
		const char *contents = config_read_file(path);

		config_write_file(psprintf("%s.nodedb-old", path), contents, strlen(contents));
		(void) chmod(candidate, old.st_mode & (S_IRWXU | S_IRWXG | S_IRWXO));
	}
	(void) durable_rename(candidate, path, ERROR);
}

/* ---- the caller's own login ---- */

static bool is_member_by_name(const char *group)
{
	Oid role = get_role_oid(MyProcPort->user_name, true);
	Oid other = get_role_oid(group, true);

	return OidIsValid(role) && OidIsValid(other) && is_member_of_role_nosuper(role, other);
}

static Match match_token(const AuthToken *token, bool is_database)
{
	const char *name = is_database ? MyProcPort->database_name : MyProcPort->user_name;
	const char *keyword = token->quoted ? "" : token->string;
	bool matches = strcmp(token->string, name) == 0;

	if (token->string[0] == '/')
		return MATCH_UNKNOWN;
	if (strcmp(keyword, "all") == 0)
		matches = true;
	else if (!is_database && keyword[0] == '+')
		matches = is_member_by_name(keyword + 1);
	else if (is_database && strcmp(keyword, "sameuser") == 0)
		matches = strcmp(name, MyProcPort->user_name) == 0;
	else if (is_database && (strcmp(keyword, "samerole") == 0 || strcmp(keyword, "samegroup") == 0))
		matches = is_member_by_name(name);
	else if (is_database && strcmp(keyword, "replication") == 0)
		matches = false;
	return matches ? MATCH_YES : MATCH_NO;
}

static Match match_tokens(List *tokens, bool is_database)
{
	Match best = MATCH_NO;
	ListCell *cell;

	foreach (cell, tokens)
		best = Max(best, match_token(lfirst(cell), is_database));
	return best;
}

static Match match_connection(const HbaLine *rule)
{
	const struct sockaddr_storage *client = &MyProcPort->raddr.addr;

	if (rule->conntype == ctLocal || client->ss_family == AF_UNIX)
		return rule->conntype == ctLocal && client->ss_family == AF_UNIX ? MATCH_YES : MATCH_NO;
	if (rule->conntype == (MyProcPort->ssl_in_use ? ctHostNoSSL : ctHostSSL))
		return MATCH_NO;
	if (rule->ip_cmp_method == ipCmpMask && rule->hostname == NULL)
	{
		if (client->ss_family != rule->addr.ss_family ||
			!pg_range_sockaddr(client, &rule->addr, &rule->mask))
			return MATCH_NO;
	}
	else if (rule->ip_cmp_method != ipCmpAll)
		return MATCH_UNKNOWN;
	return rule->conntype == ctHostGSS || rule->conntype == ctHostNoGSS ? MATCH_UNKNOWN : MATCH_YES;
}

/* The client's name in the operating system. Returns NULL if the rule would not look it up here. */
static const char *find_peer(const HbaLine *rule)
{
	const struct passwd *entry;
	uid_t user;
	gid_t group;

	if (rule->auth_method != uaPeer || getpeereid(MyProcPort->sock, &user, &group) != 0)
		return NULL;
	entry = getpwuid(user);
	return entry != NULL ? pstrdup(entry->pw_name) : NULL;
}

static bool may_map_to_role(const char *name, const char *peer)
{
	List *maps = access(IdentFileName, F_OK) == 0 ? parse_file(IdentFileName, SETTINGS_IDENT) : NIL;
	ListCell *cell;

	foreach (cell, maps)
	{
		const UserMap *map = lfirst(cell);
		AuthToken role = {.string = unconstify(char *, map->role)};

		if (strcmp(map->name, name) == 0 &&
			(map->system_user[0] == '/' || ((peer == NULL || strcmp(map->system_user, peer) == 0) &&
											match_token(&role, false) != MATCH_NO)))
			return true;
	}
	return false;
}

/* Returns NULL unless the rule is certain to refuse the session's role. */
static const char *find_refusal(const HbaLine *rule)
{
	const char *peer = find_peer(rule);
	const char *password;
	const char *detail;

	if (rule->auth_method == uaReject)
		return "rejects it";
	if (rule->usermap != NULL && rule->usermap[0] != '\0')
		return may_map_to_role(rule->usermap, peer)
				   ? NULL
				   : psprintf("uses map \"%s\", which has no line for it in pg_ident.conf",
							  rule->usermap);
	if (peer != NULL && strcmp(peer, MyProcPort->user_name) != 0)
		return psprintf("requires peer authentication, but the client runs as user \"%s\"", peer);
	if (rule->auth_method != uaPassword && rule->auth_method != uaMD5 &&
		rule->auth_method != uaSCRAM)
		return NULL;
	if ((password = get_role_password(MyProcPort->user_name, &detail)) == NULL)
		return "requires a password, but the role has no valid one";
	if (rule->auth_method == uaSCRAM && get_password_type(password) == PASSWORD_TYPE_MD5)
		return "requires SCRAM, but the role has an MD5 password";
	return NULL;
}

void access_require_own_login(const char *rules)
{
	List *parsed = parse_candidate(SETTINGS_HBA, rules);
	const char *reason = "No line matches this connection.";
	ListCell *cell;

	if (MyProcPort == NULL)
		return;
	foreach (cell, parsed)
	{
		const HbaLine *rule = lfirst(cell);
		Match match = Min(match_connection(rule), Min(match_tokens(rule->databases, true),
													  match_tokens(rule->roles, false)));

		if (match != MATCH_NO && find_refusal(rule) == NULL)
			return;
		if (match != MATCH_YES)
			continue;
		reason = psprintf("Line %d matches this connection and %s.", rule->linenumber,
						  find_refusal(rule));
		break;
	}
	ereport(ERROR,
			(errcode(ERRCODE_CONFIG_FILE_ERROR),
			 errmsg("the new rules would not admit role \"%s\" to database \"%s\"",
					MyProcPort->user_name, MyProcPort->database_name),
			 errdetail("%s", reason),
			 errhint("Correct the rules, or share them over a connection that they admit.")));
}
