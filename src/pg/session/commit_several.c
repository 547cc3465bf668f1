/*
 * commit_several.c: what is different for a transaction over several data groups: its body is routed to parts, large ones go ahead into their groups' logs, and
 * one REQUEST with all parts goes to the sequencer (core/sequencer).
 *
 * The base is a vector: each part has its group's, sampled like that of one group, after all locks are held. They may be of different moments: a lock's key stands in its
 * own group's part, and is judged by that base alone.
 *
 * Invariants:
 * 1. A REQUEST stays below what the sequencer takes: bodies above REQUEST_BODIES_MAX go ahead as chunks, keys above REQUEST_KEYS_MAX become those of tables. Of a large transaction all
 *    goes ahead, and the other nodes get time to replay it (apply/bulk.c).
 * 2. Memory is bounded by a chunk per group, whatever the body's size.
 */
#include "commit_internal.h"
#include "commit_chunks.h"
#include "commit_prepare.h"
#include "state/member/cluster_version.h"
#include "commit_remote.h"

#include "core/wire/seq_entry.h"
#include "capture/readset.h"
#include "capture/writeset.h"
#include "bulk.h"
#include "notify.h"
#include "placement.h"
#include "state/replica/routes.h"
#include "wait.h"

#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define REQUEST_BODIES_MAX (1 << 20)
#define REQUEST_KEYS_MAX (5 << 20)	/* a schema change of 2000 tables in a cluster of 256 data groups */

StaticAssertDecl(REQUEST_BODIES_MAX + REQUEST_KEYS_MAX + ENTRY_GROUPS_MAX * 256 <= REQUEST_BYTES_MAX, "what a request may have fits into it");
StaticAssertDecl(REQUEST_BYTES_MAX + 4096 <= WIRE_ENTRY_BYTES_MAX, "a request alone in its epoch is an entry");

/* A part's body on its way. */
typedef struct Outgoing
{
	NdGroupId	group;
	uint64		base;			/* of its chunks */
	StringInfoData body;		/* what is not in the log yet */
	uint64	   *chunks;			/* indexes */
	uint32		n_chunks;
	uint32		cap_chunks;
} Outgoing;

static void
send_chunk(Outgoing *out)
{
	if (out->n_chunks == 0)
		out->base = commit_base(out->group);
	if (out->n_chunks == out->cap_chunks)
	{
		out->cap_chunks = Max(16, out->cap_chunks * 2);
		out->chunks = out->chunks == NULL ? palloc(out->cap_chunks * sizeof(uint64)) : repalloc(out->chunks, out->cap_chunks * sizeof(uint64));
	}
	out->chunks[out->n_chunks] = commit_chunk(out->group, out->n_chunks, out->base, out->body.data, out->body.len, 0, 0);
	out->n_chunks++;
	resetStringInfo(&out->body);
}

static void
take_body(void *ctx, uint32 part, const char *data, Size len)
{
	Outgoing   *out = &((Outgoing *) ctx)[part];

	while (len > 0)
	{
		Size		piece = Min(len, (Size) CHUNK_BYTES - out->body.len);

		appendBinaryStringInfo(&out->body, data, piece);
		data += piece;
		len -= piece;
		if (out->body.len == CHUNK_BYTES)
			send_chunk(out);
	}
}

static void
await_remote_replay(const Outgoing *out, uint32 n)
{
	uint32		groups = out[n - 1].group;
	uint64	   *last_chunks = palloc0(groups * sizeof(uint64));

	for (uint32 i = 0; i < n; i++)
		if (out[i].n_chunks > 0)
			last_chunks[out[i].group - 1] = out[i].chunks[out[i].n_chunks - 1];
	if (cluster_runs_0_7())
		commit_prepare_await_rows(last_chunks, groups);
	else
		for (uint32 i = 0; i < groups && nodedb_bulk_wait > 0; i++)
			if (last_chunks[i] != 0)
				wait_prepared(i + 1, last_chunks[i], nodedb_bulk_wait);
}

static Outgoing *
send_bodies(const TxnPart *parts, uint32 n)
{
	Outgoing   *out = palloc0(n * sizeof(Outgoing));
	uint64		left = 0;
	const StringInfoData *trailer = commit_prepare_trailer();
	bool		sends_trailer = trailer != NULL && !commit_prepare_is_small();
	bool		ahead = sends_trailer || writeset_body_len() > (uint64) BULK_PIECES_MIN * CHUNK_BYTES;

	for (uint32 i = 0; i < n; i++)
	{
		out[i].group = parts[i].group;
		initStringInfo(&out[i].body);
	}
	parts_route(parts, n, take_body, out);
	if (sends_trailer)
		take_body(out, 0, trailer->data, trailer->len);
	for (uint32 i = 0; i < n; i++)
		left += out[i].body.len;
	for (uint32 i = 0; i < n && (ahead || left > REQUEST_BODIES_MAX); i++)
		if (out[i].body.len > 0)
			send_chunk(&out[i]);
	if (trailer != NULL)
		commit_prepare_await(out[0].chunks, out[0].n_chunks);
	else if (ahead)
		await_remote_replay(out, n);
	return out;
}

static void
raise_too_large(const char *detail)
{
	ereport(ERROR,
			(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
			 errmsg("transaction over several data groups is too large"),
			 errdetail("%s", detail),
			 errhint("Split it into smaller transactions.")));
}

static uint64
key_bytes(const TxnPart *parts, uint32 n)
{
	uint64		keys = 0;

	for (uint32 i = 0; i < n; i++)
		keys += (uint64) parts[i].n_keys + parts[i].n_reads;
	return keys * ENTRY_KEY_BYTES;
}

void
commit_several_check(TxnPart **parts, uint32 *n)
{
	if (*n > ENTRY_GROUPS_MAX)
		raise_too_large(psprintf("The transaction uses %u data groups, but the limit is %u.", *n, ENTRY_GROUPS_MAX));
	if (key_bytes(*parts, *n) > REQUEST_KEYS_MAX)
	{
		writeset_escalate();
		readset_escalate();
		*parts = parts_make(n);
	}
	if (key_bytes(*parts, *n) > REQUEST_KEYS_MAX)
		raise_too_large("The transaction locks too many tables.");
}

/* Whose share of the sequencer's inbox it takes: the same number on every node. */
static uint64
my_role(void)
{
	const char *name = GetUserNameFromId(GetSessionUserId(), true);

	return name == NULL ? 0 : nd_checksum(name, strlen(name), 0);
}

static void
encode_request(const TxnPart *parts, const Outgoing *out, uint32 n, NdBuf *request)
{
	SeqPart    *encoded = palloc(n * sizeof(SeqPart));
	NdBuf	   *entries = palloc(n * sizeof(NdBuf));
	EntryLocks	locks;
	bool		locked = commit_locks != NULL && commit_locks->under(&locks);

	for (uint32 i = 0; i < n; i++)
	{
		const TxnPart *part = &parts[i];
		NdBuf	   *entry = &entries[i];

		/* advisory locks are in the log of the default group, where this transaction has a part then (capture/parts.c) */
		commit_encode_part(entry, part, part->n_reads > 0 ? commit_read_base(part->group) : 0,
						   locked && part->group == PLACEMENT_DEFAULT ? &locks : NULL, out[i].chunks, out[i].n_chunks);
		nd_buf_bytes(entry, out[i].body.data, out[i].body.len);
		encoded[i] = (SeqPart) {.group = part->group, .entry = entry->data, .len = (uint32) entry->len};
		request->failed |= entry->failed;
	}
	if (!request->failed && seq_encode_request(request, commit_txn_id(), my_role(), encoded, n) != ND_OK)
		request->failed = true;
	for (uint32 i = 0; i < n; i++)
		nd_buf_free(&entries[i]);
	commit_check(request);
}

void
commit_several_fence(TxnId id, NdBuf *request)
{
	uint32		n = parts_groups();
	SeqPart    *encoded = palloc(n * sizeof(SeqPart));
	NdBuf	   *entries = palloc(n * sizeof(NdBuf));

	for (uint32 i = 0; i < n; i++)
	{
		nd_buf_init(&entries[i]);
		if (entry_encode_txn(&entries[i], 0, id, routes_known_index(i + 1), NULL, 0, 0, NULL, 0, NULL, 0) != ND_OK)
			entries[i].failed = true;
		encoded[i] = (SeqPart) {.group = i + 1, .entry = entries[i].data, .len = (uint32) entries[i].len};
		request->failed |= entries[i].failed;
	}
	if (!request->failed && seq_encode_request(request, id, my_role(), encoded, n) != ND_OK)
		request->failed = true;
	for (uint32 i = 0; i < n; i++)
		nd_buf_free(&entries[i]);
	commit_check(request);
}

SlotState
commit_several(TxnPart **parts, uint32 *n)
{
	Outgoing   *out;
	NdBuf		request;

	for (uint32 i = 0; i < *n; i++)
		if ((*parts)[i].n_reads > 0)
			(void) commit_read_base((*parts)[i].group);
	commit_chunks_discard();
	out = send_bodies(*parts, *n);
	commit_reserve_tables(*parts, *n, writeset_body_len() > REQUEST_BODIES_MAX);
	notify_wait(writeset_has_utility() ? NOTIFY_ALONE : NOTIFY_IN_TURN);
	session_enter_commit();
	nd_buf_init(&request);
	encode_request(*parts, out, *n, &request);
	return commit_submit(ENTRY_MARKER, ND_GROUP_SEQUENCER, &request, 0, 0);
}
