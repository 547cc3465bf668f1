/*
 * survey_message.c: encodes and parses the question and the answer of a survey (survey.h).
 *
 * Both are sealed bytes (base.h). A node of release 0.6 takes the question for a malformed join
 * request, and its refusal counts as no answer.
 */
#include "survey.h"

#define QUESTION_MAGIC 0x5153444eu /* "NDSQ" */
#define ANSWER_MAGIC 0x4153444eu   /* "NDSA" */
#define SURVEY_FORMAT 1

void survey_encode_question(const SurveyQuestion *question, NdBuf *out)
{
	size_t start = nd_seal_begin(out, QUESTION_MAGIC, SURVEY_FORMAT);

	nd_buf_u64(out, question->host_id);
	nd_buf_text(out, question->address);
	nd_seal_end(out, start);
}

bool survey_decode_question(const uint8_t *data, size_t len, SurveyQuestion *out)
{
	NdReader r;

	if (nd_seal_open(&r, data, len, QUESTION_MAGIC, SURVEY_FORMAT) != ND_OK)
		return false;
	out->host_id = nd_read_u64(&r);
	return nd_read_text(&r, out->address, sizeof(out->address)) && !r.failed;
}

void survey_encode_answer(const SurveyAnswer *answer, NdBuf *out)
{
	size_t start = nd_seal_begin(out, ANSWER_MAGIC, SURVEY_FORMAT);

	nd_buf_u8(out, (uint8_t) answer->kind);
	nd_buf_u32(out, answer->predecessor);
	nd_buf_u64(out, answer->cluster_id);
	nd_buf_u64(out, answer->life);
	nd_buf_u64(out, answer->list_digest);
	nd_seal_end(out, start);
}

bool survey_decode_answer(const uint8_t *data, size_t len, SurveyAnswer *out)
{
	NdReader r;
	uint8_t kind;

	if (nd_seal_open(&r, data, len, ANSWER_MAGIC, SURVEY_FORMAT) != ND_OK)
		return false;
	kind = nd_read_u8(&r);
	out->kind = kind <= SURVEY_MEMBER ? (SurveyAnswerKind) kind : SURVEY_NO_ANSWER;
	out->predecessor = nd_read_u32(&r);
	out->cluster_id = nd_read_u64(&r);
	out->life = nd_read_u64(&r);
	out->list_digest = nd_read_u64(&r);
	return !r.failed && out->kind != SURVEY_NO_ANSWER;
}
