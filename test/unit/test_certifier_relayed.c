/*
 * test_certifier_relayed.c: the formats of relayed transactions (entries 7, sequencer entries 2, and
 * the checkpoints of both state machines), and the certifier's rules for them.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <cmocka.h>

#include "../../src/core/certifier/resume.h"
#include "../../src/core/sequencer/sequencer.h"
#include "certifier_kit.h"
#include "nomem_kit.h"

static const TxnId first = {1, 1, 1};
static const TxnId second = {1, 1, 2};
static const NdGroupId groups[] = {1, 2};

static Certifier *certifier;

static uint16_t version_of(const NdBuf *checkpoint)
{
	return (uint16_t) (checkpoint->data[4] | checkpoint->data[5] << 8);
}

/* Every entry is certified by a state that has just been restored. Returns the format. */
static uint16_t restore_certifier(void)
{
	uint16_t version;
	NdBuf saved;

	nd_buf_init(&saved);
	assert_int_equal(certifier_save(certifier, &saved), ND_OK);
	certifier_destroy(certifier);
	assert_int_equal(certifier_restore(saved.data, saved.len, &certifier), ND_OK);
	version = version_of(&saved);
	nd_buf_free(&saved);
	return version;
}

static Verdict certify(KitEntry e)
{
	Verdict verdict;

	(void) restore_certifier();
	assert_int_equal(kit_certify(certifier, certifier_last_index(certifier) + 1, &e, &verdict),
					 ND_OK);
	return verdict;
}

static VerdictKind certify_marker(TxnId txn, uint64_t position)
{
	return certify((KitEntry){.kind = ENTRY_MARKER,
							  .txn = txn,
							  .keys = {{txn.counter, KEY_ROW_UPDATE}},
							  .n_keys = 1,
							  .position = position})
		.kind;
}

static VerdictKind certify_outcome(TxnId txn, uint64_t position, bool commit)
{
	uint64_t last = certifier_decision(certifier);

	return certify((KitEntry){.kind = ENTRY_OUTCOME,
							  .flags = commit,
							  .txn = txn,
							  .position = position,
							  .decision = last + 1,
							  .previous = last})
		.kind;
}

static int create_certifier(void **state)
{
	(void) state;
	return certifier_create((CertifierLimits){.keys_max = 16, .ids_max = 16}, &certifier);
}

static int destroy_certifier(void **state)
{
	(void) state;
	certifier_destroy(certifier);
	return 0;
}

static void a_marker_counts_once_by_its_id(void **state)
{
	(void) state;
	assert_int_equal(certify_outcome(first, 0, true), VERDICT_REPEATED);
	assert_int_equal(certify_marker(first, 0), VERDICT_PREPARED);
	assert_int_equal(certify_marker(first, 0), VERDICT_REPEATED);
	assert_true(certifier_is_prepared(certifier, first));
	assert_int_equal(certifier_next_relayed(certifier, 0), 2);
	assert_int_equal(certify_outcome(first, 0, true), VERDICT_COMMIT);
	assert_int_equal(certify_marker(first, 0), VERDICT_REPEATED);
	assert_int_equal(certify_outcome(first, 0, false), VERDICT_ABORT_ELSEWHERE);
	assert_true(certifier_has_committed(certifier, first));
	assert_false(certifier_is_prepared(certifier, first));
}

static void both_kinds_of_markers_can_be_open(void **state)
{
	(void) state;
	assert_int_equal(certify_marker(first, 5), VERDICT_PREPARED);
	assert_true(restore_certifier() < CERTIFIER_FORMAT);
	assert_int_equal(certify_marker(second, 0), VERDICT_PREPARED);
	assert_int_equal(restore_certifier(), 7);
	assert_int_equal(certify_outcome(second, 0, true), VERDICT_COMMIT);
	assert_int_equal(certify_outcome(first, 5, true), VERDICT_COMMIT);
	assert_int_equal(certifier_position(certifier), 5);
}

static void an_early_abort_refuses_the_marker_for_good(void **state)
{
	(void) state;
	assert_int_equal(certify_outcome(first, 0, false), VERDICT_ABORT_ELSEWHERE);
	assert_int_equal(certify_marker(first, 0), VERDICT_ABORT_CANCELLED);
	for (uint64_t counter = 100; counter < 140; counter++)
		(void) certify((KitEntry){
			.kind = ENTRY_TXN, .txn = {1, 1, counter}, .base = certifier_last_index(certifier)});
	assert_int_equal(certify_marker(first, 0), VERDICT_ABORT_OLD);
}

static void the_abort_of_a_late_copy_proves_nothing(void **state)
{
	(void) state;
	assert_int_equal(certify_marker(first, 0), VERDICT_PREPARED);
	assert_int_equal(certify_outcome(first, 0, true), VERDICT_COMMIT);
	for (uint64_t counter = 100; counter < 140; counter++)
		(void) certify((KitEntry){
			.kind = ENTRY_TXN, .txn = {1, 1, counter}, .base = certifier_last_index(certifier)});
	assert_int_equal(certify_outcome(first, 0, false), VERDICT_ABORT_ELSEWHERE);
	assert_int_equal(certify((KitEntry){.kind = ENTRY_CANCEL, .txn = first}).kind,
					 VERDICT_ABORT_OLD);
}

static void a_relayed_entry_has_a_prefix(void **state)
{
	EntryHeader h;
	NdBuf buf;

	(void) state;
	nd_buf_init(&buf);
	assert_int_equal(entry_encode_outcome(&buf, first, true, 0, 2, 1, groups, 2), ND_OK);
	assert_memory_equal(buf.data, ((uint8_t[]){7, 3, ENTRY_OUTCOME}), 3);
	assert_int_equal(entry_decode(buf.data, buf.len, &h), ND_OK);
	assert_true(entry_is_relayed(&h));
	assert_int_equal(entry_decode(buf.data + 1, buf.len - 1, &h), ND_INVALID);
	nd_buf_reset(&buf);
	nd_buf_u8(&buf, ENTRY_FORMAT_RELAYED);
	assert_int_equal(entry_encode_outcome(&buf, first, true, 9, 2, 1, groups, 2), ND_OK);
	assert_int_equal(entry_decode(buf.data, buf.len, &h), ND_INVALID);
	nd_buf_free(&buf);
}

/* An acknowledgment of decision 9 by group 2, and an unproven abort of 1.1.1 by group 2. */
static const uint8_t golden_decisions[] = {2, 6, 2, 0, 2, 9, 2, 1, 0, 0, 0, 1, 0, 0,
										   0, 1, 0, 0, 0, 0, 0, 0, 0, 5, 2, 1, 1};

static void decisions_have_one_encoding(void **state)
{
	SeqEntry e;
	NdBuf buf;

	(void) state;
	nd_buf_init(&buf);
	seq_encode_decisions(&buf, 2);
	seq_encode_ruling(&buf, &(SeqRuling){.by = 2, .acked = 9});
	seq_encode_ruling(&buf, &(SeqRuling){.decided = SEQ_ABORT_VOTE,
										 .by = 2,
										 .unproven = true,
										 .txn = first,
										 .n_groups = 2,
										 .groups = {1, 2}});
	assert_int_equal(buf.len, sizeof(golden_decisions));
	assert_memory_equal(buf.data, golden_decisions, buf.len);
	for (size_t len = 0; len < buf.len; len++)
		assert_int_equal(seq_decode(buf.data, len, &e), ND_INVALID);
	buf.data[6] = SEQ_COMMIT; /* names no group */
	assert_int_equal(seq_decode(buf.data, buf.len, &e), ND_INVALID);
	nd_buf_free(&buf);
}

static void the_sequencer_keeps_a_decision_in_its_checkpoint(void **state)
{
	Sequencer *s;
	NdBuf saved;

	(void) state;
	nd_buf_init(&saved);
	assert_int_equal(sequencer_create(&s), ND_OK);
	assert_int_equal(sequencer_save(s, &saved), ND_OK);
	assert_int_equal(version_of(&saved), 1);
	for (uint64_t index = 1; index <= 2; index++)
		assert_int_equal(sequencer_apply(s, index, golden_decisions, sizeof(golden_decisions)),
						 ND_OK);
	nd_buf_reset(&saved);
	assert_int_equal(sequencer_save(s, &saved), ND_OK);
	assert_int_equal(version_of(&saved), 2);
	sequencer_destroy(s);
	assert_int_equal(sequencer_restore(saved.data, saved.len, &s), ND_OK);
	assert_true(sequencer_relays(s) && sequencer_find(s, first)->unproven);
	assert_int_equal(sequencer_decision(s), 1);
	assert_int_equal(sequencer_floor(s), 0);
	sequencer_destroy(s);
	nd_buf_free(&saved);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, create_certifier, destroy_certifier)

static NdStatus save_resumed(void *out)
{
	nd_buf_free(out);
	return certifier_save_resumed((CertifierLimits){16, 16}, 100, 7, 5, out);
}

static void resuming_can_be_retried_without_memory(void **state)
{
	Certifier *resumed;
	NdBuf saved;

	(void) state;
	nd_buf_init(&saved);
	assert_true(nomem_call(save_resumed, NULL, &saved) > 1);
	assert_int_equal(certifier_restore(saved.data, saved.len, &resumed), ND_OK);
	assert_int_equal(certifier_last_index(resumed), 100);
	assert_int_equal(certifier_decision(resumed), 5);
	certifier_destroy(resumed);
	nd_buf_free(&saved);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(a_marker_counts_once_by_its_id),
		TEST(both_kinds_of_markers_can_be_open),
		TEST(an_early_abort_refuses_the_marker_for_good),
		TEST(the_abort_of_a_late_copy_proves_nothing),
		TEST(a_relayed_entry_has_a_prefix),
		TEST(decisions_have_one_encoding),
		TEST(the_sequencer_keeps_a_decision_in_its_checkpoint),
		TEST(resuming_can_be_retried_without_memory),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
