/*
 * test_dispute.c: the decision about an entry that some nodes report they cannot apply.
 *
 * The tests cover majorities, ties, members that leave, late and duplicate reports, the encoding of
 * a report, and which entries a void decision covers.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <string.h>

#include "../../src/core/dispute/dispute.h"
#include "nomem_kit.h"

static const TxnId E = {1, 2, 3};

static NdStatus say_number(Disputes *d, NdNodeId node, uint32_t incarnation, uint64_t number,
						   DisputeSays says, TxnId txn)
{
	const DisputePart parts[] = {{1, 100 + txn.counter}, {3, 7}};
	DisputeReport out = {.node = node,
						 .incarnation = incarnation,
						 .number = number,
						 .says = says,
						 .txn = txn,
						 .n_parts = 2,
						 .reason = "no such function"};
	DisputeReport in;
	NdStatus status;
	NdBuf buf;

	nomem_pause(true);
	nd_buf_init(&buf);
	assert_int_equal(dispute_encode(&out, parts, &buf), ND_OK);
	assert_int_equal(dispute_decode(buf.data, buf.len, &in), ND_OK);
	nomem_pause(false);
	status = disputes_take(d, &in);
	nomem_pause(true);
	nd_buf_free(&buf);
	nomem_pause(false);
	return status;
}

static void say(Disputes *d, NdNodeId node, DisputeSays says)
{
	static uint64_t number;

	assert_int_equal(say_number(d, node, 1, ++number, says, E), ND_OK);
}

static void members(Disputes *d, uint32_t voters, uint32_t learners)
{
	static RaftConfiguration c;

	c.n = voters + learners;
	for (uint32_t i = 0; i < c.n; i++)
		c.members[i] = (RaftMember){.node = i + 1, .role = i < voters ? RAFT_VOTER : RAFT_LEARNER};
	disputes_members(d, &c);
}

static Disputes *of(uint32_t voters)
{
	Disputes *d;

	assert_int_equal(disputes_create(&d), ND_OK);
	members(d, voters, 1);
	return d;
}

static DisputeOutcome outcome(const Disputes *d)
{
	const Dispute *dispute = disputes_find(d, E);

	return dispute == NULL ? DISPUTE_OPEN : dispute->outcome;
}

/* For each number of voters, of which so many cannot apply it and the rest hold it, one by one. */
static void majorities(void **state)
{
	(void) state;
	for (uint32_t voters = 1; voters <= 7; voters++)
		for (uint32_t cannot = 1; cannot <= voters; cannot++)
		{
			Disputes *d = of(voters);

			for (uint32_t i = 1; i <= cannot; i++)
			{
				assert_int_equal(outcome(d), 2 * (i - 1) > voters ? DISPUTE_VOIDED : DISPUTE_OPEN);
				say(d, i, DISPUTE_CANNOT);
			}
			for (uint32_t i = cannot + 1; i <= voters; i++)
				say(d, i, DISPUTE_HOLDS);
			assert_int_equal(outcome(d), 2 * cannot > voters ? DISPUTE_VOIDED : DISPUTE_STANDS);
			disputes_destroy(d);
		}
}

static void an_outcome_is_final(void **state)
{
	Disputes *d = of(3);

	(void) state;
	say(d, 2, DISPUTE_CANNOT);
	say(d, 3, DISPUTE_CANNOT);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	assert_int_equal(disputes_find(d, E)->strike, 1);
	say(d, 2, DISPUTE_HOLDS);
	say(d, 3, DISPUTE_TRIES);
	say(d, 1, DISPUTE_HOLDS);
	members(d, 1, 0);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	assert_ptr_equal(disputes_decided(d, 0), disputes_find(d, E));
	assert_null(disputes_decided(d, 1));
	assert_string_equal(disputes_find(d, E)->reason, "no such function");
	disputes_destroy(d);
}

/* Learners have no say; who has gone has none any more, and the rest may decide by that. */
static void voters_alone_count(void **state)
{
	Disputes *d = of(2);

	(void) state;
	say(d, 3, DISPUTE_CANNOT); /* the learner */
	say(d, 3, DISPUTE_HOLDS);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	disputes_destroy(d);

	d = of(4);
	say(d, 1, DISPUTE_CANNOT);
	say(d, 2, DISPUTE_CANNOT);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	members(d, 3, 0);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	disputes_destroy(d);

	/* Without a configuration in the log, a later node could not reproduce a decision. */
	assert_int_equal(disputes_create(&d), ND_OK);
	say(d, 1, DISPUTE_CANNOT);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	disputes_destroy(d);
}

static void the_newest_saying_counts(void **state)
{
	Disputes *d = of(3);

	(void) state;
	assert_int_equal(say_number(d, 2, 5, 8, DISPUTE_CANNOT, E), ND_OK);
	assert_int_equal(say_number(d, 2, 5, 9, DISPUTE_TRIES, E), ND_OK);
	assert_int_equal(say_number(d, 2, 5, 8, DISPUTE_CANNOT, E), ND_OK);	 /* a copy, late */
	assert_int_equal(say_number(d, 2, 4, 99, DISPUTE_CANNOT, E), ND_OK); /* of an earlier life */
	assert_int_equal(say_number(d, 3, 1, 1, DISPUTE_CANNOT, E), ND_OK);
	assert_int_equal(dispute_opinion(disputes_find(d, E), 2)->says, DISPUTE_TRIES);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	assert_int_equal(say_number(d, 2, 6, 1, DISPUTE_CANNOT, E), ND_OK);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	disputes_destroy(d);

	/* TRIES before the CANNOT that it takes back */
	d = of(1);
	assert_int_equal(say_number(d, 1, 1, 2, DISPUTE_TRIES, E), ND_OK);
	assert_int_equal(say_number(d, 1, 1, 1, DISPUTE_CANNOT, E), ND_OK);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	disputes_destroy(d);

	/* who has it does not begin a dispute */
	d = of(1);
	assert_int_equal(say_number(d, 1, 1, 1, DISPUTE_HOLDS, E), ND_OK);
	assert_int_equal(disputes_count(d), 0);
	disputes_destroy(d);
}

static void there_is_an_end_to_it(void **state)
{
	Disputes *d = of(1);
	TxnId txn = E;

	(void) state;
	for (txn.counter = 1; txn.counter <= DISPUTES_MAX; txn.counter++)
	{
		assert_true(disputes_have_room(d, 2));
		assert_int_equal(say_number(d, 1, 1, txn.counter, DISPUTE_CANNOT, txn), ND_OK);
		assert_int_equal(disputes_find(d, txn)->strike, txn.counter);
	}
	assert_false(disputes_have_room(d, 2));
	assert_int_equal(say_number(d, 1, 1, txn.counter, DISPUTE_CANNOT, txn), ND_OK);
	assert_null(disputes_find(d, txn));
	assert_int_equal(disputes_count(d), DISPUTES_MAX);
	disputes_destroy(d);
}

static NdStatus take(void *arg)
{
	return say_number(arg, 2, 1, 1, DISPUTE_CANNOT, (TxnId){1, 2, 1});
}

static void unchanged(void *arg)
{
	assert_int_equal(disputes_count(arg), 0);
}

static void without_memory(void **state)
{
	Disputes *d = of(3);

	(void) state;
	assert_int_equal(nomem_call(take, unchanged, d), 3);
	assert_int_equal(disputes_count(d), 1);
	disputes_destroy(d);
}

/* ---- bytes ---- */

static const uint8_t golden[] = {1, 3, 1,							 /* format, type, says */
								 2, 0, 0, 0, 9, 0, 0, 0,			 /* node, incarnation */
								 5, 0, 0, 0, 0, 0, 0, 0,			 /* number */
								 1, 0, 0, 0, 2, 0, 0, 0,			 /* transaction */
								 3, 0, 0, 0, 0, 0, 0, 0,			 /* its counter */
								 2, 0,								 /* parts */
								 1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, /* group, index */
								 3, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 3, 'w', 'h', 'y'};

static void golden_bytes(void **state)
{
	const DisputePart parts[] = {{1, 7}, {3, 8}};
	DisputeReport s = {.node = 2,
					   .incarnation = 9,
					   .number = 5,
					   .says = DISPUTE_CANNOT,
					   .txn = E,
					   .n_parts = 2,
					   .reason = "why"};
	DisputeReport in;
	NdBuf buf;

	(void) state;
	nd_buf_init(&buf);
	assert_int_equal(dispute_encode(&s, parts, &buf), ND_OK);
	assert_int_equal(buf.len, sizeof(golden));
	assert_memory_equal(buf.data, golden, sizeof(golden));
	assert_true(dispute_is_report(golden, sizeof(golden)));
	assert_int_equal(dispute_decode(golden, sizeof(golden), &in), ND_OK);
	assert_int_equal(dispute_part(&in, 1).group, 3);
	assert_int_equal(dispute_part(&in, 1).index, 8);
	assert_string_equal(in.reason, "why");
	assert_int_equal(dispute_only_group(&in), 0);

	/* Format 2 has exactly one part. */
	s.alone = true;
	assert_int_equal(dispute_encode(&s, parts, &buf), ND_INVALID);
	s.n_parts = 1;
	nd_buf_reset(&buf);
	assert_int_equal(dispute_encode(&s, &parts[1], &buf), ND_OK);
	assert_int_equal(buf.data[0], 2);
	assert_memory_equal(buf.data + 1, golden + 1, 34);
	assert_int_equal(dispute_decode(buf.data, buf.len, &in), ND_OK);
	assert_int_equal(dispute_only_group(&in), 3);

	/* Format 3 discards, and its third byte says whether the part is alone. */
	s.says = DISPUTE_DISCARD;
	nd_buf_reset(&buf);
	assert_int_equal(dispute_encode(&s, &parts[1], &buf), ND_OK);
	assert_memory_equal(buf.data, "\3\3\1", 3);
	assert_memory_equal(buf.data + 3, golden + 3, 32);
	assert_int_equal(dispute_decode(buf.data, buf.len, &in), ND_OK);
	assert_int_equal(in.says, DISPUTE_DISCARD);
	assert_int_equal(dispute_only_group(&in), 3);
	buf.data[2] = 2;
	assert_int_equal(dispute_decode(buf.data, buf.len, &in), ND_INVALID);
	s.n_parts = 0;
	assert_int_equal(dispute_encode(&s, parts, &buf), ND_INVALID);
	nd_buf_free(&buf);
}

static void malformed_bytes(void **state)
{
	static const struct
	{
		size_t at;
		uint8_t byte;
		NdStatus status;
	} bad[] = {
		{0, 0, ND_INVALID},	 {0, 4, ND_VERSION},  {2, 0, ND_INVALID},  {2, 4, ND_INVALID},
		{3, 0, ND_INVALID},	 {11, 0, ND_INVALID}, {19, 0, ND_INVALID}, {27, 0, ND_INVALID},
		{35, 0, ND_INVALID}, {35, 3, ND_INVALID}, {37, 0, ND_INVALID}, {41, 0, ND_INVALID},
		{49, 1, ND_INVALID}, {61, 4, ND_INVALID}, {61, 2, ND_INVALID}, {0, 2, ND_INVALID},
	};
	DisputeReport s;

	(void) state;
	for (size_t len = 0; len < sizeof(golden); len++)
		assert_int_equal(dispute_decode(golden, len, &s), ND_INVALID);
	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
	{
		uint8_t copy[sizeof(golden)];

		memcpy(copy, golden, sizeof(golden));
		copy[bad[i].at] = bad[i].byte;
		assert_int_equal(dispute_decode(copy, sizeof(copy), &s), bad[i].status);
	}
}

/* ---- the rule of release 0.7 ---- */

static Disputes *of_0_7(uint32_t voters)
{
	Disputes *d = of(voters);

	disputes_require_discard(d);
	return d;
}

static void only_a_discard_voids(void **state)
{
	Disputes *d = of_0_7(3);

	(void) state;
	say(d, 2, DISPUTE_CANNOT);
	say(d, 2, DISPUTE_DISCARD); /* it finds no majority, and does not count later */
	say(d, 3, DISPUTE_CANNOT);
	say(d, 1, DISPUTE_CANNOT);
	members(d, 2, 0);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	say(d, 2, DISPUTE_DISCARD);
	say(d, 1, DISPUTE_DISCARD);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	assert_int_equal(disputes_find(d, E)->discarded_by, 2);
	assert_int_equal(disputes_find(d, E)->strike, 1);
	assert_null(disputes_decided(d, 1));
	disputes_destroy(d);
}

static void the_rule_changes_at_one_position(void **state)
{
	const TxnId later = {1, 2, 4};
	Disputes *d = of(3);

	(void) state;
	say(d, 2, DISPUTE_CANNOT);
	say(d, 2, DISPUTE_DISCARD);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	say(d, 3, DISPUTE_CANNOT);
	assert_int_equal(say_number(d, 2, 1, 1, DISPUTE_CANNOT, later), ND_OK);
	disputes_require_discard(d);
	assert_int_equal(say_number(d, 3, 1, 1, DISPUTE_CANNOT, later), ND_OK);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	assert_int_equal(disputes_find(d, later)->outcome, DISPUTE_OPEN);
	disputes_destroy(d);
}

static void an_entry_that_stands_is_discarded_only_without_its_holders(void **state)
{
	Disputes *d = of_0_7(2);

	(void) state;
	say(d, 1, DISPUTE_CANNOT);
	say(d, 2, DISPUTE_HOLDS);
	say(d, 1, DISPUTE_DISCARD);
	assert_int_equal(outcome(d), DISPUTE_STANDS);
	members(d, 1, 0);
	assert_int_equal(outcome(d), DISPUTE_STANDS);
	say(d, 1, DISPUTE_DISCARD);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	assert_ptr_equal(disputes_decided(d, 1), disputes_find(d, E));
	disputes_destroy(d);

	/* The log of a node that has always been alone has no voters. */
	d = of_0_7(0);
	say(d, 1, DISPUTE_DISCARD);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	disputes_destroy(d);
}

static void report_on(Disputes *d, uint64_t counter, NdNodeId node, DisputeSays says)
{
	assert_int_equal(say_number(d, node, 1, 1, says, (TxnId){2, 1, counter}), ND_OK);
}

/* Neither open nor decided disputes use up the room that a repair or a discard needs. */
static void earlier_disputes_block_no_later_one(void **state)
{
	const uint32_t count = DISPUTE_STRIKES_MAX + 2;
	Disputes *d = of_0_7(3);

	(void) state;
	for (uint32_t i = 1; i <= count; i++)
	{
		report_on(d, i, 3, DISPUTE_CANNOT);
		for (NdNodeId node = 1; node <= 2 && i % 2 == 0; node++)
			report_on(d, i, node, DISPUTE_HOLDS);
	}
	assert_int_equal(disputes_count(d), count);
	assert_int_equal(disputes_decided(d, count / 2 - 1)->txn.counter, count);
	say(d, 2, DISPUTE_CANNOT);
	say(d, 3, DISPUTE_CANNOT);
	say(d, 2, DISPUTE_DISCARD);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	disputes_destroy(d);
}

static void entries_still_stand_after_the_last_discard(void **state)
{
	const uint32_t fitting = DISPUTE_STRIKES_MAX / 2; /* each has two parts */
	Disputes *d = of_0_7(2);

	(void) state;
	for (uint32_t i = 1; i <= fitting + 1; i++)
	{
		report_on(d, i, 1, DISPUTE_CANNOT);
		report_on(d, i, 2, DISPUTE_CANNOT);
		report_on(d, i, 1, DISPUTE_DISCARD);
	}
	assert_int_equal(disputes_at(d, fitting - 1)->strike, fitting);
	assert_int_equal(disputes_at(d, fitting)->outcome, DISPUTE_OPEN);
	say(d, 1, DISPUTE_CANNOT);
	say(d, 2, DISPUTE_HOLDS);
	assert_int_equal(outcome(d), DISPUTE_STANDS);
	disputes_destroy(d);
}

/* ---- strikes ---- */

static void what_a_strike_covers(void **state)
{
	const Strike strikes[] = {{1, 1, 50, false}, {2, 2, 20, false}};

	(void) state;
	assert_true(strike_covers(strikes, 2, 1, 50, 40, 0));
	assert_true(strike_covers(strikes, 2, 1, 50, 40, 9));  /* the entry itself, from any origin */
	assert_false(strike_covers(strikes, 2, 1, 51, 49, 0)); /* its node had not applied it */
	assert_true(strike_covers(strikes, 2, 1, 51, 50, 0));  /* it had */
	assert_false(strike_covers(strikes, 2, 1, 60, 55, 1)); /* it has passed over it */
	assert_false(strike_covers(strikes, 2, 3, 50, 49, 0)); /* another group */
	assert_true(strike_covers(strikes, 2, 2, 30, 20, 1));  /* it had honoured the first only */
	assert_false(strike_covers(strikes, 0, 1, 50, 50, 0));
}

static void the_groups_of_all_parts_must_agree(void **state)
{
	static Placement placement = {.active = true};

	(void) state;
	placement.groups[1] = (GroupPlacement){.count = 1, .replicas = {{1, PLACED_HELD, true, 0}}};
	placement.groups[3] = (GroupPlacement){.count = 1, .replicas = {{2, PLACED_HELD, true, 0}}};
	for (int agree = 0; agree <= 1; agree++)
	{
		Disputes *d = of(5);

		disputes_placement(d, &placement);
		members(d, 5, 0);
		say(d, 1, DISPUTE_CANNOT);
		assert_int_equal(outcome(d), DISPUTE_OPEN);
		say(d, 2, agree ? DISPUTE_CANNOT : DISPUTE_HOLDS);
		assert_int_equal(outcome(d), agree ? DISPUTE_VOIDED : DISPUTE_OPEN);
		disputes_destroy(d);
	}
}

static void former_members_make_room_for_a_voter(void **state)
{
	Disputes *d = of(3);

	(void) state;
	say(d, 1, DISPUTE_CANNOT);
	for (NdNodeId node = 1000; node < 1000 + RAFT_MEMBERS_MAX; node++)
		say(d, node, DISPUTE_CANNOT);
	assert_int_equal(disputes_find(d, E)->n_opinions, RAFT_MEMBERS_MAX);
	assert_int_equal(outcome(d), DISPUTE_OPEN);
	say(d, 2, DISPUTE_CANNOT);
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	disputes_destroy(d);
}

static void discard_on_a_single_node(void *arg)
{
	Disputes *d;
	NdStatus status;

	(void) arg;
	if (disputes_create(&d) != ND_OK)
		return;
	disputes_require_discard(d);
	status = say_number(d, 1, 1, 1, DISPUTE_DISCARD, E);
	assert_int_equal(status, nomem_failed() ? ND_NOMEM : ND_OK);
	if (status == ND_NOMEM)
	{
		assert_null(disputes_find(d, E));
		say(d, 1, DISPUTE_DISCARD);
	}
	assert_int_equal(outcome(d), DISPUTE_VOIDED);
	disputes_destroy(d);
}

static void a_discard_without_memory_changes_nothing(void **state)
{
	(void) state;
	assert_true(nomem_each(discard_on_a_single_node, NULL, 1) > 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(majorities),
		cmocka_unit_test(an_outcome_is_final),
		cmocka_unit_test(voters_alone_count),
		cmocka_unit_test(the_newest_saying_counts),
		cmocka_unit_test(there_is_an_end_to_it),
		cmocka_unit_test(without_memory),
		cmocka_unit_test(golden_bytes),
		cmocka_unit_test(malformed_bytes),
		cmocka_unit_test(only_a_discard_voids),
		cmocka_unit_test(the_rule_changes_at_one_position),
		cmocka_unit_test(an_entry_that_stands_is_discarded_only_without_its_holders),
		cmocka_unit_test(earlier_disputes_block_no_later_one),
		cmocka_unit_test(entries_still_stand_after_the_last_discard),
		cmocka_unit_test(what_a_strike_covers),
		cmocka_unit_test(the_groups_of_all_parts_must_agree),
		cmocka_unit_test(former_members_make_room_for_a_voter),
		cmocka_unit_test(a_discard_without_memory_changes_nothing),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
