/*
 * fuzz_locks.c: one lock service whose peers, clock and host are the input.
 *
 * A message is either raw bytes, or a batch with the header that the service expects next, so that
 * the fuzzer reaches the records. Small numbers are used for owners, tables and keys, so they meet.
 */
#include "../../src/core/locks/locks_internal.h"

#include "fuzz.h"

#define GROUPS 2

typedef struct Fuzz
{
	Locks *locks;
	NdReader in;
	uint64_t term;
	uint64_t index;
	uint32_t number;
	LockVisitId visit;
} Fuzz;

static void send_message(void *ctx, NdNodeId to, const uint8_t *data, size_t len)
{
	LockBatchHeader header;
	LockRecord record;
	NdReader in;

	(void) ctx, (void) to;
	nd_reader_init(&in, data, len);
	if (nd_read_u8(&in) > MESSAGE_RESET)
		return;
	MUST(locks__read_header(&in, &header));
	while (locks__read_record(&in, &record))
		continue;
	MUST(!in.failed);
}

static uint32_t connected_peers(void *ctx, NdNodeId *out)
{
	(void) ctx;
	out[0] = 2;
	return 1;
}

static LockLogState log_state(void *ctx, NdGroupId group)
{
	const Fuzz *fuzz = ctx;

	(void) group;
	return (LockLogState){fuzz->index + 1, fuzz->index + 1, fuzz->index, 0};
}

static void expedite_log(void *ctx, NdGroupId group, NdNodeId peer, uint64_t index)
{
	(void) ctx, (void) group, (void) peer, (void) index;
}

static void on_answer(void *ctx, const LockAnswer *answer)
{
	(void) ctx;
	MUST(answer->result <= LOCKS_ASKING && answer->cookie == answer->number);
	MUST(answer->busy_key_count <= LOCKS_BUSY_KEYS_MAX);
}

static void on_released(void *ctx, uint64_t token)
{
	(void) ctx, (void) token;
}

static bool on_grant(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
					 const LockFilter *filter)
{
	(void) ctx, (void) group, (void) index;
	MUST(mode < LOCKS_ROW_MODES);
	return !locks_filter_has(filter, table);
}

static void on_revoke(void *ctx, NdGroupId group, uint64_t table, uint8_t mode)
{
	(void) ctx, (void) group, (void) table;
	MUST(mode < LOCKS_ROW_MODES);
}

static void on_visit(void *ctx, const LockVisit *visit)
{
	Fuzz *fuzz = ctx;

	MUST(locks_is_table_mode(visit->spec.mode) && visit->note_len <= LOCKS_NOTE_BYTES_MAX);
	fuzz->visit = visit->id;
}

static void on_leave(void *ctx, LockVisitId id, uint64_t index)
{
	(void) ctx, (void) id, (void) index;
}

static void on_collect(void *ctx)
{
	(void) ctx;
}

static void on_verdict(void *ctx, uint32_t pid, uint64_t wait_id, LockVerdict verdict)
{
	(void) ctx, (void) pid, (void) wait_id;
	MUST(verdict <= LOCKS_RESERVATION_IN_CYCLE);
}

static void on_show(void *ctx, const LockGraph *graph)
{
	(void) ctx;
	MUST(graph->edge_count == 0 || graph->wait_count > 0);
}

/* ---- steps ---- */

static uint8_t small(Fuzz *fuzz, unsigned end)
{
	return (uint8_t) (nd_read_u8(&fuzz->in) % end);
}

static LockSpec read_spec(Fuzz *fuzz)
{
	LockSpec spec = {.table = small(fuzz, 2)};

	spec.key = small(fuzz, 3);
	spec.mode = small(fuzz, 8);
	spec.flags = small(fuzz, LOCKS_FLAGS + 1);
	if (spec.mode >= LOCKS_ROW_MODES)
		return (LockSpec){.table = spec.table,
						  .mode = spec.mode == LOCKS_ROW_MODES ? KEY_REL_SHARE
															   : KEY_REL_ACCESS_EXCLUSIVE,
						  .flags = spec.flags & LOCKS_NOWAIT};
	spec.flags &= spec.key != 0 ? ~LOCKS_ALL_ROWS : LOCKS_FLAGS;
	return spec;
}

static void append_raw_bytes(Fuzz *fuzz, NdBuf *message)
{
	size_t len = nd_read_u8(&fuzz->in);
	const uint8_t *bytes = nd_read_bytes(&fuzz->in, len);

	if (bytes != NULL && len > 0)
		nd_buf_bytes(message, bytes, len);
}

static void receive_batch(Fuzz *fuzz, NdGroupId group, NdNodeId from, bool raw)
{
	const LockGroup *g = locks__group(fuzz->locks, group);
	const LockSession *session = g->server != NULL ? locks__session_of(g->server, from) : NULL;
	const LockChannel *own = session != NULL ? &session->channel : &g->client.channel;
	LockChannel peer = {.header = {g->server != NULL ? MESSAGE_TO_LEADER : MESSAGE_TO_CLIENT, group,
								   g->client.term, own->header.session, own->expected}};
	LockRecord record = {.op = (LockOp) (1 + small(fuzz, OP_COUNT - 1))};

	if (g->server != NULL && (session == NULL || session->broken))
	{
		peer.header.session++;
		peer.header.sequence = 0;
	}
	record.node = 1 + small(fuzz, 3);
	record.owner = small(fuzz, 3);
	record.number = small(fuzz, 8);
	record.last = record.number < 2 ? UINT32_MAX : record.number + 1;
	record.result = small(fuzz, 3);
	record.value = small(fuzz, 4);
	record.spec = read_spec(fuzz);
	nd_buf_init(&peer.out);
	locks__put_later(fuzz->locks, &peer, &record);
	if (raw)
		append_raw_bytes(fuzz, &peer.out);
	locks_receive(fuzz->locks, from, peer.out.data, peer.out.len);
	nd_buf_free(&peer.out);
}

static void receive_raw(Fuzz *fuzz, NdNodeId from, bool report)
{
	NdBuf message;

	nd_buf_init(&message);
	if (report)
	{
		nd_buf_u8(&message, MESSAGE_REPORT);
		nd_buf_u64(&message, fuzz->locks->waits.round);
	}
	append_raw_bytes(fuzz, &message);
	locks_receive(fuzz->locks, from, message.data, message.len);
	nd_buf_free(&message);
}

static void call_as_host(Fuzz *fuzz, NdGroupId group)
{
	Locks *locks = fuzz->locks;
	LockRequest request = {.group = group, .owner = small(fuzz, 3), .spec = read_spec(fuzz)};
	LockWait wait = {.pid = (uint32_t) request.owner, .age_ms = 2, .timeout_ms = 1};
	uint8_t call = small(fuzz, 10);

	request.cookie = request.number = call < 2 ? ++fuzz->number : 0;
	if (call < 2)
		(void) (call == 0 ? locks_ask : locks_note)(locks, &request);
	else if (call == 2)
		locks_release(locks, group, request.owner, small(fuzz, 4), UINT32_MAX, request.spec.key);
	else if (call == 3)
		locks_committing(locks, group, request.owner, request.spec.key);
	else if (call == 4)
		(request.spec.key == 0 ? locks_abandon : locks_pass)(locks, group, request.owner);
	else if (call == 5)
		locks_revoked(locks, group, request.spec.table, request.spec.mode);
	else if (call == 6)
		locks_visited(locks, fuzz->visit, request.spec.key != 0, fuzz->index);
	else if (call == 7)
		(request.spec.key == 0 ? locks_show_waits : locks_check_deadlocks)(locks);
	else
		locks_collected(locks, &(LockGraph){.waits = &wait, .wait_count = 1});
}

static void run_step(Fuzz *fuzz)
{
	uint8_t choice = nd_read_u8(&fuzz->in);
	NdGroupId group = choice & 0xc0 ? 1 : GROUPS;
	NdNodeId from = choice & 0x20 ? 3 : 2;
	uint8_t step = choice & 0x1f;

	if (step < 14)
		receive_batch(fuzz, group, from, step == 0);
	else if (step < 16)
		receive_raw(fuzz, from, step == 14);
	else if (step < 27)
		call_as_host(fuzz, group);
	else if (step == 27)
		locks_set_leader(fuzz->locks, group, small(fuzz, 3), ++fuzz->term, 0);
	else if (step == 28)
		locks_delivered(fuzz->locks, group, ++fuzz->index, &(TxnId){from - 1, 1, small(fuzz, 3)});
	else
		locks_tick(fuzz->locks);
	for (int round = 0; locks_flush(fuzz->locks); round++)
		MUST(round < 100);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	Fuzz fuzz = {.term = 1};
	LocksConfig config = {.self = 1,
						  .incarnation = 1,
						  .ping_ticks = 2,
						  .silence_ticks = 6,
						  .recovery_ticks = 2,
						  .quiet_ticks = 1,
						  .unused_ticks = 8};
	LockNetwork network = {send_message, connected_peers, log_state, expedite_log, &fuzz, NULL};
	LockHost host = {.answer = on_answer,
					 .released = on_released,
					 .grant = on_grant,
					 .revoke = on_revoke,
					 .visit = on_visit,
					 .leave = on_leave,
					 .collect = on_collect,
					 .verdict = on_verdict,
					 .show = on_show,
					 .ctx = &fuzz};

	nd_reader_init(&fuzz.in, data, size);
	MUST(locks_create(&config, &network, &host, &fuzz.locks) == ND_OK);
	locks_set_leader(fuzz.locks, 1, 1, 1, 0);
	locks_set_leader(fuzz.locks, GROUPS, 2, 1, 0);
	while (!fuzz.in.failed && nd_reader_left(&fuzz.in) > 0)
		run_step(&fuzz);
	locks_destroy(fuzz.locks);
	return 0;
}
