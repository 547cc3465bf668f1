/*
 * survey_host.c: connects a survey (core/assembly/README.md) to the node port.
 *
 * The command passes the peers in `seeds`, the secret in `token` and the quiet time in `timeout_ms`.
 * It returns a verdict. For SURVEY_JOIN, `text` is then a join token, `seeds` lists the members that
 * have answered, and `node` is the predecessor. For a verdict to wait, `text` gives the reason.
 *
 * Invariants:
 * 1. A server that is not a member answers only while this command runs. No other command runs
 *    then, so the server is neither joining nor creating a cluster.
 * 2. The transport ends with the survey, so an answer never reaches a later survey.
 * 3. The command ends after a few seconds, because its caller cannot process interrupts meanwhile.
 */
#include "survey_host.h"
#include "keys.h"
#include "worker.h"

#include "state/member/listen_address.h"

#include "core/assembly/survey.h"

#include "access/xlog.h"
#include "lib/stringinfo.h"

#define ANSWER_MS 2000
#define ASKING_MS (3 * (ANSWER_MS + SURVEY_PAUSE_MS)) /* in addition to the quiet time */
#define CAUSE_BYTES 200

StaticAssertDecl(HOST_PORT_LIST_MAX <= SURVEY_PEERS_MAX, "a survey must cover any list of peers");

static uint64 life = 0;

static struct
{
	bool is_running;
	int64 left_ms;
	Survey survey;
	HostPortList peers;
	JoinToken token;
	char caller[ND_ADDRESS_MAX];				  /* a member that has called */
	char causes[HOST_PORT_LIST_MAX][CAUSE_BYTES]; /* why a peer's last question failed */
} host;

/* ---- asking ---- */

static void begin_survey(const NodedbCommand *c)
{
	char why[HOST_PORT_WHY_BYTES];

	memset(&host, 0, sizeof(host));
	if (life == 0 && !pg_strong_random(&life, sizeof(life)))
		elog(ERROR, "could not generate random bytes");
	if (!host_port_parse_list(c->seeds, &host.peers, why))
		elog(ERROR, "invalid peer: %s", why); /* the setting's check hook has accepted the list */
	if (!join_token_parse(c->token, &host.token))
		strlcpy(host.token.secret, c->token, sizeof(host.token.secret));
	host.token.tls_only = true;
	rw.transport = raft_worker_connect(0, 0, 0, listen_address_bound());
	keys_use_for_survey(host.peers.count > 0 ? &host.token : NULL);
	survey_init(&host.survey,
				&(SurveyConfig){.peer_count = host.peers.count,
								.quiet_ms = c->timeout_ms,
								.life = life,
								.has_data = c->name[0] != '\0',
								.list_digest = nd_checksum(c->seeds, strlen(c->seeds), 0),
								.cluster_id = host.token.cluster_id});
	host.left_ms = (int64) c->timeout_ms + ASKING_MS;
	host.is_running = true;
}

static void note_failure(uint32 peer, const void *cause, size_t len)
{
	const char *text = cause;

	len = Min(len, CAUSE_BYTES - 1);
	for (size_t i = 0; i < len; i++)
		host.causes[peer][i] = (char) (text[i] >= ' ' && text[i] <= '~' ? text[i] : '?');
	host.causes[peer][len] = '\0';
	survey_take_answer(&host.survey, peer, &(SurveyAnswer){.kind = SURVEY_NO_ANSWER});
}

/* A request's ID is the number of its peer, counted from 1. */
static void ask_peers(void)
{
	static const char unsent[] = "could not send the request";
	SurveyQuestion question = {.host_id = GetSystemIdentifier()};
	NdBuf bytes;

	strlcpy(question.address, listen_address_advertised(), sizeof(question.address));
	nd_buf_init(&bytes);
	survey_encode_question(&question, &bytes);
	for (uint32 i = 0; i < host.peers.count; i++)
		if (bytes.failed ||
			rw.transport->ops->request(rw.transport, host.peers.items[i].text, i + 1, bytes.data,
									   bytes.len, ANSWER_MS) != ND_OK)
			note_failure(i, unsent, strlen(unsent));
	nd_buf_free(&bytes);
}

bool survey_host_answer(uint64 request_id, bool ok, const uint8 *data, size_t len)
{
	static const char unknown[] = "it is still starting, or runs an older version of nodedb";
	SurveyAnswer answer;

	if (!host.is_running || request_id < 1 || request_id > host.peers.count)
		return false;
	if (!ok)
		note_failure(request_id - 1, data, len);
	else if (survey_decode_answer(data, len, &answer))
		survey_take_answer(&host.survey, request_id - 1, &answer);
	else
		note_failure(request_id - 1, unknown, strlen(unknown));
	return true;
}

void survey_host_member_called(void *ctx, const char *address)
{
	strlcpy(host.caller, address, sizeof(host.caller));
	survey_note_member_call(&host.survey);
}

void survey_host_tick(void)
{
	if (!host.is_running)
		return;
	host.left_ms -= TICK_MS;
	survey_tick(&host.survey, TICK_MS);
}

/* ---- the result ---- */

static char *describe_wait(void)
{
	const char *peer = host.peers.items[host.survey.peer].text;

	switch (host.survey.verdict)
	{
		case SURVEY_CONTACTED:
			return psprintf("A node of an existing cluster has connected to %s from %s.",
							listen_address_advertised(), host.caller);
		case SURVEY_NOT_FIRST:
			return psprintf("No peer has a cluster yet. The first peer, %s, must create it.", peer);
		case SURVEY_ONLY_JOINS:
			return "The secret is a join token, and no node of its cluster has answered.";
		case SURVEY_PEER_SILENT:
			return psprintf("Peer %s may have a cluster, but has not answered: %s.", peer,
							host.causes[host.survey.peer]);
		case SURVEY_OTHER_LIST:
			return psprintf("Peer %s has a different value of nodedb.peers.", peer);
		case SURVEY_PEER_HAS_DATA:
			return psprintf("Peer %s has databases or tables, which a new cluster would lack. List "
							"it first in nodedb.peers on all servers, or empty it.",
							peer);
		case SURVEY_LISTED_TWICE:
			return psprintf("Peer %s is the same server as an earlier one in nodedb.peers.", peer);
		case SURVEY_OTHER_CLUSTER:
			return psprintf("Peer %s belongs to a different cluster than the join token or an "
							"earlier peer.",
							peer);
		default:
			return "The peers' answers have not settled yet.";
	}
}

static void finish_with_cluster(NodedbCommand *c)
{
	char token[JOIN_TOKEN_TEXT_MAX];
	StringInfoData seeds;

	initStringInfo(&seeds);
	for (uint32 i = 0; i < host.peers.count; i++)
		if (host.survey.answers[i].kind == SURVEY_MEMBER)
			appendStringInfo(&seeds, "%s%s", seeds.len > 0 ? "," : "", host.peers.items[i].text);
	strlcpy(c->seeds, seeds.data, sizeof(c->seeds));
	c->node = host.survey.predecessor;
	host.token.cluster_id = host.survey.cluster_id;
	join_token_format(&host.token, token);
	command_finish(ND_OK, 0, NULL, "%s", token);
	explicit_bzero(token, sizeof(token));
}

static void end_survey(NodedbCommand *c)
{
	host.is_running = false;
	raft_worker_disconnect();
	c->verdict = host.survey.verdict;
	if (host.survey.verdict == SURVEY_JOIN)
		finish_with_cluster(c);
	else
		command_finish(ND_OK, 0, NULL, "%s", describe_wait());
	explicit_bzero(&host.token, sizeof(host.token));
}

void survey_host_run(NodedbCommand *c)
{
	if (rw.node != NULL)
	{
		command_finish(ND_INVALID, 0, NULL, "this server is already node %u of a cluster",
					   nodedb_shared->self);
		return;
	}
	if (!host.is_running)
		begin_survey(c);
	if (survey_has_ended(&host.survey) || host.left_ms <= 0 || c->pid == 0 ||
		(host.peers.count == 0 && host.survey.verdict == SURVEY_CONTACTED))
		end_survey(c);
	else if (survey_begin_round(&host.survey))
		ask_peers();
}

/* ---- answering ---- */

/* This process is the only writer of the members in shared memory, so it needs no lock. */
static SurveyAnswer answer_as_member(const SurveyQuestion *question)
{
	const NodedbShared *s = nodedb_shared;
	SurveyAnswer answer = {.kind = SURVEY_MEMBER, .cluster_id = s->cluster_id};

	/* A node with the asker's host ID is the asker's own, from a join that was interrupted. */
	for (uint32 i = 0; i < s->n_members; i++)
		if (strcmp(s->members[i].address, question->address) == 0 &&
			s->members[i].host_id != question->host_id)
			answer.predecessor = Max(answer.predecessor, s->members[i].node);
	return answer;
}

bool survey_host_request(uint64 request_id, const uint8 *data, size_t len)
{
	SurveyQuestion question;
	SurveyAnswer answer = {.kind = SURVEY_NO_ANSWER};
	NdBuf bytes;

	if (!survey_decode_question(data, len, &question))
		return false;
	if (rw.node != NULL)
		answer = answer_as_member(&question);
	else if (host.is_running)
		answer = survey_own_answer(&host.survey);
	nd_buf_init(&bytes);
	survey_encode_answer(&answer, &bytes);
	(void) rw.transport->ops->answer(rw.transport, request_id, bytes.data,
									 bytes.failed ? 0 : bytes.len);
	nd_buf_free(&bytes);
	return true;
}
