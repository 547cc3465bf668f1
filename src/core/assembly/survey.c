/*
 * survey.c: the decision of a server without a cluster (survey.h).
 *
 * Invariants:
 * 1. A round begins only after every question of the previous round has been answered or has failed.
 * 2. Only the first peer of the list creates a cluster, and only if all peers have that list.
 * 3. It does so only after two successive rounds in which every peer was empty, in the same life.
 * 4. A survey that a member has called never creates a cluster.
 */
#include "survey.h"

#include <string.h>

#include "../base/mutant.h"

void survey_init(Survey *s, const SurveyConfig *config)
{
	memset(s, 0, sizeof(*s));
	s->config = *config;
	s->quiet_left_ms = config->quiet_ms;
}

bool survey_has_ended(const Survey *s)
{
	return s->verdict == SURVEY_JOIN || s->verdict == SURVEY_CREATE;
}

SurveyAnswer survey_own_answer(const Survey *s)
{
	if (survey_has_ended(s))
		return (SurveyAnswer){.kind = SURVEY_NO_ANSWER};
	return (SurveyAnswer){.kind = SURVEY_EMPTY,
						  .life = s->config.life,
						  .list_digest =
							  s->config.has_data ? ~s->config.list_digest : s->config.list_digest};
}

/* ---- judging a round ---- */

static SurveyVerdict blame_peer(Survey *s, uint32_t peer, SurveyVerdict verdict)
{
	s->peer = peer;
	return verdict;
}

/* Returns SURVEY_UNDECIDED if no member has answered. */
static SurveyVerdict judge_members(Survey *s)
{
	uint64_t cluster_id = s->config.cluster_id;
	NdNodeId predecessor = 0;
	bool found = false;

	for (uint32_t i = 0; i < s->config.peer_count; i++)
	{
		const SurveyAnswer *answer = &s->answers[i];

		if (answer->kind != SURVEY_MEMBER)
			continue;
		if (cluster_id != 0 && answer->cluster_id != cluster_id)
			return blame_peer(s, i, SURVEY_OTHER_CLUSTER);
		cluster_id = answer->cluster_id;
		found = true;
		/* Node IDs only grow, so a lower one comes from a member that lags. */
		if (answer->predecessor > predecessor)
			predecessor = answer->predecessor;
	}
	if (!found)
		return SURVEY_UNDECIDED;
	s->cluster_id = cluster_id;
	s->predecessor = predecessor;
	return SURVEY_JOIN;
}

/* Returns SURVEY_UNDECIDED if this round allows this server to create a cluster. */
static SurveyVerdict find_obstacle(Survey *s)
{
	if (s->config.cluster_id != 0)
		return SURVEY_ONLY_JOINS;
	if (s->is_contacted)
		return SURVEY_CONTACTED;
	for (uint32_t i = 0; i < s->config.peer_count; i++)
	{
		const SurveyAnswer *answer = &s->answers[i];
		bool has_data = answer->list_digest == ~s->config.list_digest;

		if (answer->kind != SURVEY_EMPTY && MUTANT(SURVEY_SILENT_IS_EMPTY))
			continue;
		if (answer->kind != SURVEY_EMPTY)
			return blame_peer(s, i, SURVEY_PEER_SILENT);
		if (has_data && i > 0)
			return blame_peer(s, i, SURVEY_PEER_HAS_DATA);
		if (!has_data && answer->list_digest != s->config.list_digest && !MUTANT(SURVEY_ANY_LIST))
			return blame_peer(s, i, SURVEY_OTHER_LIST);
		for (uint32_t earlier = 0; earlier < i; earlier++)
			if (s->answers[earlier].life == answer->life)
				return blame_peer(s, i, SURVEY_LISTED_TWICE);
	}
	if (s->config.peer_count > 0 && s->answers[0].life != s->config.life &&
		!MUTANT(SURVEY_ANY_PEER_CREATES))
		return SURVEY_NOT_FIRST;
	return SURVEY_UNDECIDED;
}

static void judge_round(Survey *s)
{
	bool is_repeated = s->has_lives || MUTANT(SURVEY_ONE_ROUND);

	s->peer = 0;
	s->pause_left_ms = SURVEY_PAUSE_MS;
	s->verdict = judge_members(s);
	if (s->verdict == SURVEY_UNDECIDED)
		s->verdict = find_obstacle(s);
	for (uint32_t i = 0; i < s->config.peer_count; i++)
	{
		if (s->has_lives && s->lives[i] != s->answers[i].life && !MUTANT(SURVEY_IGNORES_RESTART))
			is_repeated = false;
		s->lives[i] = s->verdict == SURVEY_UNDECIDED ? s->answers[i].life : 0;
	}
	s->has_lives = s->verdict == SURVEY_UNDECIDED;
	if (s->has_lives && is_repeated && s->quiet_left_ms == 0)
		s->verdict = SURVEY_CREATE;
}

/* ---- events ---- */

static uint32_t count_down(uint32_t left_ms, uint32_t elapsed_ms)
{
	return left_ms > elapsed_ms ? left_ms - elapsed_ms : 0;
}

void survey_tick(Survey *s, uint32_t elapsed_ms)
{
	s->quiet_left_ms = count_down(s->quiet_left_ms, elapsed_ms);
	s->pause_left_ms = count_down(s->pause_left_ms, elapsed_ms);
	if (s->config.peer_count == 0 && !survey_has_ended(s))
		judge_round(s);
}

bool survey_begin_round(Survey *s)
{
	if (survey_has_ended(s) || s->unanswered != 0 || s->pause_left_ms > 0)
		return false;
	memset(s->answers, 0, sizeof(s->answers));
	s->unanswered = (1u << s->config.peer_count) - 1;
	return s->unanswered != 0;
}

void survey_take_answer(Survey *s, uint32_t peer, const SurveyAnswer *answer)
{
	if (peer >= SURVEY_PEERS_MAX || (s->unanswered & (1u << peer)) == 0)
		return;
	s->answers[peer] = *answer;
	s->unanswered &= ~(1u << peer);
	if (s->unanswered == 0)
		judge_round(s);
}

void survey_note_member_call(Survey *s)
{
	s->is_contacted = true;
}
