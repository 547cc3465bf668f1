/*
 * replay_steps.c: replays one part of a ticket, and rolls back after an error (replay_steps.h).
 */
#include "replay_steps.h"

#include "state/replica/move_state.h"
#include "replay.h"
#include "util/latch_sleep.h"

#include "access/xact.h"
#include "miscadmin.h"

/* ---- one part ---- */

typedef struct BodyReader
{
	NdGroupId group;
	EntryHeader header;
	uint64 *chunks;
	uint32 next_chunk;
	bool own_done;
	bool for_move;
} BodyReader;

/* Ask the raft worker where an entry is stored. */
static NdStatus find_for_applier(NdGroupId group, uint64 index, StorePosition *position,
								 uint64 *term)
{
	NodedbShared *s = nodedb_shared;

	s->find_group = group;
	s->find_index = index;
	pg_write_barrier();
	pg_atomic_write_u32(&s->find_state, 1);
	nodedb_wake(&s->raft_latch);
	while (pg_atomic_read_u32(&s->find_state) != 2)
	{
		CHECK_FOR_INTERRUPTS();
		latch_wait(100, PG_WAIT_EXTENSION);
	}
	pg_read_barrier();
	pg_atomic_write_u32(&s->find_state, 0);
	*position = s->find_position;
	*term = s->find_term;
	return s->find_status;
}

static void find_chunk(const BodyReader *r, StorePosition *position, uint64 *term)
{
	uint64 index = r->chunks[r->next_chunk];
	NdStatus status = r->for_move ? move_find_entry(r->group, index, position, term)
								  : find_for_applier(r->group, index, position, term);

	if (status != ND_OK)
		ereport(ERROR, (errcode(replay_sqlstate(status)),
						errmsg("could not find entry " UINT64_FORMAT
							   " of group %u, a chunk of a large transaction, in the log: %s",
							   index, r->group, nd_status_text(status))));
}

static bool fetch_body(void *ctx, StringInfo buf)
{
	BodyReader *r = ctx;

	if (r->next_chunk < r->header.n_chunks)
	{
		StorePosition position;
		uint64 term;
		NdBuf payload;
		EntryHeader header;

		find_chunk(r, &position, &term);
		replay_read(position, r->group, r->chunks[r->next_chunk], term, &payload, &header);
		if (header.kind != ENTRY_CHUNK || txnid_compare(header.txn, r->header.txn) != 0)
		{
			nd_buf_free(&payload);
			ereport(ERROR,
					(errcode(ERRCODE_DATA_CORRUPTED),
					 errmsg("entry " UINT64_FORMAT
							" of group %u is not a chunk of the transaction that refers to it",
							r->chunks[r->next_chunk], r->group)));
		}
		appendBinaryStringInfo(buf, (const char *) header.body, header.body_len);
		nd_buf_free(&payload);
		r->next_chunk++;
		return true;
	}
	if (r->own_done)
		return false;
	r->own_done = true;
	appendBinaryStringInfo(buf, (const char *) r->header.body, r->header.body_len);
	return true;
}

static void apply_body(const NodedbPart *part, BodyReader *reader, ApplyTables *tables)
{
	ApplyBody *body;

	reader->group = part->group;
	reader->chunks = palloc(sizeof(uint64) * Max(1, reader->header.n_chunks));
	entry_chunks(&reader->header, reader->chunks);
	reader->for_move = apply_tables_are_for_move(tables);
	body = apply_begin(tables);
	if (!move_group_is_applied(part->group))
		apply_ignore_tables(body);
	apply_feed(body, fetch_body, reader);
	(void) apply_end(body);
}

void replay_part(const NodedbPart *part, ApplyTables *tables, ReplayCheck check)
{
	BodyReader reader = {0};
	NdBuf payload;

	replay_read(part->position, part->group, part->entry, part->term, &payload, &reader.header);
	PG_TRY();
	{
		if (check(part, &reader.header))
			apply_body(part, &reader, tables);
	}
	PG_FINALLY();
	{
		nd_buf_free(&payload);
	}
	PG_END_TRY();
}

/* ---- errors ---- */

ErrorData *replay_roll_back(MemoryContext context)
{
	ErrorData *error;

	HOLD_INTERRUPTS();
	MemoryContextSwitchTo(context);
	error = CopyErrorData();
	FlushErrorState();
	AbortCurrentTransaction();
	RESUME_INTERRUPTS();
	MemoryContextSwitchTo(context);
	return error;
}

ErrorData *replay_try(void (*transaction)(void), MemoryContext context)
{
	ErrorData *volatile error = NULL;

	QueryCancelPending = false; /* it was meant for an earlier transaction */
	PG_TRY();
	{
		RESUME_CANCEL_INTERRUPTS();
		transaction();
		HOLD_CANCEL_INTERRUPTS();
	}
	PG_CATCH();
	{
		HOLD_CANCEL_INTERRUPTS(); /* the error has reset the count */
		error = replay_roll_back(context);
	}
	PG_END_TRY();
	return error;
}
