/*
 * test_survey.c: the verdicts and messages of a survey. test/sim/assembly.c covers the orders of
 * events.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/assembly/survey.h"

#define OWN_LIFE 1
#define QUIET_MS 3000

#define EMPTY(number) ((SurveyAnswer){.kind = SURVEY_EMPTY, .life = (number)})
#define MEMBER(cluster, node)                                                                      \
	((SurveyAnswer){.kind = SURVEY_MEMBER, .cluster_id = (cluster), .predecessor = (node)})
#define SILENT ((SurveyAnswer){.kind = SURVEY_NO_ANSWER})

static Survey begin(SurveyConfig config)
{
	Survey s;

	config.life = OWN_LIFE;
	survey_init(&s, &config);
	return s;
}

static SurveyVerdict run_round(Survey *s, SurveyAnswer first, SurveyAnswer second)
{
	survey_tick(s, SURVEY_PAUSE_MS);
	assert_true(survey_begin_round(s));
	assert_false(survey_begin_round(s));
	survey_take_answer(s, 0, &first);
	survey_take_answer(s, 0, &SILENT); /* a duplicate is ignored */
	survey_take_answer(s, 1, &second);
	assert_false(survey_begin_round(s));
	return s->verdict;
}

static void test_only_the_first_peer_may_have_data(void **state)
{
	Survey s = begin((SurveyConfig){.peer_count = 2, .has_data = true});
	SurveyAnswer own = survey_own_answer(&s);
	SurveyAnswer other = own;

	(void) state;
	other.life = 2;
	assert_int_equal(run_round(&s, own, other), SURVEY_PEER_HAS_DATA);
	assert_int_equal(run_round(&s, own, EMPTY(2)), SURVEY_UNDECIDED);
	assert_int_equal(run_round(&s, own, EMPTY(2)), SURVEY_CREATE);
}

static void test_without_peers_only_a_call_prevents_a_cluster(void **state)
{
	Survey quiet = begin((SurveyConfig){.quiet_ms = QUIET_MS});
	Survey called = quiet;

	(void) state;
	assert_false(survey_begin_round(&quiet));
	survey_tick(&quiet, QUIET_MS - 1);
	assert_int_equal(quiet.verdict, SURVEY_UNDECIDED);
	survey_tick(&quiet, 1);
	assert_int_equal(quiet.verdict, SURVEY_CREATE);
	assert_int_equal(survey_own_answer(&quiet).kind, SURVEY_NO_ANSWER);

	survey_note_member_call(&called);
	survey_tick(&called, QUIET_MS);
	survey_tick(&called, QUIET_MS);
	assert_int_equal(called.verdict, SURVEY_CONTACTED);
}

static void test_obstacles_to_a_new_cluster(void **state)
{
	Survey s = begin((SurveyConfig){.peer_count = 2});
	SurveyAnswer other_list = {.kind = SURVEY_EMPTY, .life = 2, .list_digest = 1};

	(void) state;
	assert_int_equal(survey_own_answer(&s).life, OWN_LIFE);
	assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), SILENT), SURVEY_PEER_SILENT);
	assert_int_equal(s.peer, 1);
	assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), other_list), SURVEY_OTHER_LIST);
	assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), EMPTY(OWN_LIFE)), SURVEY_LISTED_TWICE);
	assert_int_equal(run_round(&s, EMPTY(2), EMPTY(OWN_LIFE)), SURVEY_NOT_FIRST);
	assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), EMPTY(2)), SURVEY_UNDECIDED);
	assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), EMPTY(3)), SURVEY_UNDECIDED);
	assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), EMPTY(3)), SURVEY_CREATE);
}

static void test_joins_one_cluster(void **state)
{
	Survey s = begin((SurveyConfig){.peer_count = 2});

	(void) state;
	survey_note_member_call(&s);
	assert_int_equal(run_round(&s, MEMBER(7, 0), MEMBER(8, 0)), SURVEY_OTHER_CLUSTER);
	assert_int_equal(run_round(&s, MEMBER(7, 4), MEMBER(7, 1)), SURVEY_JOIN);
	assert_int_equal(s.cluster_id, 7);
	assert_int_equal(s.predecessor, 4);
}

static void test_a_token_only_joins_its_cluster(void **state)
{
	Survey s = begin((SurveyConfig){.peer_count = 2, .cluster_id = 7});

	(void) state;
	for (int round = 0; round < 3; round++)
		assert_int_equal(run_round(&s, EMPTY(OWN_LIFE), EMPTY(2)), SURVEY_ONLY_JOINS);
	assert_int_equal(run_round(&s, SILENT, MEMBER(8, 0)), SURVEY_OTHER_CLUSTER);
	assert_int_equal(run_round(&s, SILENT, MEMBER(7, 0)), SURVEY_JOIN);
}

static void test_messages(void **state)
{
	SurveyQuestion question;
	SurveyAnswer answer;
	NdBuf bytes;

	(void) state;
	nd_buf_init(&bytes);
	survey_encode_question(&(SurveyQuestion){5, "one:6543"}, &bytes);
	assert_false(survey_decode_answer(bytes.data, bytes.len, &answer));
	for (size_t len = 0; len < bytes.len; len++)
		assert_false(survey_decode_question(bytes.data, len, &question));
	assert_true(survey_decode_question(bytes.data, bytes.len, &question));
	assert_int_equal(question.host_id, 5);
	assert_string_equal(question.address, "one:6543");

	nd_buf_reset(&bytes);
	survey_encode_answer(&(SurveyAnswer){SURVEY_MEMBER, 2, 3, 4, 5}, &bytes);
	assert_true(survey_decode_answer(bytes.data, bytes.len, &answer));
	assert_memory_equal(&answer, (&(SurveyAnswer){SURVEY_MEMBER, 2, 3, 4, 5}), sizeof(answer));

	nd_buf_reset(&bytes);
	/* NOLINTNEXTLINE(clang-analyzer-optin.core.EnumCastOutOfRange): invalid on purpose */
	survey_encode_answer(&(SurveyAnswer){.kind = SURVEY_MEMBER + 1}, &bytes);
	assert_false(survey_decode_answer(bytes.data, bytes.len, &answer));
	nd_buf_free(&bytes);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_only_the_first_peer_may_have_data),
		cmocka_unit_test(test_without_peers_only_a_call_prevents_a_cluster),
		cmocka_unit_test(test_obstacles_to_a_new_cluster),
		cmocka_unit_test(test_joins_one_cluster),
		cmocka_unit_test(test_a_token_only_joins_its_cluster),
		cmocka_unit_test(test_messages),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
