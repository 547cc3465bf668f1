/*
 * apply.c: reads the records of a body and hands them on, as its bytes come. Several bodies may be open at a time: the parts of a transaction over several groups,
 * which have no tables in common.
 *
 * Invariants:
 * 1. Records of a body take effect in their order. Insertions into one table may wait to be done together; anything else of this body makes them happen first.
 * 2. Each change sees all before it: the command counter moves behind every change, for heap refuses to touch a row of the same command.
 * 3. All tables are closed, and no snapshot is pushed, while a utility command runs: it may drop, rewrite or rename any of them. Nobody else can while they are open, for their locks stay
 *    to the end of the transaction; who builds an index waits for that, too. So a table may stay open from one body to the next. Not one whose indexes evaluate something: that is
 *    prepared as the writer of its body (apply_rights.c).
 * 4. Bytes that do not parse are damage, never an assertion.
 */
#include "apply_internal.h"
#include "visits.h"
#include "capture/parts.h"
#include "capture/writeset.h"
#include "state/member/disk_space.h"
#include "state/replica/held_rows.h"
#include "shmem.h"
#include "util/planted_bugs.h"
#include "util/rethrow.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "ddl/ddl.h"
#include "ddl/extension_effects.h"
#include "ddl/truncate.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "state/commit/notifications.h"
#include "state/commit/wal_mark.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define KEPT_BYTES (16 * 1024)
#define LARGE_RECORD_BYTES (16 * 1024 * 1024)

/* Those that are open, and others that were. */
struct ApplyTables
{
	MemoryContext cx;
	ApplyTable *first;
	const char *only_schema; /* apply_tables_begin_only(); otherwise NULL */
	const char *only_name;
};

typedef struct ApplyBody
{
	StringInfoData buf;		 /* cursor: what is consumed */
	ApplyWriter writer;		 /* in its context */
	MemoryContext cx;		 /* of the body */
	MemoryContext record_cx; /* of a record */
	ApplyTables *open;
	bool shares; /* ... with other bodies */
	bool ignores_tables;
	ApplyTable **tables; /* by relno; NULL: ignored */
	int64 n_tables;
	int64 cap_tables;
	ApplyTable *inserting; /* has rows that wait */
	ApplyTable *shown;	   /* what nodedb_show_applying() was told */
	ApplyRechecks rechecks;
	List *emptied;	 /* by any record so far */
	List *truncated; /* by the last records, and not yet logged for logical decoding */
	uint8 truncated_flags;
	uint64 rows;
	StringInfo definitions; /* NULL: they are not wanted */
} ApplyBody;

static bool at_rows = false; /* an error leaves it as it is */

pg_noreturn static void malformed(const char *what)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
					errmsg("replicated changes are malformed: %s", what)));
}

pg_noreturn static void not_ahead(const char *what)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("%s cannot be applied speculatively", what)));
}

char *apply_read_name(NdReader *r)
{
	uint64 len = nd_read_varint(r);
	const uint8 *bytes = nd_read_bytes(r, len);

	if (bytes == NULL || len >= NAMEDATALEN)
		malformed("name");
	return pnstrdup((const char *) bytes, len);
}

static void show(ApplyBody *a, ApplyTable *table)
{
	if (a->shown == table || apply_ahead || apply_tables_are_for_move(a->open))
		return;
	a->shown = table;
	nodedb_show_applying(table != NULL ? table->schema : NULL, table != NULL ? table->name : NULL);
}

static void flush(ApplyBody *a)
{
	if (a->inserting != NULL)
	{
		show(a, a->inserting);
		apply_flush(a->inserting);
		a->inserting = NULL;
		CommandCounterIncrement();
	}
}

/* keeps: those that the next body may use. */
static void close_tables(ApplyTables *tables, bool keeps)
{
	for (ApplyTable *table = tables->first; table != NULL; table = table->next)
		if (table->rel != NULL && !(keeps && !table->evaluates))
			apply_table_close(table);
}

static ApplyTable *find_table(ApplyTables *tables, const char *schema, const char *name,
							  uint64 n_columns)
{
	ApplyTable *table = tables->first;

	/* A move replays any number of bodies, so it must not add an entry for each. */
	while (table != NULL &&
		   ((table->rel == NULL && !table->moving) || table->n_columns != n_columns ||
			strcmp(table->name, name) != 0 || strcmp(table->schema, schema) != 0))
		table = table->next;
	return table;
}

static ApplyTable *add_table(ApplyTables *tables, const char *schema, const char *name,
							 uint64 n_columns)
{
	ApplyTable *table = MemoryContextAllocZero(tables->cx, sizeof(ApplyTable));

	table->schema = MemoryContextStrdup(tables->cx, schema);
	table->name = MemoryContextStrdup(tables->cx, name);
	table->n_columns = n_columns;
	table->moving = apply_tables_are_for_move(tables);
	table->next = tables->first;
	tables->first = table;
	return table;
}

static bool is_ignored(const ApplyBody *a, const char *schema, const char *name)
{
	if (apply_tables_are_for_move(a->open))
		return strcmp(name, a->open->only_name) != 0 || strcmp(schema, a->open->only_schema) != 0;
	return a->ignores_tables;
}

static ApplyTable *use_table(ApplyBody *a, const char *schema, const char *name, uint64 n_columns)
{
	ApplyTable *table = find_table(a->open, schema, name, n_columns);

	if (table == NULL)
		table = add_table(a->open, schema, name, n_columns);
	table->rechecks = &a->rechecks;
	/*
	 * A sequence loses its lease when its row is changed, and gets the next one when that row is
	 * unlocked. That is harmless only if the origin is about to commit.
	 */
	if (apply_ahead && !apply_prepares && strcmp(table->schema, "nodedb") == 0 &&
		strcmp(table->name, "idempotency_keys") != 0 &&
		strncmp(table->name, "large_object", 12) != 0)
		not_ahead("a change to nodedb's internal tables");
	return table;
}

static void read_relation(ApplyBody *a, NdReader *r)
{
	uint64 relno = nd_read_varint(r);
	char *schema;
	char *name;
	uint64 n_columns;
	ApplyTable *table;
	MemoryContext old;

	if (relno != a->n_tables)
		malformed("invalid table number");
	schema = apply_read_name(r);
	name = apply_read_name(r);
	n_columns = nd_read_varint(r);
	if (r->failed || nd_reader_left(r) != 0 || n_columns > MaxTupleAttributeNumber)
		malformed("table");
	table = is_ignored(a, schema, name) ? NULL : use_table(a, schema, name, n_columns);
	old = MemoryContextSwitchTo(a->cx);
	if (a->n_tables == a->cap_tables)
	{
		a->cap_tables = Max(16, a->cap_tables * 2);
		a->tables = a->tables == NULL ? palloc(a->cap_tables * sizeof(ApplyTable *))
									  : repalloc(a->tables, a->cap_tables * sizeof(ApplyTable *));
	}
	a->tables[a->n_tables++] = table;
	MemoryContextSwitchTo(old);
}

/* PostgreSQL releases the locks of a table's indexes after each statement, and so had room for them. */
static void release_index_locks(ApplyBody *a)
{
	for (ApplyTable *table = a->open->first; table != NULL; table = table->next)
		if (table->rel != NULL && table != a->inserting)
			apply_table_close(table);
}

/* Returns NULL if the table is ignored. */
static ApplyTable *read_table(ApplyBody *a, NdReader *r, bool writable)
{
	uint64 relno = nd_read_varint(r);

	if (r->failed || relno >= a->n_tables)
		malformed("unknown table number");
	if (a->tables[relno] == NULL)
		return NULL;
	show(a, a->tables[relno]);
	if (a->tables[relno]->rel == NULL && apply_index_locks_are_many())
		release_index_locks(a);
	if (a->tables[relno]->rel == NULL || (writable && !a->tables[relno]->writable))
		apply_table_open(a->tables[relno], writable);
	return a->tables[relno];
}

WireValue *apply_read_tuple(NdReader *r, uint64 n_columns)
{
	WireValue *tuple = palloc(Max(n_columns, 1) * sizeof(WireValue));

	if (nd_read_varint(r) != n_columns)
		malformed("invalid number of columns");
	for (uint64 i = 0; i < n_columns; i++)
	{
		WireValue *value = &tuple[i];
		uint8 byte = nd_read_u8(r);

		*value = (WireValue){.form = VALUE_FORM(byte),
							 .text_method = (byte >> VALUE_TEXT_METHOD_SHIFT) & 3,
							 .default_method = byte >> VALUE_DEFAULT_METHOD_SHIFT};
		if (value->form > VALUE_PARTS || value->text_method > WIRE_METHOD_LZ4 ||
			value->default_method > WIRE_METHOD_LZ4)
			malformed("invalid value format");
		if (value->form >= VALUE_RAW)
		{
			value->len = nd_read_varint(r);
			value->data = (const char *) nd_read_bytes(r, value->len);
		}
	}
	if (r->failed)
		malformed("row");
	return tuple;
}

static void read_insert(ApplyBody *a, ApplyTable *table, NdReader *r)
{
	WireValue *tuple = apply_read_tuple(r, table->n_columns);

	if (a->inserting != table || table->batch_method != apply_default_method(table, tuple))
		flush(a);
	a->inserting = table;
	if (apply_insert(table, tuple))
		flush(a);
}

static void read_update(ApplyBody *a, ApplyTable *table, NdReader *r)
{
	uint8 old = nd_read_u8(r);
	WireValue *search;
	WireValue *tuple;

	if (old > 2)
		malformed("invalid update format");
	search = old == 0 ? NULL : apply_read_tuple(r, table->n_columns);
	tuple = apply_read_tuple(r, table->n_columns);
	flush(a);
	show(a, table);
	apply_update(table, search == NULL ? tuple : search,
				 old == 0 ? SEARCH_IDENTITY : (SearchForm) old, tuple);
	CommandCounterIncrement();
}

static void read_delete(ApplyBody *a, ApplyTable *table, NdReader *r, bool moved)
{
	uint8 old = nd_read_u8(r);
	WireValue *search = apply_read_tuple(r, table->n_columns);

	if (old != 1 && old != 2)
		malformed("invalid deletion format");
	flush(a);
	show(a, table);
	apply_delete(table, search, (SearchForm) old, moved);
	CommandCounterIncrement();
}

static void read_path(ApplyBody *a, NdReader *r)
{
	uint64 len = nd_read_varint(r);
	const uint8 *bytes = nd_read_bytes(r, len);
	MemoryContext old;

	if (bytes == NULL || nd_reader_left(r) != 0)
		malformed("invalid search path");
	flush(a);
	old = MemoryContextSwitchTo(a->cx);
	apply_writer_read(&a->writer, (const char *) bytes, len);
	MemoryContextSwitchTo(old);
}

/* Insertions into another table may keep waiting: they are not what is locked. One table may have several numbers. */
static void read_lock(ApplyBody *a, ApplyTable *table, NdReader *r)
{
	uint8 mode = nd_read_u8(r);
	uint8 old = nd_read_u8(r);
	WireValue *search = apply_read_tuple(r, table->n_columns);
	HeldRow held;

	if (mode > LockTupleExclusive || old < SEARCH_IDENTITY || old > SEARCH_UNIQUE)
		malformed("invalid row lock format");
	apply_held_find(table, search, &held);
	if (held.mode >= mode || (held.mode != HELD_NONE && apply_bug == APPLY_BUG_WEAK_LOCK))
		return;
	if (a->inserting != NULL && RelationGetRelid(a->inserting->rel) == RelationGetRelid(table->rel))
		flush(a);
	apply_lock(table, search, (SearchForm) old, (LockTupleMode) mode, &held);
}

/* Only readers are spared: what they have read stands before this entry. */
static void read_table_lock(ApplyBody *a, NdReader *r)
{
	ApplyTable *table = read_table(a, r, false);
	uint8 mode = nd_read_u8(r);

	if (mode > AccessExclusiveLock || mode <= RowExclusiveLock)
		malformed("invalid table lock mode");
	if (table != NULL)
		LockRelationOid(RelationGetRelid(table->rel), Min(mode, ExclusiveLock));
}

/* A subscriber must get the tables of one TRUNCATE together, because of their foreign keys. */
static void log_truncated(ApplyBody *a)
{
	if (likely(a->truncated == NIL))
		return;
	truncate_log(a->truncated, a->truncated_flags);
	list_free(a->truncated);
	a->truncated = NIL;
}

/* A table whose rows this node lacks is locked too, which makes a move that is loading it restart. */
static void read_empty(ApplyBody *a, NdReader *r)
{
	uint64 relno = nd_read_varint(r);
	uint8 flags = nd_read_u8(r);
	LOCKMODE mode = flags & EMPTY_CONCURRENTLY ? ExclusiveLock : AccessExclusiveLock;
	char *schema = flags & EMPTY_PARENT ? apply_read_name(r) : NULL;
	RangeVar *parent = schema != NULL ? makeRangeVar(schema, apply_read_name(r), -1) : NULL;
	ApplyTable *table;
	MemoryContext caller;
	Oid relid;

	if (r->failed || relno >= a->n_tables)
		malformed("unknown table number");
	if ((table = a->tables[relno]) == NULL)
		return;
	flush(a);
	if (flags & EMPTY_FIRST)
		log_truncated(a);
	show(a, table);
	close_tables(a->open, false);
	relid = parent != NULL
				? RangeVarGetRelid(parent, NoLock, true)
				: RangeVarGetRelid(makeRangeVar(table->schema, table->name, -1), mode, true);
	if (!OidIsValid(relid))
		apply_damaged(table, parent != NULL ? "its parent does not exist" : "it does not exist");
	if (parent == NULL)
	{
		visits_before_emptying(relid);
		apply_recheck_forget(&a->rechecks, relid);
		truncate_replay(relid, flags, list_member_oid(a->emptied, relid));
		apply_concurrently_refreshed = flags & EMPTY_CONCURRENTLY ? relid : InvalidOid;
	}
	caller = MemoryContextSwitchTo(a->cx);
	a->emptied = list_append_unique_oid(a->emptied, relid);
	if (!(flags & EMPTY_REFRESH))
	{
		a->truncated = list_append_unique_oid(a->truncated, relid);
		a->truncated_flags = flags;
	}
	MemoryContextSwitchTo(caller);
}

static text *read_text(NdReader *r)
{
	uint64 len = nd_read_varint(r);
	const uint8 *bytes = nd_read_bytes(r, len);

	if (bytes == NULL)
		malformed("notification or message");
	return cstring_to_text_with_len((const char *) bytes, (int) len);
}

static void read_notification(NdReader *r)
{
	char *channel = text_to_cstring(read_text(r));

	notifications_collect(channel, text_to_cstring(read_text(r)));
}

static void read_message(ApplyBody *a, NdReader *r)
{
	text *prefix;

	flush(a); /* earlier rows must precede it in the WAL */
	prefix = read_text(r);
	(void) DirectFunctionCall4(pg_logical_emit_message_bytea, BoolGetDatum(true),
							   PointerGetDatum(prefix), PointerGetDatum(read_text(r)),
							   BoolGetDatum(false));
}

static void read_place(ApplyTable *table, NdReader *r)
{
	uint64 node = nd_read_varint(r);
	uint64 block = nd_read_varint(r);
	uint64 offset = nd_read_varint(r);

	if (r->failed || block > MaxBlockNumber || offset > PG_UINT16_MAX)
		malformed("tuple ID");
	if (node == nodedb_shared->self)
		ItemPointerSet(&table->place, (BlockNumber) block, (OffsetNumber) offset);
}

/*
 * The applier may begin while local backends have earlier tickets. Their locks make a row change wait,
 * but a command such as GRANT ... ON ALL TABLES would simply miss the objects that they create.
 */
static void await_earlier_catalog_changes(void)
{
	if (!apply_can_ask_alone || apply_prepares || apply_alone)
		return;
	if (pg_atomic_read_u64(&nodedb_shared->turn) <
		pg_atomic_read_u64(&nodedb_shared->applier_ticket))
		apply_ask_alone();
	pg_read_barrier();
	AcceptInvalidationMessages();
	InvalidateCatalogSnapshot();
}

static void run_utility(ApplyBody *a, NdReader *r)
{
	int level;

	/* All of its transaction's body is in one part, whose base says nothing of tables in other groups. */
	if (apply_ahead && !apply_prepares && parts_groups() > 1)
		not_ahead("a schema change that spans several data groups");
	flush(a);
	show(a, NULL);
	close_tables(a->open, false);
	PopActiveSnapshot();
	await_earlier_catalog_changes();
	apply_concurrently_refreshed = InvalidOid;
	level = apply_path_begin(); /* a command brings its own */
	visits_before_schema_change();
	held_rows_begin_schema_change();
	apply_index_begin_schema_change();
	wal_mark_as_schema_change();
	at_rows = false;
	ddl_apply((const char *) r->p, nd_reader_left(r));
	at_rows = true;
	apply_index_end_schema_change();
	held_rows_end_schema_change(false);
	apply_path_end(level);
	CommandCounterIncrement();
	PushActiveSnapshot(GetLatestSnapshot());
}

static void apply_record(ApplyBody *a, const char *data, Size len)
{
	NdReader r;
	uint8 op;
	ApplyTable *table = NULL;

	nd_reader_init(&r, data, len);
	op = nd_read_u8(&r);
	if (apply_tables_are_for_move(a->open) &&
		(op == 'L' || op == 'T' || op == 'N' || op == 'G' || op == 'X' || op == 'Z'))
		return;
	if (op != 'Z' && op != 'R')
		log_truncated(a);
	if (op == 'I' || op == 'U' || op == 'D' || op == 'M' || op == 'L' || op == 'E' || op == 'W')
	{
		table = read_table(a, &r, op != 'L');
		if (table == NULL || table->skipped)
			return;
		if (unlikely(extension_effects_any_compared) &&
			extension_effects_has_next_row(RelationGetRelid(table->rel), op == 'I'))
			return;
		disk_space_check_replay(table->rel);
	}
	switch (op)
	{
		case 'R':
			read_relation(a, &r);
			return;
		case 'E':
			apply_index_read_values(table, &r);
			return;
		case 'W':
			read_place(table, &r);
			return;
		case 'I':
			read_insert(a, table, &r);
			break;
		case 'U':
			read_update(a, table, &r);
			break;
		case 'D':
		case 'M':
			read_delete(a, table, &r, op == 'M');
			break;
		case 'P':
			read_path(a, &r);
			return;
		case 'L':
			read_lock(a, table, &r);
			break;
		case 'T':
			read_table_lock(a, &r);
			break;
		case 'Z':
			read_empty(a, &r);
			break;
		case 'N':
			read_notification(&r);
			break;
		case 'G':
			read_message(a, &r);
			break;
		case 'X':
			run_utility(a, &r);
			return;
		case 'S':
			if (a->definitions != NULL)
				appendBinaryStringInfo(a->definitions, (const char *) r.p, nd_reader_left(&r));
			return;
		default:
			malformed("unknown record");
	}
	if (r.failed || nd_reader_left(&r) != 0)
		malformed("invalid record length");
	a->rows += op != 'L' && op != 'T' && op != 'N' && op != 'G' && op != 'Z';
}

/* The length of the record at this offset without its prefix, or 0 unless it has arrived whole. */
static inline uint32 whole_record_len(const StringInfoData *buf, int offset)
{
	NdReader r;
	uint32 len;

	if (buf->len - offset < (int) sizeof(uint32))
		return 0;
	nd_reader_init(&r, buf->data + offset, sizeof(uint32));
	len = nd_read_u32(&r);
	if (len == 0 || len > MaxAllocSize)
		malformed("invalid record length");
	return (uint32) (buf->len - offset) - sizeof(uint32) < len ? 0 : len;
}

/* An extension's script needs some of the commands that follow it. */
static bool has_needed_commands(const StringInfoData *buf)
{
	uint32 len;

	for (int at = buf->cursor; (len = whole_record_len(buf, at)) > 0; at += sizeof(uint32) + len)
	{
		const char *record = buf->data + at + sizeof(uint32);

		if (record[0] == 'X' && !ddl_look_ahead(record + 1, len - 1, at == buf->cursor))
			return true;
	}
	return false;
}

/* Replay the records that are there as a whole. */
static void apply_records(ApplyBody *a)
{
	StringInfo buf = &a->buf;
	uint32 len;

	while ((len = whole_record_len(buf, buf->cursor)) > 0)
	{
		const char *record = buf->data + buf->cursor + sizeof(uint32);
		MemoryContext old;
		bool is_ready;

		CHECK_FOR_INTERRUPTS();
		old = MemoryContextSwitchTo(a->record_cx);
		is_ready =
			record[0] != 'X' || apply_tables_are_for_move(a->open) || has_needed_commands(buf);
		if (is_ready)
			apply_record(a, record, len);
		MemoryContextSwitchTo(old);
		MemoryContextReset(a->record_cx);
		if (!is_ready)
			break;
		buf->cursor += sizeof(uint32) + len;
	}
	memmove(buf->data, buf->data + buf->cursor, buf->len - buf->cursor);
	buf->len -= buf->cursor;
	buf->cursor = 0;
}

/* A record may be almost as large as a buffer can be, so its last piece is added in two steps. */
static bool fetch_and_apply(ApplyBody *a, ApplyFetch fetch, void *ctx)
{
	StringInfoData piece;
	bool is_large = a->buf.len > LARGE_RECORD_BYTES;
	bool has_piece;

	if (is_large)
		initStringInfo(&piece);
	has_piece = fetch(ctx, is_large ? &piece : &a->buf);
	if (is_large)
	{
		int first = Min(piece.len, (int) MaxAllocSize - 2 - a->buf.len);

		appendBinaryStringInfo(&a->buf, piece.data, first);
		apply_records(a);
		appendBinaryStringInfo(&a->buf, piece.data + first, piece.len - first);
		pfree(piece.data);
	}
	apply_records(a);
	return has_piece;
}

/* Between two pieces a body keeps little: there may be many of them. */
static void shrink(ApplyBody *a)
{
	if (a->buf.maxlen <= KEPT_BYTES || a->buf.len >= KEPT_BYTES)
		return;
	a->buf.data = repalloc(a->buf.data, KEPT_BYTES);
	a->buf.maxlen = KEPT_BYTES;
}

ApplyTables *apply_tables_begin(void)
{
	ApplyTables *tables = palloc0(sizeof(ApplyTables));

	tables->cx =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb apply tables", ALLOCSET_SMALL_SIZES);
	return tables;
}

ApplyTables *apply_tables_begin_only(const char *schema, const char *name)
{
	ApplyTables *tables = apply_tables_begin();

	tables->only_schema = MemoryContextStrdup(tables->cx, schema);
	tables->only_name = MemoryContextStrdup(tables->cx, name);
	return tables;
}

bool apply_tables_are_for_move(const ApplyTables *tables)
{
	return tables != NULL && tables->only_name != NULL;
}

void apply_tables_end(ApplyTables *tables)
{
	close_tables(tables, false);
	MemoryContextDelete(tables->cx);
	pfree(tables);
}

ApplyBody *apply_begin(ApplyTables *tables)
{
	MemoryContext cx =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb apply", ALLOCSET_DEFAULT_SIZES);
	MemoryContext old = MemoryContextSwitchTo(cx);
	ApplyBody *a = palloc0(sizeof(ApplyBody));

	a->cx = cx;
	a->record_cx = AllocSetContextCreate(cx, "nodedb apply record", ALLOCSET_DEFAULT_SIZES);
	a->rechecks.cx = cx;
	a->shares = tables != NULL;
	a->open = a->shares ? tables : apply_tables_begin();
	initStringInfo(&a->buf);
	MemoryContextSwitchTo(old);
	return a;
}

void apply_ignore_tables(ApplyBody *a)
{
	a->ignores_tables = true;
}

void apply_keep_definitions(ApplyBody *a, StringInfo to)
{
	a->definitions = to;
}

bool apply_failed_at_row(void)
{
	return at_rows;
}

void apply_release_pins(ApplyBody *a)
{
	for (ApplyTable *table = a->open->first; table != NULL; table = table->next)
		if (table->rel != NULL)
			apply_table_release_pins(table);
	InvalidateCatalogSnapshot();
}

/* fetch NULL: the body is whole. */
static void go_on(ApplyBody *a, ApplyFetch fetch, void *ctx)
{
	bool was_active = apply_mode_begin();
	MemoryContext caller = MemoryContextSwitchTo(a->cx);

	apply_writer = &a->writer;
	at_rows = true;
	PG_TRY();
	{
		/* For TOAST and for functions in index expressions; rows are found under dirty snapshots. */
		PushActiveSnapshot(GetLatestSnapshot());
		while (fetch != NULL && fetch_and_apply(a, fetch, ctx))
			continue;
		shrink(a);
		if (fetch == NULL)
		{
			flush(a);
			log_truncated(a);
			show(a, NULL);
			close_tables(a->open, a->shares);
			if (a->rechecks.n > 0)
				apply_recheck(&a->rechecks);
		}
		PopActiveSnapshot();
	}
	PG_CATCH();
	{
		apply_mode_end(was_active);
		apply_writer = NULL;
		MemoryContextSwitchTo(caller);
		apply_writer_failed();
		apply_index_failed();
		rethrow_error();
	}
	PG_END_TRY();
	at_rows = false;
	apply_mode_end(was_active);
	apply_writer = NULL;
	MemoryContextSwitchTo(caller);
}

void apply_feed(ApplyBody *a, ApplyFetch fetch, void *ctx)
{
	go_on(a, fetch, ctx);
}

uint64 apply_end(ApplyBody *a)
{
	uint64 rows;

	if (a->buf.len > 0)
		malformed("unexpected end of data");
	go_on(a, NULL, NULL);
	apply_writer_done();
	rows = a->rows;
	MemoryContextDelete(a->cx);
	return rows;
}
