/*
 * test_certifier_advisory.c: advisory locks (src/core/certifier/advisory.c).
 *
 * Each rule is tested with a minimal history. Random histories with late and duplicate entries then
 * check that the commits of two sessions under one lock never interleave.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../../src/core/certifier/certifier_int.h"
#include "nomem_kit.h"

/* of sessions: node, counter; incarnation 1 */
#define ID(node, counter) ((TxnId){(node), 1, (counter)})
#define NONE ((TxnId){0, 0, 0})
#define SHARED LOCK_SHARED
#define ALONE LOCK_EXCLUSIVE

typedef struct World
{
	Certifier *c;
	uint64_t index;
	uint64_t number; /* of requests, of all sessions */
	uint64_t txns;
	uint64_t position; /* and decision */
	Verdict v;
} World;

static void begin(World *w)
{
	*w = (World){0};
	assert_int_equal(certifier_create((CertifierLimits){1000, 1000}, &w->c), ND_OK);
}

static VerdictKind judge(World *w, const NdBuf *buf)
{
	EntryHeader h;

	assert_int_equal(entry_decode(buf->data, buf->len, &h), ND_OK);
	assert_int_equal(certifier_certify(w->c, ++w->index, &h, &w->v), ND_OK);
	return w->v.kind;
}

static VerdictKind give(World *w, NdBuf *buf)
{
	VerdictKind kind = judge(w, buf);

	nd_buf_free(buf);
	return kind;
}

static void put_request(NdBuf *buf, TxnId session, uint64_t number, EntryLockWhat what,
						uint64_t base, uint64_t key, uint8_t mode)
{
	EntryKey lock = {key, mode};
	EntryLocks request = {session, number, &lock, 1};

	nd_buf_init(buf);
	assert_int_equal(entry_encode_lock_request(buf, &request, what, base), ND_OK);
}

static VerdictKind ask(World *w, TxnId session, EntryLockWhat what, uint64_t key, uint8_t mode)
{
	NdBuf buf;

	put_request(&buf, session, ++w->number, what, w->index, key, mode);
	return give(w, &buf);
}

static VerdictKind take(World *w, TxnId session, uint64_t key, uint8_t mode)
{
	return ask(w, session, ENTRY_LOCK_WAIT, key, mode);
}

static VerdictKind give_back(World *w, TxnId session, uint64_t key, uint8_t mode)
{
	return ask(w, session, ENTRY_LOCK_FREE, key, mode);
}

/* A TXN under the session's locks as of `number`, whose commit ends `ends` (0: none). */
static void put_txn(NdBuf *buf, TxnId session, uint64_t number, uint64_t txn, uint64_t base,
					uint64_t ends)
{
	EntryKey lock = {ends, ALONE};
	EntryLocks under = {session, number, &lock, ends != 0};
	TxnId id = {session.node, session.incarnation, txn};

	nd_buf_init(buf);
	assert_int_equal(entry_encode_locked(buf, 0, &under, id, base, NULL, 0, 0, NULL, 0, NULL, 0),
					 ND_OK);
}

static VerdictKind commit_ending(World *w, TxnId session, uint64_t ends)
{
	NdBuf buf;

	put_txn(&buf, session, w->number, 1000000 + ++w->txns, w->index, ends);
	return give(w, &buf);
}

static VerdictKind commit(World *w, TxnId session)
{
	return commit_ending(w, session, 0);
}

static VerdictKind cancel(World *w, TxnId id)
{
	NdBuf buf;

	nd_buf_init(&buf);
	assert_int_equal(entry_encode_header(&buf, ENTRY_CANCEL, 0, id, w->index, NULL, 0, NULL, 0),
					 ND_OK);
	return give(w, &buf);
}

static const NdGroupId groups[] = {1, 2};

/* A part of a transaction over several groups. */
static VerdictKind marker(World *w, TxnId session, uint64_t ends)
{
	NdBuf part;
	NdBuf buf;
	EntryHeader h;

	put_txn(&part, session, w->number, 2000000 + w->position, w->index, ends);
	assert_int_equal(entry_decode(part.data, part.len, &h), ND_OK);
	nd_buf_init(&buf);
	assert_int_equal(entry_encode_marker(&buf, &h, w->position + 1, w->position, groups, 2), ND_OK);
	w->position++;
	nd_buf_free(&part);
	return give(w, &buf);
}

static VerdictKind outcome(World *w, TxnId session, bool commits)
{
	NdBuf buf;
	TxnId txn = {session.node, session.incarnation, 2000000 + w->position - 1};

	nd_buf_init(&buf);
	assert_int_equal(entry_encode_outcome(&buf, txn, commits, w->position, w->position,
										  w->position - 1, groups, 2),
					 ND_OK);
	return give(w, &buf);
}

/* Whose turn came behind the last entry? */
static TxnId turn_of(const World *w)
{
	const TxnId *ids;
	uint32_t n = certifier_granted(w->c, &ids);

	assert_in_range(n, 0, 1);
	return n == 1 ? ids[0] : NONE;
}

#define assert_turn(w, id) assert_int_equal(txnid_compare(turn_of(w), id), 0)

static void exclusive_and_shared(void **state)
{
	World w;

	(void) state;
	begin(&w);
	assert_int_equal(take(&w, ID(1, 1), 7, SHARED), VERDICT_COMMIT);
	assert_int_equal(take(&w, ID(2, 1), 7, SHARED), VERDICT_COMMIT);
	assert_int_equal(ask(&w, ID(3, 1), ENTRY_LOCK_TRY, 7, ALONE), VERDICT_ABORT_RESERVED);
	assert_int_equal(take(&w, ID(3, 1), 7, ALONE), VERDICT_QUEUED);
	/* nobody passes who waits; two ints are another lock than a bigint */
	assert_int_equal(ask(&w, ID(4, 1), ENTRY_LOCK_TRY, 7, SHARED), VERDICT_ABORT_RESERVED);
	assert_int_equal(ask(&w, ID(4, 1), ENTRY_LOCK_TRY, 7, ALONE | LOCK_PAIR), VERDICT_COMMIT);
	assert_int_equal(give_back(&w, ID(1, 1), 7, SHARED), VERDICT_COMMIT);
	assert_turn(&w, NONE);
	assert_int_equal(cancel(&w, ID(2, 1)), VERDICT_NONE);
	assert_turn(&w, ID(3, 1));
	assert_int_equal(ask(&w, ID(1, 1), ENTRY_LOCK_TRY, 7, SHARED), VERDICT_ABORT_RESERVED);
	certifier_destroy(w.c);
}

static void first_come_first_served(void **state)
{
	World w;

	(void) state;
	begin(&w);
	assert_int_equal(take(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	for (uint32_t node = 2; node <= 5; node++)
		assert_int_equal(take(&w, ID(node, 1), 7, ALONE), VERDICT_QUEUED);
	/* A waiter leaves the queue if it withdraws its request or its session ends. */
	assert_int_equal(give_back(&w, ID(2, 1), 7, ALONE), VERDICT_COMMIT);
	assert_int_equal(cancel(&w, ID(3, 1)), VERDICT_NONE);
	assert_int_equal(cancel(&w, ID(1, 1)), VERDICT_NONE);
	assert_turn(&w, ID(4, 1));
	assert_int_equal(give_back(&w, ID(4, 1), 7, ALONE), VERDICT_COMMIT);
	assert_turn(&w, ID(5, 1));
	certifier_destroy(w.c);
}

/* A shared holder that upgrades passes the sessions that wait for it. Two upgrades deadlock. */
static void shared_becomes_exclusive(void **state)
{
	World w;

	(void) state;
	begin(&w);
	(void) take(&w, ID(1, 1), 7, SHARED);
	assert_int_equal(take(&w, ID(2, 1), 7, ALONE), VERDICT_QUEUED);
	assert_int_equal(take(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	assert_int_equal(give_back(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	assert_turn(&w, NONE);
	assert_int_equal(give_back(&w, ID(1, 1), 7, SHARED), VERDICT_COMMIT);
	assert_turn(&w, ID(2, 1));
	(void) take(&w, ID(1, 1), 8, SHARED);
	(void) take(&w, ID(2, 1), 8, SHARED);
	assert_int_equal(take(&w, ID(1, 1), 8, ALONE), VERDICT_QUEUED);
	assert_int_equal(take(&w, ID(2, 1), 8, ALONE), VERDICT_ABORT_DEADLOCK);
	certifier_destroy(w.c);
}

static void circles_are_refused(void **state)
{
	World w;

	(void) state;
	begin(&w);
	for (uint32_t node = 1; node <= 4; node++)
		(void) take(&w, ID(node, 1), node, ALONE);
	(void) take(&w, ID(5, 1), 1, ALONE); /* waits, but blocks no other session */
	for (uint32_t node = 1; node <= 3; node++)
		assert_int_equal(take(&w, ID(node, 1), node + 1, ALONE), VERDICT_QUEUED);
	assert_int_equal(take(&w, ID(4, 1), 1, ALONE), VERDICT_ABORT_DEADLOCK);
	assert_int_equal(ask(&w, ID(4, 1), ENTRY_LOCK_TRY, 1, ALONE), VERDICT_ABORT_RESERVED);
	/* The refused session keeps its locks and can continue. */
	assert_int_equal(commit(&w, ID(4, 1)), VERDICT_COMMIT);
	assert_int_equal(cancel(&w, ID(4, 1)), VERDICT_NONE);
	assert_turn(&w, ID(3, 1));
	certifier_destroy(w.c);
}

static void a_lost_lock_commits_nothing(void **state)
{
	World w;
	NdBuf late;

	(void) state;
	begin(&w);
	(void) take(&w, ID(1, 1), 7, ALONE);
	assert_int_equal(commit(&w, ID(1, 1)), VERDICT_COMMIT);
	put_txn(&late, ID(1, 1), w.number, 5, w.index, 0);
	/* another node has ended the session, or it has given something back while its TXN was away */
	(void) take(&w, ID(1, 1), 8, ALONE);
	assert_int_equal(give_back(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	assert_int_equal(judge(&w, &late), VERDICT_ABORT_UNLOCKED);
	assert_int_equal(judge(&w, &late), VERDICT_DUPLICATE);
	assert_int_equal(w.v.first, VERDICT_ABORT_UNLOCKED);
	assert_int_equal(commit(&w, ID(1, 1)), VERDICT_COMMIT);
	assert_int_equal(cancel(&w, ID(1, 1)), VERDICT_NONE);
	assert_int_equal(commit(&w, ID(1, 1)), VERDICT_ABORT_UNLOCKED);
	assert_int_equal(txnid_compare(w.v.by_txn, ID(1, 1)), 0);
	nd_buf_free(&late);
	certifier_destroy(w.c);
}

static void late_requests_count_for_nothing(void **state)
{
	World w;
	NdBuf first;
	NdBuf second;

	(void) state;
	begin(&w);
	put_request(&first, ID(1, 1), 1, ENTRY_LOCK_WAIT, 0, 7, ALONE);
	put_request(&second, ID(1, 1), 2, ENTRY_LOCK_FREE, 0, 7, ALONE);
	w.number = 2;
	assert_int_equal(judge(&w, &first), VERDICT_COMMIT);
	assert_int_equal(judge(&w, &first), VERDICT_DUPLICATE);
	assert_int_equal(judge(&w, &second), VERDICT_COMMIT);
	assert_int_equal(judge(&w, &first), VERDICT_DUPLICATE);
	assert_int_equal(ask(&w, ID(2, 1), ENTRY_LOCK_TRY, 7, ALONE), VERDICT_COMMIT);
	(void) cancel(&w, ID(1, 1));
	assert_int_equal(judge(&w, &first), VERDICT_ABORT_CANCELLED);
	nd_buf_free(&first);
	/* what was refused once is refused, though it could be had by now */
	put_request(&first, ID(3, 1), ++w.number, ENTRY_LOCK_TRY, w.index, 7, ALONE);
	assert_int_equal(judge(&w, &first), VERDICT_ABORT_RESERVED);
	(void) cancel(&w, ID(2, 1));
	assert_int_equal(judge(&w, &first), VERDICT_DUPLICATE);
	assert_int_equal(ask(&w, ID(1, 3), ENTRY_LOCK_TRY, 7, ALONE), VERDICT_COMMIT);
	(void) cancel(&w, ID(3, 1));
	/* the end came first */
	(void) cancel(&w, ID(1, 2));
	assert_int_equal(take(&w, ID(1, 2), 9, ALONE), VERDICT_ABORT_CANCELLED);
	/* a tombstone that may be forgotten */
	for (uint32_t i = 0; i < 1001; i++)
		(void) cancel(&w, ID(9, i + 1));
	assert_int_equal(judge(&w, &first), VERDICT_ABORT_OLD);
	nd_buf_free(&first);
	nd_buf_free(&second);
	certifier_destroy(w.c);
}

static void ends_with_its_node(void **state)
{
	World w;

	(void) state;
	begin(&w);
	(void) take(&w, ID(1, 1), 7, ALONE);
	(void) take(&w, ID(1, 2), 8, ALONE);
	assert_int_equal(take(&w, ID(2, 1), 7, ALONE), VERDICT_QUEUED);
	/* the first word of the next life, be it a request for what the last one had */
	assert_int_equal(take(&w, (TxnId){1, 2, 1}, 8, ALONE), VERDICT_COMMIT);
	assert_turn(&w, ID(2, 1));
	assert_int_equal(take(&w, ID(1, 1), 9, ALONE), VERDICT_ABORT_FENCED);
	certifier_destroy(w.c);
}

static void ends_with_its_transaction(void **state)
{
	World w;

	(void) state;
	begin(&w);
	(void) take(&w, ID(1, 1), 7, ALONE);
	(void) take(&w, ID(1, 1), 8, ALONE);
	assert_int_equal(take(&w, ID(2, 1), 7, ALONE), VERDICT_QUEUED);
	assert_int_equal(commit_ending(&w, ID(1, 1), 7), VERDICT_COMMIT);
	assert_turn(&w, ID(2, 1));
	assert_int_equal(ask(&w, ID(2, 1), ENTRY_LOCK_TRY, 8, ALONE), VERDICT_ABORT_RESERVED);
	certifier_destroy(w.c);
}

/* Other groups may commit it: until that is known its locks stay, whatever ends the session. */
static void open_markers_keep_locks(void **state)
{
	World w;

	(void) state;
	begin(&w);
	(void) take(&w, ID(1, 1), 7, ALONE);
	assert_int_equal(marker(&w, ID(1, 1), 7), VERDICT_PREPARED);
	assert_int_equal(take(&w, ID(2, 1), 7, ALONE), VERDICT_QUEUED);
	assert_int_equal(outcome(&w, ID(1, 1), false), VERDICT_ABORT_ELSEWHERE);
	assert_turn(&w, NONE);
	assert_int_equal(marker(&w, ID(1, 1), 7), VERDICT_PREPARED);
	(void) cancel(&w, ID(1, 1));
	assert_turn(&w, NONE);
	assert_int_equal(commit(&w, ID(1, 1)), VERDICT_ABORT_UNLOCKED);
	assert_int_equal(outcome(&w, ID(1, 1), true), VERDICT_COMMIT);
	assert_turn(&w, ID(2, 1));
	assert_int_equal(marker(&w, ID(2, 1), 7), VERDICT_PREPARED);
	assert_int_equal(take(&w, ID(3, 1), 7, ALONE), VERDICT_QUEUED);
	assert_int_equal(outcome(&w, ID(2, 1), true), VERDICT_COMMIT);
	assert_turn(&w, ID(3, 1));
	certifier_destroy(w.c);
}

/* ---- random histories ---- */

#define STEPS 300
#define NODES 3
#define KEYS 3
#define KEPT 24

/* An entry on its way: what its sender held when it was made. */
typedef struct Sent
{
	NdBuf buf;
	bool is_txn;
	uint64_t under[KEYS + 1]; /* by key: whose turn it was, counted; 0: not the sender's alone */
} Sent;

static uint64_t last_under[KEYS + 1];
static uint64_t turns[KEYS + 1];
static TxnId holder[KEYS + 1];

static void count_turns(const Certifier *c)
{
	TxnId now[KEYS + 1] = {{0, 0, 0}};
	CertifierAdvisory l;

	for (uint64_t i = 0; certifier_advisory(c, i, &l); i++)
		if (!l.waits && l.lock.mode == ALONE)
			now[l.lock.hash] = l.session;
	for (uint32_t k = 1; k <= KEYS; k++)
		turns[k] += txnid_compare(now[k], holder[k]) != 0;
	memcpy(holder, now, sizeof(holder));
}

static void holdings(TxnId session, uint64_t *under)
{
	for (uint32_t k = 1; k <= KEYS; k++)
		under[k] = txnid_compare(holder[k], session) == 0 ? turns[k] : 0;
}

/* An exclusive lock has no other holder, and the waits contain no cycle. */
static void check(const Certifier *c)
{
	CertifierAdvisory a;
	CertifierAdvisory b;
	bool free[NODES * 2 + 1] = {false};
	bool more = true;

	for (uint64_t i = 0; certifier_advisory(c, i, &a); i++)
		for (uint64_t j = 0; j < i && certifier_advisory(c, j, &b); j++)
			if (!a.waits && !b.waits && a.lock.hash == b.lock.hash &&
				txnid_compare(a.session, b.session) != 0)
				assert_int_equal(a.lock.mode | b.lock.mode, SHARED);
#define NUMBER(id) (((id).node - 1) * 2 + (uint32_t) ((id).counter & 1))
	while (more)
	{
		more = false;
		for (uint32_t s = 0; s < NODES * 2; s++)
		{
			bool waits = false;

			for (uint64_t i = 0; !free[s] && certifier_advisory(c, i, &a); i++)
				for (uint64_t j = 0;
					 a.waits && NUMBER(a.session) == s && certifier_advisory(c, j, &b); j++)
					waits |= !b.waits && b.lock.hash == a.lock.hash && NUMBER(b.session) != s &&
							 ((a.lock.mode | b.lock.mode) & ALONE) != 0 && !free[NUMBER(b.session)];
			more |= !free[s] && !waits;
			free[s] |= !waits;
		}
	}
	for (uint32_t s = 0; s < NODES * 2; s++)
		assert_true(free[s]);
}

static void restore(World *w)
{
	NdBuf a;
	NdBuf b;
	Certifier *again;

	nd_buf_init(&a);
	nd_buf_init(&b);
	assert_int_equal(certifier_save(w->c, &a), ND_OK);
	assert_int_equal(certifier_restore(a.data, a.len, &again), ND_OK);
	assert_int_equal(certifier_save(again, &b), ND_OK);
	assert_int_equal(a.len, b.len);
	assert_memory_equal(a.data, b.data, a.len);
	/* without memory nothing is left behind */
	nd_buf_free(&a);
	nd_buf_free(&b);
	certifier_destroy(w->c);
	w->c = again;
}

static void arrives(World *w, const Sent *s)
{
	VerdictKind kind = judge(w, &s->buf);

	count_turns(w->c);
	for (uint32_t k = 1; s->is_txn && kind == VERDICT_COMMIT && k <= KEYS; k++)
		if (s->under[k] != 0)
		{
			assert_true(s->under[k] >= last_under[k]);
			last_under[k] = s->under[k];
		}
}

static void history(uint64_t seed)
{
	World w;
	NdRandom r;
	Sent sent[KEPT];
	uint64_t lives[NODES * 2] = {0}; /* an ended session is replaced by one with a new id */
	uint32_t n = 0;

	begin(&w);
	nd_random_seed(&r, seed);
	memset(last_under, 0, sizeof(last_under));
	memset(turns, 0, sizeof(turns));
	memset(holder, 0, sizeof(holder));
	for (uint32_t step = 0; step < STEPS; step++)
	{
		uint32_t who = (uint32_t) nd_random_below(&r, NODES * 2);
		TxnId id = ID(who / 2 + 1, lives[who] * 2 + (who & 1) + 2);
		uint64_t what = nd_random_below(&r, 10);
		uint64_t key = 1 + nd_random_below(&r, KEYS);
		uint8_t mode = nd_random_below(&r, 3) == 0 ? SHARED : ALONE;
		Sent *s = &sent[n % KEPT];

		if (what == 0)
		{
			(void) cancel(&w, id);
			count_turns(w.c);
			lives[who]++;
		}
		else
		{
			if (n >= KEPT)
				nd_buf_free(&s->buf);
			n++;
			s->is_txn = what >= 7;
			holdings(id, s->under);
			if (s->is_txn)
				put_txn(&s->buf, id, w.number, 1000000 + ++w.txns, w.index, 0);
			else
				put_request(&s->buf, id, ++w.number,
							what <= 3 ? ENTRY_LOCK_WAIT
									  : (what == 4 ? ENTRY_LOCK_TRY : ENTRY_LOCK_FREE),
							w.index, key, mode);
		}
		/* at once, later, again, or never */
		if (what != 0 && nd_random_below(&r, 4) != 0)
			arrives(&w, s);
		if (nd_random_below(&r, 4) == 0 && n > 0)
			arrives(&w, &sent[nd_random_below(&r, n < KEPT ? n : KEPT)]);
		check(w.c);
		if (nd_random_below(&r, 20) == 0)
			restore(&w);
	}
	for (uint32_t i = 0; i < n && i < KEPT; i++)
		nd_buf_free(&sent[i].buf);
	certifier_destroy(w.c);
}

static void random_histories(void **state)
{
	uint64_t seed;

	(void) state;
	for (seed = 1; seed <= 300; seed++)
		history(seed);
}

/* ---- memory ---- */

static World full;
static NdBuf request;

static NdStatus certify_request(void *arg)
{
	EntryHeader h;

	(void) arg;
	assert_int_equal(entry_decode(request.data, request.len, &h), ND_OK);
	return certifier_certify(full.c, full.index + 1, &h, &full.v);
}

static void without_memory(void **state)
{
	uint64_t failures;

	(void) state;
	begin(&full);
	put_request(&request, ID(1, 1), 1, ENTRY_LOCK_WAIT, 0, 7, ALONE);
	failures = nomem_call(certify_request, NULL, NULL);
	assert_true(failures > 0);
	assert_int_equal(full.v.kind, VERDICT_COMMIT);
	nd_buf_free(&request);
	certifier_destroy(full.c);
}

static VerdictKind take_in(World *w, uint32_t database, TxnId session, uint64_t key)
{
	EntryKey lock = {key, ALONE};
	EntryLocks request = {session, ++w->number, &lock, 1};
	NdBuf buf;

	nd_buf_init(&buf);
	entry_encode_database(&buf, database);
	assert_int_equal(entry_encode_lock_request(&buf, &request, ENTRY_LOCK_WAIT, w->index), ND_OK);
	return give(w, &buf);
}

/* Continue with a certifier that is restored from a checkpoint, and return that one's version. */
static int restore_from_checkpoint(World *w)
{
	NdBuf buf;
	int version;

	nd_buf_init(&buf);
	assert_int_equal(certifier_save(w->c, &buf), ND_OK);
	certifier_destroy(w->c);
	assert_int_equal(certifier_restore(buf.data, buf.len, &w->c), ND_OK);
	version = buf.data[4];
	nd_buf_free(&buf);
	return version;
}

static void databases_have_their_own_locks(void **state)
{
	World w;

	(void) state;
	begin(&w);
	assert_int_equal(take_in(&w, 0, ID(1, 1), 7), VERDICT_COMMIT);
	assert_int_equal(restore_from_checkpoint(&w), 5);
	assert_int_equal(take_in(&w, 500, ID(2, 1), 7), VERDICT_COMMIT);
	assert_int_equal(take_in(&w, 500, ID(3, 1), 7), VERDICT_QUEUED);
	assert_int_equal(restore_from_checkpoint(&w), 6);
	assert_int_equal(take_in(&w, 600, ID(3, 2), 7), VERDICT_COMMIT);
	assert_int_equal(give_back(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	assert_true(certifier_lock_waits(w.c, ID(3, 1)));
	assert_int_equal(give_back(&w, ID(2, 1), 7, ALONE), VERDICT_COMMIT);
	assert_false(certifier_lock_waits(w.c, ID(3, 1)));
	certifier_destroy(w.c);
}

static void a_waiter_names_its_blockers(void **state)
{
	World w;
	TxnId blocker;
	uint64_t at = 0;

	(void) state;
	begin(&w);
	for (uint32_t node = 1; node <= 4; node++)
		(void) take(&w, ID(node, 1), 7, ALONE);
	assert_false(certifier_advisory_blocker(w.c, 0, &at, &blocker));
	assert_false(certifier_advisory_blocker(w.c, 4, &at, &blocker));
	/* The holder and the earlier waiter block the third session, but the later waiter does not. */
	for (uint32_t node = 1; node <= 2; node++)
	{
		assert_true(certifier_advisory_blocker(w.c, 2, &at, &blocker));
		assert_int_equal(txnid_compare(blocker, ID(node, 1)), 0);
	}
	assert_false(certifier_advisory_blocker(w.c, 2, &at, &blocker));
	certifier_destroy(w.c);
}

static void the_number_of_sessions_is_limited(void **state)
{
	World w;

	(void) state;
	begin(&w);
	assert_int_equal(take(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	for (uint64_t i = 2; i <= CERTIFIER_ADVISORY_MAX; i++)
		assert_int_equal(ask(&w, ID(1, i), ENTRY_LOCK_TRY, 7, ALONE), VERDICT_ABORT_RESERVED);
	assert_int_equal(take(&w, ID(2, 1), 8, ALONE), VERDICT_ABORT_FULL);
	restore(&w);
	assert_int_equal(take(&w, ID(1, 1), 7, ALONE), VERDICT_COMMIT);
	(void) cancel(&w, ID(1, 2));
	assert_int_equal(take(&w, ID(2, 2), 8, ALONE), VERDICT_COMMIT);
	certifier_destroy(w.c);
}

static void a_lost_lock_is_known_before_the_proposal(void **state)
{
	World w;
	NdBuf txn;
	EntryHeader h;

	(void) state;
	begin(&w);
	(void) take(&w, ID(1, 1), 7, ALONE);
	put_txn(&txn, ID(1, 1), w.number, 5, w.index, 0);
	assert_int_equal(entry_decode(txn.data, txn.len, &h), ND_OK);
	assert_false(certifier_is_lost(w.c, &h, &w.v));
	(void) cancel(&w, ID(1, 1));
	assert_true(certifier_is_lost(w.c, &h, &w.v));
	assert_int_equal(w.v.kind, VERDICT_ABORT_UNLOCKED);
	assert_int_equal(give(&w, &txn), VERDICT_ABORT_UNLOCKED);
	certifier_destroy(w.c);
}

/* ---- checkpoints ---- */

/* Shared holders, a waiter, a second database, and an open marker whose commit ends a lock. */
static void begin_with_open_marker(World *w)
{
	begin(w);
	(void) take(w, ID(1, 1), 7, ALONE);
	(void) take(w, ID(2, 1), 8, SHARED);
	(void) take(w, ID(3, 1), 8, SHARED);
	(void) take_in(w, 512, ID(4, 1), 9);
	assert_int_equal(marker(w, ID(1, 1), 7), VERDICT_PREPARED);
	assert_int_equal(take(w, ID(2, 1), 7, ALONE), VERDICT_QUEUED);
}

static void a_restored_marker_keeps_its_locks(void **state)
{
	(void) state;
	for (int session_ends = 0; session_ends <= 1; session_ends++)
	{
		World w;

		begin_with_open_marker(&w);
		restore(&w);
		if (session_ends)
			(void) cancel(&w, ID(1, 1));
		restore(&w);
		assert_true(certifier_lock_waits(w.c, ID(2, 1)));
		assert_int_equal(outcome(&w, ID(1, 1), true), VERDICT_COMMIT);
		assert_turn(&w, ID(2, 1));
		certifier_destroy(w.c);
	}
}

static NdStatus restore_and_destroy(void *arg)
{
	const NdBuf *saved = arg;
	Certifier *c;
	NdStatus status = certifier_restore(saved->data, saved->len, &c);

	if (status == ND_OK)
		certifier_destroy(c);
	return status;
}

static void restoring_without_memory_leaks_nothing(void **state)
{
	World w;
	NdBuf saved;
	long live;

	(void) state;
	begin_with_open_marker(&w);
	nd_buf_init(&saved);
	assert_int_equal(certifier_save(w.c, &saved), ND_OK);
	live = nomem_live();
	assert_true(nomem_call(restore_and_destroy, NULL, &saved) > 0);
	assert_int_equal(nomem_live(), live);
	nd_buf_free(&saved);
	certifier_destroy(w.c);
}

static void expect_damaged_checkpoint(World *w)
{
	NdBuf saved;

	nd_buf_init(&saved);
	assert_int_equal(certifier_save(w->c, &saved), ND_OK);
	assert_int_equal(restore_and_destroy(&saved), ND_DAMAGED);
	nd_buf_free(&saved);
	certifier_destroy(w->c);
}

#define expect_refused(w, field, value)                                                            \
	(begin_with_open_marker(w), (w)->c->field = (value), expect_damaged_checkpoint(w))

static void impossible_states_are_not_restored(void **state)
{
	World w;

	(void) state;
	expect_refused(&w, advisory.sessions[0].index, 0);
	expect_refused(&w, advisory.sessions[1].txn, ID(1, 1)); /* a duplicate */
	expect_refused(&w, advisory.sessions[2].over, true);	/* no marker keeps it */
	expect_refused(&w, advisory.locks[0].ends, 9);			/* no such marker */
	expect_refused(&w, advisory.locks[2].txn, ID(2, 9));	/* no such session */
	expect_refused(&w, advisory.locks[1].waits, false);		/* two exclusive holders */
	expect_refused(&w, advisory.locks[3].waits, true);		/* nothing blocks it */
	expect_refused(&w, markers[0].session, ID(1, 9));
	expect_refused(&w, markers[0].session, ID(3, 1)); /* it ends another session's lock */
}

static void flip_and_seal(NdBuf *saved, size_t bit)
{
	saved->data[bit / 8] ^= (uint8_t) (1 << bit % 8);
	saved->len -= 8;
	nd_buf_u64(saved, nd_checksum(saved->data, saved->len, 0));
}

static void a_changed_checkpoint_is_refused_or_saved_identically(void **state)
{
	(void) state;
	for (int relayed = 0; relayed <= 1; relayed++)
	{
		World w;
		NdBuf saved;
		NdBuf again;

		begin_with_open_marker(&w);
		w.c->relayed = relayed;
		nd_buf_init(&saved);
		nd_buf_init(&again);
		assert_int_equal(certifier_save(w.c, &saved), ND_OK);
		certifier_destroy(w.c);
		/* The first 48 bits are the magic number and the version. */
		for (size_t bit = 48; bit < 8 * (saved.len - 8); bit++)
		{
			NdStatus status;

			flip_and_seal(&saved, bit);
			status = certifier_restore(saved.data, saved.len, &w.c);
			if (status != ND_DAMAGED)
			{
				assert_int_equal(status, ND_OK);
				nd_buf_reset(&again);
				assert_int_equal(certifier_save(w.c, &again), ND_OK);
				assert_int_equal(again.len, saved.len);
				assert_memory_equal(again.data, saved.data, saved.len);
				certifier_destroy(w.c);
			}
			flip_and_seal(&saved, bit);
		}
		assert_int_equal(restore_and_destroy(&saved), ND_OK);
		nd_buf_free(&saved);
		nd_buf_free(&again);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(exclusive_and_shared),
		cmocka_unit_test(first_come_first_served),
		cmocka_unit_test(shared_becomes_exclusive),
		cmocka_unit_test(circles_are_refused),
		cmocka_unit_test(a_lost_lock_commits_nothing),
		cmocka_unit_test(late_requests_count_for_nothing),
		cmocka_unit_test(ends_with_its_node),
		cmocka_unit_test(ends_with_its_transaction),
		cmocka_unit_test(open_markers_keep_locks),
		cmocka_unit_test(databases_have_their_own_locks),
		cmocka_unit_test(random_histories),
		cmocka_unit_test(without_memory),
		cmocka_unit_test(a_waiter_names_its_blockers),
		cmocka_unit_test(the_number_of_sessions_is_limited),
		cmocka_unit_test(a_lost_lock_is_known_before_the_proposal),
		cmocka_unit_test(a_restored_marker_keeps_its_locks),
		cmocka_unit_test(restoring_without_memory_leaks_nothing),
		cmocka_unit_test(impossible_states_are_not_restored),
		cmocka_unit_test(a_changed_checkpoint_is_refused_or_saved_identically),
	};

	nomem_install();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
