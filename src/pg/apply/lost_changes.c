/*
 * lost_changes.c: lists and saves the transactions that are lost with a voided entry
 * (lost_changes.h).
 */
#include "lost_changes.h"

#include "body_text.h"
#include "capture/writeset.h"
#include "state/member/databases.h"
#include "replay.h"
#include "state/replica/replica_status.h"
#include "state/commit/read_index.h"
#include "state/commit/voided.h"
#include "util/hash_table.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include <sys/stat.h>

#include "commands/dbcommands.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define BATCH_PARTS 1024
#define COMMIT_POLL_MS 5

/* The search for what one decision voids. */
typedef struct LostSearch
{
	const Strike *strikes; /* one for each part of the voided entry */
	uint32 strike_count;
	uint64 tickets_end;
	List *parts;
} LostSearch;

/* ---- reading the log ---- */

static void check_read(NdStatus status, NdGroupId group, uint64 index)
{
	if (status != ND_OK)
		ereport(ERROR,
				(errcode(replay_sqlstate(status)),
				 errmsg("could not read entry " UINT64_FORMAT " of group %u from the log: %s",
						index, group, nd_status_text(status))));
}

/* Unlike replay_read(), this works in any process. The caller pfrees the result. */
static StringInfoData read_payload(const NodedbPart *part)
{
	static Vfs *vfs = NULL;
	StringInfoData copy = {0};
	NdBuf payload;
	NdStatus status = vfs != NULL ? ND_OK : vfs_posix_create(&vfs);

	nd_buf_init(&payload);
	if (status == ND_OK)
		status =
			store_read_position(vfs, nodedb_directory[0] != '\0' ? nodedb_directory : "nodedb",
								part->position, part->group, part->entry, part->term, &payload);
	if (status == ND_OK &&
		(copy.data = palloc_extended(payload.len + 1, MCXT_ALLOC_NO_OOM)) == NULL)
		status = ND_NOMEM;
	if (status == ND_OK && payload.len > 0)
		memcpy(copy.data, payload.data, payload.len);
	copy.len = (int) payload.len;
	nd_buf_free(&payload);
	check_read(status, part->group, part->entry);
	return copy;
}

/* The header points into the result, which the caller pfrees. */
static void *read_entry(const NodedbPart *part, EntryHeader *header)
{
	StringInfoData payload = read_payload(part);

	check_read(entry_decode(payload.data, payload.len, header), part->group, part->entry);
	return payload.data;
}

static NodedbPart part_at(NdGroupId group, const StuckPosition *found)
{
	check_read(found->status, group, found->index);
	return (NodedbPart){group, found->index, found->index, found->term, found->position};
}

/* ---- tables that a lost schema change has altered ---- */

static bool is_altered(uint64 key)
{
	if (voided_shared->altered_count > VOIDED_ALTERED_MAX)
		return true;
	for (uint32 i = 0; i < voided_shared->altered_count; i++)
		if (voided_shared->altered[i] == key)
			return true;
	return false;
}

static void note_altered_tables(const EntryHeader *header)
{
	for (uint32 i = 0; i < header->n_keys; i++)
	{
		EntryKey key = entry_key(header, i);

		if (key.mode == KEY_REL_ACCESS_EXCLUSIVE && !is_altered(key.hash) &&
			voided_shared->altered_count++ < VOIDED_ALTERED_MAX)
			voided_shared->altered[voided_shared->altered_count - 1] = key.hash;
	}
}

/* An output function must not get the bytes of another type, which could crash it. */
static bool catalog_describes_table(const char *schema, const char *name)
{
	return !is_altered(writeset_relation_hash(schema, name));
}

/* ---- finding the lost parts ---- */

static bool is_covered(const LostSearch *search, const NodedbPart *part, const EntryHeader *header)
{
	return strike_covers(search->strikes, search->strike_count, part->group, part->index,
						 header->base, header->honours);
}

static bool is_named(const LostSearch *search, uint64 ticket)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

	for (uint32 i = 0; i < t->n_parts; i++)
		if (strike_covers(search->strikes, search->strike_count, ticket_part(t, i)->group,
						  ticket_part(t, i)->index, 0, PG_UINT32_MAX))
			return true;
	return false;
}

static bool covers_part(const LostSearch *search, const NodedbPart *part)
{
	EntryHeader header;
	void *payload = read_entry(part, &header);
	bool covers = is_covered(search, part, &header);

	pfree(payload);
	return covers;
}

static bool covers_ticket(const LostSearch *search, uint64 ticket)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

	for (uint32 i = 0; i < t->n_parts; i++)
		if (covers_part(search, ticket_part(t, i)))
			return true;
	return false;
}

static void add_part(LostSearch *search, const NodedbPart *part, uint64 ticket)
{
	LostPart *lost = palloc0(sizeof(LostPart));
	EntryHeader header;
	void *payload = read_entry(part, &header);

	lost->txn = header.txn;
	lost->database = header.database;
	lost->part = *part;
	lost->ticket = ticket;
	lost->is_dependent = ticket == 0 || !is_named(search, ticket);
	note_altered_tables(&header);
	search->parts = lappend(search->parts, lost);
	pfree(payload);
}

static void search_tickets(LostSearch *search, uint64 first)
{
	search->tickets_end = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	pg_read_barrier();
	for (uint64 ticket = first; ticket < search->tickets_end; ticket++)
	{
		const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];

		CHECK_FOR_INTERRUPTS();
		if (!covers_ticket(search, ticket))
			continue;
		for (uint32 i = 0; i < t->n_parts; i++)
			if (!search->strikes[0].alone || covers_part(search, ticket_part(t, i)))
				add_part(search, ticket_part(t, i), ticket);
	}
}

/* What search_log() knows about a transaction. */
typedef struct LoggedTxn
{
	TxnId txn;
	bool has_ticket;
	bool is_covered;
	bool is_aborted;
	List *parts; /* of NodedbPart */
} LoggedTxn;

static LoggedTxn *logged_txn(HTAB *txns, TxnId txn)
{
	bool found;
	LoggedTxn *logged = hash_search(txns, &txn, HASH_ENTER, &found);

	if (!found)
		*logged = (LoggedTxn){.txn = txn};
	return logged;
}

static bool has_part_in(const LoggedTxn *logged, NdGroupId group)
{
	for (int i = 0; i < list_length(logged->parts); i++)
		if (((NodedbPart *) list_nth(logged->parts, i))->group == group)
			return true;
	return false;
}

/* Returns the transaction if this entry is the first one that shows it to be lost. */
static LoggedTxn *examine_entry(const LostSearch *search, HTAB *txns, const NodedbPart *part,
								const EntryHeader *header, uint64 delivered)
{
	bool covers = is_covered(search, part, header);
	LoggedTxn *logged;

	if (header->kind == ENTRY_OUTCOME && header->flags == 0)
		logged_txn(txns, header->txn)->is_aborted = true;
	/* A delivered TXN without a ticket has aborted. A MARKER waits for its OUTCOME. */
	if (header->kind == ENTRY_TXN
			? !covers || part->entry <= delivered
			: header->kind != ENTRY_MARKER || (!covers && search->strikes[0].alone))
		return NULL;
	logged = logged_txn(txns, header->txn);
	if (!has_part_in(logged, part->group))
		logged->parts = lappend(logged->parts, memcpy(palloc(sizeof(*part)), part, sizeof(*part)));
	if (!covers || logged->is_covered)
		return NULL;
	logged->is_covered = true;
	return logged;
}

static List *search_group(const LostSearch *search, HTAB *txns, NdGroupId group, uint64 delivered,
						  uint64 commit)
{
	StuckPosition found[STUCK_POSITIONS_MAX];
	List *covered = NIL;

	for (uint64 first = nodedb_watermark(group) + 1; first <= commit; first += STUCK_POSITIONS_MAX)
	{
		uint32 count = (uint32) Min(commit + 1 - first, STUCK_POSITIONS_MAX);

		for (uint32 i = 0; i < count; i++)
			found[i].index = first + i;
		stuck_find_positions(group, found, count);
		/* An entry can be committed before this node has stored it. */
		for (uint32 i = 0; i < count && found[i].status != ND_NOTFOUND; i++)
		{
			NodedbPart part = part_at(group, &found[i]);
			StringInfoData payload = read_payload(&part);
			EntryHeader header;
			LoggedTxn *logged;

			if (entry_decode(payload.data, payload.len, &header) == ND_OK &&
				(logged = examine_entry(search, txns, &part, &header, delivered)) != NULL)
				covered = lappend(covered, logged);
			pfree(payload.data);
		}
	}
	return covered;
}

/* Returns 0 if this node has no log of the group. */
static uint64 commit_index(NdGroupId group)
{
	uint64 commit;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	commit = replica_status_has_log(group) ? nodedb_groups[group].status.raft.commit : 0;
	LWLockRelease(nodedb_shared->status_lock);
	return commit;
}

/*
 * Find the parts that have no tickets yet, because the ring of tickets is full. `delivered` is from
 * before search_tickets(), so that no entry is missed by both.
 */
static void search_log(LostSearch *search, const uint64 *delivered, uint32 group_count)
{
	HTAB *txns = hash_table_create("nodedb lost transactions", 1024, sizeof(TxnId),
								   sizeof(LoggedTxn), CurrentMemoryContext);
	List *covered = NIL;

	for (int i = 0; i < list_length(search->parts); i++)
		logged_txn(txns, ((LostPart *) list_nth(search->parts, i))->txn)->has_ticket = true;
	for (NdGroupId group = 1; group < group_count; group++)
		covered = list_concat(
			covered, search_group(search, txns, group, delivered[group], commit_index(group)));
	for (int i = 0; i < list_length(covered); i++)
	{
		const LoggedTxn *logged = list_nth(covered, i);

		for (int p = 0;
			 !logged->has_ticket && !logged->is_aborted && p < list_length(logged->parts); p++)
			add_part(search, list_nth(logged->parts, p), 0);
	}
}

/* ---- printing ---- */

/* Parts of one database. A worker that is connected to it gets a copy. */
typedef struct LostBatch
{
	char path[MAXPGPATH]; /* empty: fill only the excerpts */
	bool has_catalog;
	uint64 first_unsaved_ticket;
	uint32 count;
	LostPart parts[FLEXIBLE_ARRAY_MEMBER];
} LostBatch;

typedef struct LostOutput
{
	const char *path;
	FILE *file; /* NULL: none */
	char *excerpt;
	bool is_cut;
} LostOutput;

pg_noreturn static void raise_write_error(const char *path)
{
	ereport(ERROR, (errcode_for_file_access(), errmsg("could not write to file \"%s\": %m", path),
					errdetail("Changes must be saved in this file before they can be discarded.")));
}

static void write_text(void *arg, const char *text, Size len)
{
	LostOutput *out = arg;
	Size used = strlen(out->excerpt);
	Size room = LOST_EXCERPT_BYTES - sizeof("...") - used;

	if (out->file != NULL && fwrite(text, 1, len, out->file) != len)
		raise_write_error(out->path);
	if (out->is_cut)
		return;
	out->is_cut = len > room;
	snprintf(out->excerpt + used, LOST_EXCERPT_BYTES - used, "%.*s%s",
			 out->is_cut ? pg_mbcliplen(text, (int) room + 1, (int) room) : (int) len, text,
			 out->is_cut ? "..." : "");
}

static void print_body(const NodedbPart *part, BodyText *text)
{
	EntryHeader header;
	uint64 *chunks;

	(void) read_entry(part, &header);
	chunks = palloc(Max(header.n_chunks, 1) * sizeof(uint64));
	entry_chunks(&header, chunks);
	for (uint32 i = 0; i < header.n_chunks; i++)
	{
		const LostOutput *out = text->arg;
		StuckPosition found = {.index = chunks[i]};
		NodedbPart chunk;
		EntryHeader chunk_header;
		void *payload;

		if (out->file == NULL && out->is_cut)
			return;
		stuck_find_positions(part->group, &found, 1);
		chunk = part_at(part->group, &found);
		payload = read_entry(&chunk, &chunk_header);
		body_text_feed(text, chunk_header.body, chunk_header.body_len);
		pfree(payload);
	}
	body_text_feed(text, header.body, header.body_len);
	body_text_end(text);
}

static void print_part(const LostBatch *batch, LostPart *lost, FILE *file)
{
	bool is_saved = lost->ticket != 0 && lost->ticket < batch->first_unsaved_ticket;
	LostOutput out = {batch->path, is_saved ? NULL : file, lost->excerpt};
	BodyText text = {write_text, &out, batch->has_catalog ? catalog_describes_table : NULL};

	if (out.file != NULL &&
		fprintf(file,
				"\n-- transaction %u.%u." UINT64_FORMAT ", entry " UINT64_FORMAT
				" of group %u, database %s%s%s\n",
				lost->txn.node, lost->txn.incarnation, lost->txn.counter, lost->part.index,
				lost->part.group,
				batch->has_catalog ? quote_identifier(get_database_name(MyDatabaseId))
								   : psprintf("%u", lost->database),
				lost->is_dependent ? ", dependent" : "",
				lost->ticket == 0 ? ", may have aborted" : "") < 0)
		raise_write_error(batch->path);
	print_body(&lost->part, &text);
}

static void print_batch(void *arg)
{
	LostBatch *batch = arg;
	MemoryContext part_context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb lost part", ALLOCSET_DEFAULT_SIZES);
	MemoryContext old = MemoryContextSwitchTo(part_context);
	FILE *file = NULL;

	if (batch->path[0] != '\0' && (file = AllocateFile(batch->path, PG_BINARY_A)) == NULL)
		raise_write_error(batch->path);
	for (uint32 i = 0; i < batch->count; i++)
	{
		print_part(batch, &batch->parts[i], file);
		MemoryContextReset(part_context);
	}
	if (file != NULL && (fflush(file) != 0 || pg_fsync(fileno(file)) != 0 || FreeFile(file) != 0))
		raise_write_error(batch->path);
	MemoryContextSwitchTo(old);
	MemoryContextDelete(part_context);
}

/* Column names and types are in the catalogs of the parts' own database. */
static void print_in_database(LostBatch *batch, List *parts)
{
	Oid id = ((LostPart *) linitial(parts))->database;
	Oid database = id == DATABASE_ID_HOME ? databases_home_oid() : id;

	batch->has_catalog = databases_is_replicated(database);
	for (int first = 0; first < list_length(parts); first += BATCH_PARTS)
	{
		batch->count = Min(list_length(parts) - first, BATCH_PARTS);
		for (int i = 0; i < batch->count; i++)
			batch->parts[i] = *(LostPart *) list_nth(parts, first + i);
		if (batch->has_catalog && database != MyDatabaseId)
			databases_run(database, print_batch, batch,
						  offsetof(LostBatch, parts) + batch->count * sizeof(LostPart));
		else
			print_batch(batch);
		for (int i = 0; i < batch->count; i++)
			*(LostPart *) list_nth(parts, first + i) = batch->parts[i];
	}
}

/* Fill the excerpts. With a path, append the parts to that file, and make it durable. */
static void print_parts(List *parts, const char *path, uint64 first_unsaved_ticket)
{
	LostBatch *batch = palloc0(offsetof(LostBatch, parts) + BATCH_PARTS * sizeof(LostPart));

	if (path != NULL && MakePGDirectory(VOIDED_DIRECTORY) != 0 && errno != EEXIST)
		raise_write_error(path);
	strlcpy(batch->path, path != NULL ? path : "", sizeof(batch->path));
	batch->first_unsaved_ticket = first_unsaved_ticket;
	while (parts != NIL)
	{
		Oid database = ((LostPart *) linitial(parts))->database;
		List *same = NIL;
		List *others = NIL;

		for (int i = 0; i < list_length(parts); i++)
		{
			LostPart *lost = list_nth(parts, i);
			List **list = lost->database == database ? &same : &others;

			*list = lappend(*list, lost);
		}
		print_in_database(batch, same);
		parts = others;
	}
	if (path == NULL)
		return;
	(void) fsync_fname_ext(VOIDED_DIRECTORY, true, false, ERROR);
	(void) fsync_fname_ext(".", true, false, ERROR);
}

static char *file_of(const Strike *strike)
{
	return psprintf(VOIDED_DIRECTORY "/group%u-entry" UINT64_FORMAT ".txt", strike->group,
					strike->index);
}

static bool was_listed(const Strike *strike)
{
	return voided_shared->listed.group == strike->group &&
		   voided_shared->listed.index == strike->index;
}

/* ---- the administrator's call ---- */

/* Wait until this node's log has the group's acknowledged commits, if a majority can name them. */
static void await_commits(NdGroupId group)
{
	uint64 end_ms = monotonic_ms() + nodedb_commit_timeout;
	uint64 *indexes = palloc0((group + 1) * sizeof(uint64));
	ReadIndexRequest request;
	ReadIndexState state;
	uint32 ends;

	read_index_ask(&request, group + 1, false, bms_make_singleton((int) group));
	do
	{
		latch_sleep(COMMIT_POLL_MS, PG_WAIT_EXTENSION);
		state = read_index_poll(&request, group + 1, indexes, &ends);
	} while (state != READ_INDEX_FAILED && monotonic_ms() < end_ms &&
			 (state != READ_INDEX_DONE || commit_index(group) < indexes[group]));
}

List *lost_changes_list(const StuckSubject *subject, char **path)
{
	Strike *strikes = palloc(subject->n_parts * sizeof(Strike));
	LostSearch search = {.strikes = strikes, .strike_count = subject->n_parts};
	uint32 group_count = pg_atomic_read_u32(&nodedb_shared->n_groups);
	uint64 *delivered = palloc(group_count * sizeof(uint64));

	/* No transaction can have honored a decision that has not been made. */
	for (uint32 i = 0; i < subject->n_parts; i++)
		strikes[i] = (Strike){.group = subject->parts[i].group,
							  .number = PG_UINT32_MAX,
							  .index = subject->parts[i].index,
							  .alone = subject->alone};
	for (uint32 i = 0; i < subject->n_parts; i++)
		if (commit_index(subject->parts[i].group) != 0)
			await_commits(subject->parts[i].group);
	for (NdGroupId group = 0; group < group_count; group++)
		delivered[group] = pg_atomic_read_u64(&nodedb_groups[group].delivered);
	pg_read_barrier();
	voided_shared->altered_count = 0;
	search_tickets(&search, subject->ticket);
	search_log(&search, delivered, group_count);
	if (path == NULL)
	{
		print_parts(search.parts, NULL, 0);
		return search.parts;
	}
	*path = file_of(strikes);
	print_parts(search.parts, *path, was_listed(strikes) ? voided_shared->listed_end : 0);
	voided_shared->listed = subject->parts[0];
	voided_shared->listed_end = search.tickets_end;
	return search.parts;
}

/* ---- the applier ---- */

/* Saving all open tickets at once needs far fewer flushes than saving each at its turn. */
static void save_from(LostSearch *search, uint64 ticket)
{
	uint64 *saved_end = &voided_shared->saved_end[search->strikes[0].number];

	if (*saved_end == 0 && was_listed(search->strikes))
		*saved_end = voided_shared->listed_end;
	if (ticket < *saved_end || !covers_ticket(search, ticket))
		return;
	if (!stuck_try_lock())
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						errmsg("an administrator is examining this node")));
	/* After a restart, it is unknown which tables the skipped transactions have altered. */
	if (*saved_end == 0 && !is_named(search, ticket))
		voided_shared->altered_count = VOIDED_ALTERED_MAX + 1;
	search_tickets(search, ticket);
	print_parts(search->parts, file_of(search->strikes), 0);
	*saved_end = search->tickets_end;
	ereport(LOG, (errmsg("nodedb: saved %d discarded transactions or parts in file \"%s\"",
						 list_length(search->parts), file_of(search->strikes))));
}

void lost_changes_before_skip(uint64 ticket)
{
	const Strike *strikes = voided_shared->strikes;
	uint32 count = voided_count();

	pg_read_barrier();
	for (uint32 first = 0, end = 0; first < count; first = end)
	{
		while (end < count && strikes[end].number == strikes[first].number)
			end++;
		save_from(&(LostSearch){.strikes = &strikes[first], .strike_count = end - first}, ticket);
	}
}
