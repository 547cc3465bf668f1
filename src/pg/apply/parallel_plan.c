/*
 * parallel_plan.c: divides tickets into runs, and finds each ticket's dependency.
 *
 * Certification keys order two replays wherever a row, a unique value or a table lock is involved.
 * That covers foreign keys, exclusion constraints and moves between partitions. The rest comes from
 * the records of the body (capture/writeset.h):
 *
 * - An insertion into a table without a key has no row key, because no concurrent transaction can
 *   see the row. A later one can. So every change takes a shared key on its table here, and a record
 *   that finds its row by other values than the identity takes a conflicting one.
 * - Notifications are collected in the order of replay, so their transactions keep their order.
 * - Anything else that is not a row of a user's table is a barrier: schema changes, table locks,
 *   and nodedb's own tables, which carry sequences, large objects, comparisons and index builds.
 *
 * Invariant: the keys of every open ticket before a planned run are recorded, including those of
 * local backends.
 */
#include "parallel_internal.h"

#include "apply_internal.h"
#include "core/certifier/dependencies.h"
#include "replay.h"
#include "state/replica/snapshot_history.h"

#include "utils/memutils.h"

/* A longer run saves little on its commit, and has more dependencies. */
#define RUN_RECORDS_MAX 512
#define RUN_KEYS_MAX 8192
#define TICKET_KEYS_MAX 16384
#define TICKET_TABLES_MAX 1024
#define TABLE_KEY_SEED UINT64CONST(0x7265706c6179)

typedef struct TableUse
{
	uint64 hash;
	uint8 last_mode; /* of the last key that was added for this table, to avoid most repeats */
} TableUse;

/* What the parts of one ticket contain. */
typedef struct TicketSummary
{
	uint32 n_keys;
	uint32 n_records;
	uint32 n_tables; /* of the current part */
	bool notifies;
	EntryKey keys[TICKET_KEYS_MAX];
	TableUse tables[TICKET_TABLES_MAX];
} TicketSummary;

static TicketSummary *summary = NULL; /* lives as long as the applier */
static Dependencies dependencies;
static uint64 previous_first = 0;

/* ---- one ticket; these functions return false for a barrier ---- */

static bool add_key(EntryKey key)
{
	if (summary->n_keys == TICKET_KEYS_MAX)
		return false;
	summary->keys[summary->n_keys++] = key;
	return true;
}

static bool is_name(const uint8 *bytes, uint64 len, const char *name)
{
	return len == strlen(name) && memcmp(bytes, name, len) == 0;
}

static bool scan_relation(NdReader *r)
{
	uint64 number = nd_read_varint(r);
	uint64 schema_len = nd_read_varint(r);
	const uint8 *schema = nd_read_bytes(r, schema_len);
	uint64 name_len = nd_read_varint(r);
	const uint8 *name = nd_read_bytes(r, name_len);

	if (r->failed || number != summary->n_tables || number == TICKET_TABLES_MAX)
		return false;
	if (is_name(schema, schema_len, "nodedb") && !is_name(name, name_len, "idempotency_keys"))
		return false;
	summary->tables[summary->n_tables++] = (TableUse){
		.hash = nd_checksum(name, name_len, nd_checksum(schema, schema_len, TABLE_KEY_SEED))};
	return true;
}

static bool scan_row(NdReader *r, uint8 op)
{
	uint64 number = nd_read_varint(r);
	uint8 mode = KEY_REL_ROW_EXCLUSIVE;
	bool by_values;
	TableUse *table;

	if (op == 'L')
		(void) nd_read_u8(r); /* the lock mode */
	by_values = op != 'I' && nd_read_u8(r) > SEARCH_IDENTITY;
	if (r->failed || number >= summary->n_tables)
		return false;
	summary->n_records++;
	if (by_values)
		mode = op == 'L' ? KEY_REL_SHARE : KEY_REL_EXCLUSIVE;
	table = &summary->tables[number];
	if (table->last_mode == mode || (op == 'L' && !by_values))
		return true;
	table->last_mode = mode;
	return add_key((EntryKey){table->hash, mode});
}

static bool scan_record(NdReader *r)
{
	uint8 op = nd_read_u8(r);

	switch (op)
	{
		case 'R':
			return scan_relation(r);
		case 'I':
		case 'U':
		case 'D':
		case 'M':
		case 'L':
			return scan_row(r, op);
		case 'N':
			summary->notifies = true;
			return true;
		default:
			return op == 'P' || op == 'E' || op == 'W' || op == 'G';
	}
}

static bool scan_entry(const EntryHeader *header, Oid database)
{
	NdReader body;

	if (header->n_chunks > 0 || header->database != database)
		return false;
	for (uint32 i = 0; i < header->n_keys; i++)
		if (!add_key(entry_key(header, i)))
			return false;
	summary->n_tables = 0;
	nd_reader_init(&body, header->body, header->body_len);
	while (nd_reader_left(&body) > 0)
	{
		uint32 len = nd_read_u32(&body);
		const uint8 *bytes = nd_read_bytes(&body, len);
		NdReader record;

		if (body.failed)
			return false;
		nd_reader_init(&record, bytes, len);
		if (!scan_record(&record))
			return false;
	}
	return true;
}

static bool has_passed(uint64 ticket)
{
	pg_read_barrier();
	return pg_atomic_read_u64(&nodedb_shared->turn) > ticket;
}

static bool scan_parts(uint64 ticket, Oid database)
{
	const NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	bool plain = t->bulk == 0 && !t->for_home && t->database == database;

	if (summary == NULL)
		summary = MemoryContextAlloc(TopMemoryContext, sizeof(TicketSummary));
	summary->n_keys = summary->n_records = 0;
	summary->notifies = false;
	for (uint32 i = 0; plain && i < t->n_parts; i++)
	{
		NodedbPart part = *ticket_part(t, i);
		NdBuf payload;
		EntryHeader header;

		/* A backend's ticket can pass at any moment, and its place in the ring is then reused. */
		if (has_passed(ticket))
			return false;
		replay_read(part.position, part.group, part.entry, part.term, &payload, &header);
		plain = scan_entry(&header, database);
		nd_buf_free(&payload);
	}
	return plain;
}

/* The applier meets the same error when it replays the ticket, and reports it then. */
static bool scan_ticket(uint64 ticket, Oid database)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool plain = false;

	PG_TRY();
	{
		plain = scan_parts(ticket, database);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
	}
	PG_END_TRY();
	return plain;
}

static bool record_ticket(uint64 ticket, Oid database, uint64 *dependency)
{
	return scan_ticket(ticket, database) &&
		   dependencies_add(&dependencies, ticket, summary->keys, summary->n_keys,
							summary->notifies, dependency) == ND_OK;
}

/* ---- one run ---- */

/* Keep the steps sorted by (dependency, ticket). */
static void add_step(Run *run, RunStep step)
{
	uint32 at = run->n++;

	for (; at > 0 && run->steps[at - 1].dependency > step.dependency; at--)
		run->steps[at] = run->steps[at - 1];
	run->steps[at] = step;
}

static bool belongs_to_applier(uint64 ticket)
{
	return pg_atomic_read_u32(&nodedb_tickets[ticket % TICKETS].owner) == TICKET_APPLIER &&
		   !has_passed(ticket);
}

PlanResult parallel__plan_run(Oid database, uint64 first, uint32 n_max, Run *run)
{
	uint32 n_records = 0;
	uint32 n_keys = 0;
	uint64 dependency;

	dependencies_begin_run(&dependencies, first, pg_atomic_read_u64(&nodedb_shared->turn));
	run->first = first;
	run->previous_first = previous_first;
	run->n = 0;
	previous_first = first;
	if (!belongs_to_applier(first))
		return record_ticket(first, database, &dependency) || has_passed(first) ? PLAN_SKIPPED
																				: PLAN_BARRIER;
	n_max = snapshot_history_batch_limit(first, n_max);
	while (run->n < Min(n_max, RUN_TICKETS_MAX) && n_records < RUN_RECORDS_MAX &&
		   n_keys < RUN_KEYS_MAX && belongs_to_applier(first + run->n) &&
		   record_ticket(first + run->n, database, &dependency))
	{
		add_step(run, (RunStep){first + run->n, dependency});
		n_records += summary->n_records;
		n_keys += summary->n_keys;
	}
	return run->n > 0 ? PLAN_RUN : PLAN_BARRIER;
}

void parallel__plan_reset(void)
{
	dependencies_reset(&dependencies);
	previous_first = 0;
}
