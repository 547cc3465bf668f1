/*
 * step.c: one step of a round, which is a transaction that updates the row of nodedb.comparison.
 *
 * The step writes a range, normally the one after the current range, and the coordinator's result
 * for an earlier range. The row therefore lets another node resume an interrupted round.
 *
 * Step n names range n, and in its turn the readers read range n - 1. Step n + 1 also carries the
 * coordinator's result for range n - 1, which the readers compare with their own.
 */
#include "operate/compare/compare.h"

#include "state/member/databases.h"
#include "state/replica/replicas.h"
#include "state/worker/background.h"
#include "internal.h"
#include "util/commit_action.h"
#include "util/subtransaction.h"
#include "shmem.h"

#include "access/relation.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#define RANGE_BYTES_MIN (8 * 1024)
#define RANGE_BYTES_MAX (256 * 1024)
/* Ranges shrink at a low rate, because a longer pause looks like a stalled round (launcher.c). */
#define RANGE_SECONDS 10
/* A table without a primary key is one range. Its size limit depends on the rate, within these. */
#define KEYLESS_BYTES_MIN (512 * 1024)
#define KEYLESS_BYTES_MAX (64 * 1024 * 1024)
/* The first version of WIRE_FORMAT_META whose nodes can compare large objects. */
#define OBJECTS_SINCE_META 5

static bool get_column(int i, Datum *value)
{
	bool isnull;

	*value = internal_value(0, i, &isnull);
	return !isnull;
}

static void name_column(int i, char *to)
{
	Datum value;

	to[0] = '\0';
	if (get_column(i, &value))
		strlcpy(to, TextDatumGetCString(value), NAMEDATALEN);
}

/* Move the range to this pass's next table in name order. Returns false if there is none. */
static bool next_table(CompareRange *range)
{
	bool objects =
		pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_META]) >= OBJECTS_SINCE_META;

	internal_run(
		"SELECT n.nspname::pg_catalog.text, c.relname::pg_catalog.text, c.oid"
		" FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace"
		" JOIN pg_catalog.pg_am a ON a.oid = c.relam"
		" WHERE c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND (a.amname = 'nodedb'"
		" AND (n.nspname <> 'nodedb' OR c.relname NOT IN ('comparison', 'differences'))"
		" OR $3 AND c.oid = 'pg_catalog.pg_largeobject'::pg_catalog.regclass)"
		" AND ROW(n.nspname, c.relname) > ROW($1::pg_catalog.name, $2::pg_catalog.name)"
		" ORDER BY n.nspname, c.relname LIMIT CASE WHEN NOT $4 THEN 1 END",
		ARGUMENTS(ARGUMENT_TEXT(range->schema), ARGUMENT_TEXT(range->table),
				  {BOOLOID, BoolGetDatum(objects)},
				  {BOOLOID, BoolGetDatum(replicas_are_partial())}));
	for (uint64 row = 0; row < SPI_processed; row++)
	{
		bool isnull;

		if (!passes_include(DatumGetObjectId(internal_value(row, 3, &isnull))))
			continue;
		strlcpy(range->schema, internal_text(row, 1), NAMEDATALEN);
		strlcpy(range->table, internal_text(row, 2), NAMEDATALEN);
		range->has_after = range->has_up_to = false;
		return true;
	}
	return false;
}

static uint64 range_bytes(void)
{
	uint64 bytes = (uint64) nodedb_compare_rate * 1024 * RANGE_SECONDS;

	return Min(Max(bytes, RANGE_BYTES_MIN), RANGE_BYTES_MAX);
}

/* Only the coordinator decides this, because a table's size differs between nodes. */
static bool is_too_large(Relation rel)
{
	uint64 most = (uint64) nodedb_compare_rate * 1024 * RANGE_SECONDS;

	return !range_can_split(rel) && (uint64) RelationGetNumberOfBlocks(rel) * BLCKSZ >
										Min(Max(most, KEYLESS_BYTES_MIN), KEYLESS_BYTES_MAX);
}

typedef struct EndSearch
{
	Relation rel;
	CompareRange *range;
	uint64 *bytes;
} EndSearch;

static void search_end(void *arg)
{
	const EndSearch *search = arg;
	CompareRange *range = search->range;

	range->has_up_to = range_end(search->rel, range, range_bytes(), &range->up_to, search->bytes);
}

/* After a schema change, the last range's bound may no longer fit. A retry would never end. */
static bool skips_table(void *arg, const ErrorData *error)
{
	const CompareRange *range = ((EndSearch *) arg)->range;
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	if (findings_is_damage(error))
		return false;
	if (category != ERRCODE_DATA_EXCEPTION && category != ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION &&
		strcmp(error->message_id, RANGE_KEY_HAS_CHANGED) != 0)
		return false;
	ereport(LOG, (errmsg("nodedb: this comparison skips the rest of table %s.%s: %s", range->schema,
						 range->table, error->message)));
	return true;
}

/* Set the range's upper bound. Returns false if this coordinator must skip the table. */
static bool find_end(CompareRange *range, uint64 *bytes)
{
	bool taken;
	Oid relid = range_table(range);
	Relation rel;

	range->has_up_to = false;
	if (!OidIsValid(relid))
		return true; /* dropped: the readers miss it */
	if (!ConditionalLockRelationOid(relid, AccessShareLock))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("table \"%s\" is locked", range->table)));
	rel = try_relation_open(relid, NoLock);
	if (rel == NULL)
		return true;
	taken = passes_include(relid) && !is_too_large(rel) &&
			subtransaction_try(search_end, skips_table, &(EndSearch){rel, range, bytes});
	/* A step can skip more tables than the lock table holds. */
	relation_close(rel, taken ? NoLock : AccessShareLock);
	return taken;
}

static void read_ranges(void *arg)
{
	const CompareStep *s = arg;

	compare_turn(s->number, &(CompareTold){s->told, s->kind == STEP_ROLL_CALL ? s->number : 0});
}

/*
 * Lock the row of nodedb.comparison and read it into the step. Returns the row's coordinator, and
 * sets the table in *previous.
 */
static NdNodeId read_row(CompareStep *s, CompareRange *previous)
{
	Datum value;
	NdNodeId asked_by;

	internal_run(
		"SELECT number, round, asked_by, schema, table_name, up_to, due <= pg_catalog.now()"
		" FROM nodedb.comparison FOR UPDATE",
		NULL);
	if (SPI_processed == 0)
		elog(ERROR, "nodedb: nodedb.comparison is empty");
	(void) get_column(3, &value);
	asked_by = (NdNodeId) DatumGetInt32(value);
	s->displaced = s->number != 0 && asked_by != nodedb_shared->self;
	(void) get_column(1, &value);
	s->number = DatumGetInt64(value) + 1;
	(void) get_column(2, &value);
	s->round = DatumGetInt64(value);
	if (!get_column(4, &value))
	{
		s->begins = get_column(7, &value) && DatumGetBool(value);
		s->over = !s->begins;
		s->round += s->begins;
	}
	name_column(4, previous->schema);
	name_column(5, previous->table);
	if (s->kind != STEP_NEXT)
		return asked_by;
	s->range = *previous;
	s->range.has_after = get_column(6, &s->range.after);
	return asked_by;
}

/* Bounds outlive the transaction. */
static void keep_bound(Datum *bound, bool has, MemoryContext context)
{
	MemoryContext old = MemoryContextSwitchTo(context);

	if (has)
		*bound = PointerGetDatum(DatumGetArrayTypePCopy(*bound));
	MemoryContextSwitchTo(old);
}

/* Choose the range that follows the one in the row. */
static void choose_range(CompareStep *s)
{
	CompareRange *range = &s->range;

	keep_bound(&range->after, range->has_after, s->context);
	if (!s->over && !range->has_after)
		s->over = !next_table(range);
	PG_TRY();
	{
		while (!s->over && !find_end(range, &s->bytes))
			s->over = !next_table(range);
	}
	PG_CATCH();
	{
		ErrorData *edata;

		MemoryContextSwitchTo(s->context);
		edata = CopyErrorData();
		if (findings_is_damage(edata))
			s->damage = edata->message;
		PG_RE_THROW();
	}
	PG_END_TRY();
	keep_bound(&range->up_to, range->has_up_to && !s->over, s->context);
}

/* End the pass of `node`. A step that hands the round over rests before the first table. */
static void end_pass(CompareStep *s, NdNodeId node)
{
	NdNodeId next = passes_next_node(node);

	s->range = (CompareRange){0};
	s->over = next == 0;
	s->is_unordered = true;
	if (s->over || next == nodedb_shared->self)
		return;
	s->successor = next;
	s->kind = STEP_REST;
}

/* choose_range() for a round that consists of passes. A pass that has stalled is skipped. */
static void choose_range_or_successor(CompareStep *s, NdNodeId asked_by)
{
	if (s->over)
		return;
	if (s->begins || asked_by != nodedb_shared->self)
		end_pass(s, s->begins ? 0 : asked_by);
	if (s->over || s->successor != 0)
		return;
	choose_range(s);
	if (s->over && !s->stays_in_round)
		end_pass(s, nodedb_shared->self);
}

/* A step that reads nothing has an impossible key in `after`: {} to rest, {NULL} to call roll. */
static Datum no_key(StepKind kind)
{
	if (kind == STEP_REST)
		return PointerGetDatum(construct_empty_array(TEXTOID));
	return PointerGetDatum(construct_md_array((Datum[]){0}, (bool[]){true}, 1, (int[]){1},
											  (int[]){1}, TEXTOID, -1, false, TYPALIGN_INT));
}

StepKind step_kind(TupleTableSlot *row)
{
	bool isnull;
	Datum value = slot_getattr(row, COLUMN_AFTER, &isnull);
	ArrayType *after;

	if (isnull)
		return STEP_NEXT;
	after = DatumGetArrayTypeP(value);
	if (ARR_NDIM(after) == 0)
		return STEP_REST;
	return array_contains_nulls(after) ? STEP_ROLL_CALL : STEP_NEXT;
}

static void write_row(const CompareStep *s)
{
	const CompareRange *range = &s->range;
	bool reads = s->kind == STEP_NEXT || s->kind == STEP_AGAIN;
	NdNodeId asked_by = s->successor != 0 ? s->successor : nodedb_shared->self;

	internal_run(
		"UPDATE nodedb.comparison SET number = $1, schema = $2, table_name = $3, after = $4,"
		" up_to = $5, told = $6, told_rows = $7, told_digest = $8, asked_by = $9, round = $10,"
		" due = CASE WHEN $2 IS NOT NULL OR schema IS NULL THEN due WHEN $11 = 0 THEN 'infinity'"
		" ELSE pg_catalog.now() + pg_catalog.make_interval(mins => $11) END",
		ARGUMENTS(ARGUMENT_INT8(s->number), {TEXTOID, CStringGetTextDatum(range->schema), s->over},
				  {TEXTOID, CStringGetTextDatum(range->table), s->over},
				  {TEXTARRAYOID, reads ? range->after : no_key(s->kind),
				   (reads && !range->has_after) || s->over},
				  {TEXTARRAYOID, range->up_to, !range->has_up_to || s->over},
				  ARGUMENT_INT8(s->told.number), ARGUMENT_INT8(s->told.rows),
				  ARGUMENT_INT8(s->told.digest), ARGUMENT_INT4((int32) asked_by),
				  ARGUMENT_INT8(s->round),
				  ARGUMENT_INT4(databases_current_is_home() ? nodedb_compare_interval : 0)));
}

static void run_step(void *arg)
{
	CompareStep *s = arg;
	bool has_passes = replicas_are_partial();
	CompareRange previous = {0};
	NdNodeId asked_by;

	/* The lock gives the step a part in every data group, so it is ordered in all of them. */
	if (!has_passes)
		internal_run("LOCK TABLE nodedb.comparison IN SHARE ROW EXCLUSIVE MODE", NULL);
	s->has_roll_calls = OidIsValid(get_relname_relid("compared", nodedb_schema_oid()));
	asked_by = read_row(s, &previous);
	if (s->displaced)
		return;
	s->is_unordered = has_passes && !passes_order_with_table(&previous);
	if (s->kind == STEP_NEXT && has_passes)
		choose_range_or_successor(s, asked_by);
	else if (s->kind == STEP_NEXT)
		choose_range(s);
	if (s->over && s->stays_in_round)
	{
		s->number--;
		return;
	}
	write_row(s);
	if (s->begins)
		queue_fill();
	/* Delete the differences that are older than the previous round. */
	if (s->begins)
		internal_run("DELETE FROM nodedb.differences WHERE round < (SELECT round - 1 FROM "
					 "nodedb.comparison)",
					 NULL);
	commit_action_set(read_ranges, s, false);
}

bool step_take(CompareStep *s)
{
	return background_try_queries(run_step, s, s->context);
}
