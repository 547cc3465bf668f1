/*
 * survey.h: decides whether a server without a cluster joins one, creates one or waits.
 *
 * The server asks all listed peers, including itself, in rounds. The host sends the questions and
 * reports what became of them. README.md has the rules, and the argument that they never create a
 * second cluster.
 */
#ifndef ND_SURVEY_H
#define ND_SURVEY_H

#include "../wire/wire.h"

#define SURVEY_PEERS_MAX 16
#define SURVEY_PAUSE_MS 500 /* between two rounds */

typedef struct SurveyQuestion
{
	uint64_t host_id;
	char address[ND_ADDRESS_MAX];
} SurveyQuestion;

/* These values are part of the wire format. */
typedef enum SurveyAnswerKind
{
	SURVEY_NO_ANSWER = 0,
	SURVEY_EMPTY = 1, /* the peer has no cluster, and is neither joining nor creating one */
	SURVEY_MEMBER = 2
} SurveyAnswerKind;

typedef struct SurveyAnswer
{
	SurveyAnswerKind kind;
	NdNodeId predecessor; /* MEMBER: another server's node that has the asker's address, or 0 */
	uint64_t cluster_id;  /* MEMBER */
	uint64_t life;		  /* EMPTY: this and the next are those of the peer's SurveyConfig */
	uint64_t list_digest; /* inverted if the peer has data */
} SurveyAnswer;

typedef struct SurveyConfig
{
	uint32_t peer_count;  /* with 0, only the calls of members can prevent a new cluster */
	uint32_t quiet_ms;	  /* how long to watch for such calls before creating a cluster */
	uint64_t life;		  /* a random number that is new after every restart of the server */
	uint64_t list_digest; /* of the peers' addresses, in their order */
	uint64_t cluster_id;  /* unless 0, join only this cluster, and never create one */
	bool has_data;		  /* the server has databases or tables, so it could not receive a copy */
} SurveyConfig;

typedef enum SurveyVerdict
{
	SURVEY_UNDECIDED,
	SURVEY_CONTACTED,	  /* a member of some cluster has called this server's address */
	SURVEY_NOT_FIRST,	  /* no peer has a cluster, and creating it is another server's job */
	SURVEY_ONLY_JOINS,	  /* no peer has the configured cluster */
	SURVEY_PEER_SILENT,	  /* this and the next four are about Survey.peer */
	SURVEY_OTHER_LIST,	  /* the peer has another list of peers */
	SURVEY_PEER_HAS_DATA, /* it is not the first, so a new cluster would lack its data */
	SURVEY_LISTED_TWICE,  /* an earlier address leads to the same server */
	SURVEY_OTHER_CLUSTER, /* its cluster is not the configured one, or not an earlier peer's */
	SURVEY_JOIN,		  /* this and the next end the survey */
	SURVEY_CREATE
} SurveyVerdict;

typedef struct Survey
{
	SurveyConfig config;
	SurveyVerdict verdict; /* of the last complete round */
	uint32_t peer;
	uint64_t cluster_id;  /* JOIN */
	NdNodeId predecessor; /* JOIN: the node to replace, or 0 */
	uint32_t quiet_left_ms;
	uint32_t pause_left_ms;
	uint32_t unanswered; /* a bit for each peer whose question is in flight */
	bool is_contacted;
	bool has_lives; /* all peers were empty in the last complete round */
	uint64_t lives[SURVEY_PEERS_MAX];
	SurveyAnswer answers[SURVEY_PEERS_MAX];
} Survey;

void survey_init(Survey *s, const SurveyConfig *config);
void survey_tick(Survey *s, uint32_t elapsed_ms);

/*
 * Returns true if a round begins. The host must then ask every peer, and report exactly one answer
 * from each, which is SURVEY_NO_ANSWER after any failure.
 */
bool survey_begin_round(Survey *s);
void survey_take_answer(Survey *s, uint32_t peer, const SurveyAnswer *answer);
/* A member of a cluster has connected to this server's address. */
void survey_note_member_call(Survey *s);

/* Once this is true, the host must stop answering for this server before it acts on the verdict. */
bool survey_has_ended(const Survey *s);
/* The answer of a server that runs this survey. */
SurveyAnswer survey_own_answer(const Survey *s);

/* ---- messages (survey_message.c); the decoders return false for any other bytes ---- */

void survey_encode_question(const SurveyQuestion *question, NdBuf *out);
bool survey_decode_question(const uint8_t *data, size_t len, SurveyQuestion *out);
void survey_encode_answer(const SurveyAnswer *answer, NdBuf *out);
bool survey_decode_answer(const uint8_t *data, size_t len, SurveyAnswer *out);

#endif
