/*
 * index_digest.c: finds out whether an index build has computed other keys than the origin's
 * (index_digest.h).
 *
 * Each node builds its own index. A function that is declared IMMUTABLE can still read a temporary
 * table or the clock, and no record can contain all that. So a build leaves a digest of its keys in
 * the index's notes (index_notes.h). The origin records its own digest, or that of the branch which
 * has the table. If a replica's digest contradicts it before the commit, the client gets an error.
 * A node that replays the command later sets its index aside.
 *
 * Concurrent builds see different rows on each node. The digest therefore has *cells*, and the hash
 * of the columns that the index reads chooses a row's cell. Two cells with the same inputs must have
 * the same keys. Each level of cells gets half as many rows as the one before, so the small cells can
 * still be compared after any number of writes. Without writes, all rows are compared.
 *
 * Other builds are not compared, such as a REINDEX on one node. So every build is watched, and leaves
 * its index unverified if the keys may depend on more than the rows. Only a comparison that covers
 * all rows makes them trusted. A row that is written before that comparison prevents it.
 *
 * An applier finds remote tables empty. If a build reads one, its keys are wrong whatever the
 * origin has computed. The index is then set aside, and the rebuilder reads the real rows.
 *
 * Invariants:
 * 1. Equal keys give equal digests, whatever the order of the rows and the nodes' OIDs. An index
 *    whose keys may come from OIDs has no digest.
 * 2. A build that is digested is not parallel, so one process sees all its keys.
 */
#include "index_digest.h"

#include "branches.h"
#include "index_outdated.h"
#include "results.h"
#include "session_settings.h"

#include "state/applier/aside_list.h"
#include "capture/index_values.h"
#include "capture/writeset_internal.h"
#include "state/applier/index_aside.h"
#include "state/applier/index_notes.h"
#include "scale/remote/protocol.h"
#include "state/replica/replicas.h"
#include "util/process_mode.h"
#include "util/setting_save.h"

#include "access/genam.h"
#include "access/parallel.h"
#include "access/sysattr.h"
#include "access/table.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "core/wire/wire.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "nodes/makefuncs.h"
#include "optimizer/optimizer.h"
#include "port/pg_bitutils.h"
#include "storage/bufmgr.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

#define CELLS_PER_LEVEL 8
#define LEVELS (DIGEST_CELLS / CELLS_PER_LEVEL)
#define CELL_CHARS 16
/* Begins the text of a digest from builds that have seen the same rows. Their total is enough. */
#define TOTAL_MARK '='

typedef struct DigestedBuild
{
	Relation index;
	BuildScan own;		/* of the index access method */
	IndexInfo row_info; /* makes heap pass every row's slot as its only key */
	ExprState row_state;
	EState *estate;
	ExprState *predicate;
	List *inputs; /* attribute numbers */
	ValueType *input_types;
	ValueType key_types[INDEX_MAX_KEYS];
	DigestCell cells[DIGEST_CELLS];
} DigestedBuild;

static bool is_enabled;
static bool is_everywhere; /* all nodes make the builds of this process */
/* In TopTransactionContext: the OIDs of the indexes that the last digested command has built. */
static List *builds;
static LocalTransactionId builds_lxid = InvalidLocalTransactionId;

static List *current_builds(void)
{
	return builds_lxid == pg_lxid(MyProc) ? builds : NIL;
}

void index_digest_enable(bool enables)
{
	is_enabled = is_everywhere = enables;
}

void index_digest_run(const List *results, void (*run)(void *arg), void *arg)
{
	bool was_enabled = is_enabled;
	bool was_everywhere = is_everywhere;
	const bool enables = results_contain(results, RESULT_USER_CODE);
	const int level = enables ? NewGUCNestLevel() : 0;

	if (enables)
	{
		builds = NIL;
		setting_save("max_parallel_maintenance_workers", "0");
	}
	is_enabled = enables;
	is_everywhere = true;
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		is_enabled = was_enabled;
		is_everywhere = was_everywhere;
	}
	PG_END_TRY();
	if (enables)
		AtEOXact_GUC(true, level);
}

void index_digest_run_nested(void (*run)(void *arg), void *arg)
{
	bool was_enabled = is_enabled;
	bool was_everywhere = is_everywhere;

	is_enabled = is_everywhere = false;
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		is_enabled = was_enabled;
		is_everywhere = was_everywhere;
	}
	PG_END_TRY();
}

/* ---- during a build ---- */

static List *standard_settings(void)
{
	List *pairs = ddl_record_settings();

	return list_truncate(pairs, list_length(pairs) - list_length(ddl_record_limits()));
}

void index_digest_note_build(Relation index)
{
	IndexNotes *notes = index_notes_take_kept(index);
	MemoryContext caller;

	if (!index_values_call_user_code(index))
		return;
	if (notes == NULL)
		notes = index_notes_make(standard_settings(), session_settings_custom());
	/* The workers of a parallel build have started already. */
	notes->key_state = Max(notes->key_state, index_notes_key_state(index));
	index_notes_write(index, notes);
	pfree(notes);
	if (!is_enabled)
		return;
	/* One command can build an index twice. The running build must be the last one. */
	caller = MemoryContextSwitchTo(TopTransactionContext);
	builds = lappend_oid(list_delete_oid(current_builds(), RelationGetRelid(index)),
						 RelationGetRelid(index));
	builds_lxid = pg_lxid(MyProc);
	MemoryContextSwitchTo(caller);
}

/* The other nodes keep the old keys of an outdated index. Keys from OIDs are meant to differ. */
bool index_digest_watch(Relation table, Relation index)
{
	if (!index_values_are_computed(index) || index_values_depend_on_oids(index) ||
		RelationGetNumberOfBlocks(table) == 0)
		return false;
	if (!is_everywhere && !IsParallelWorker() &&
		index_outdated_count_changes(RelationGetRelid(index)) > 0)
		index_notes_report(index);
	if (!index_values_call_user_code(index))
	{
		if (!is_everywhere && index_notes_keys_follow_setting(index))
			index_notes_report(index);
		return false;
	}
	index_notes_watch_anew(index, true);
	return true;
}

void index_digest_end_watch(Relation index, bool has_computed_keys, bool is_digested)
{
	if (!index_notes_end_watch())
		return;
	if (is_digested)
		index_notes_set_key_state(index, KEYS_AWAIT_COMPARISON);
	else if (has_computed_keys)
		index_notes_report(index);
}

static uint64 hash_inputs(DigestedBuild *build, TupleTableSlot *row)
{
	uint64 hash = 1;
	ListCell *cell;

	foreach (cell, build->inputs)
	{
		bool is_null;
		Datum value = slot_getattr(row, lfirst_int(cell), &is_null);
		const char *data = "";
		char scratch[8];
		Size len = 0;

		if (!is_null)
			(void) value_encode_binary(&build->input_types[foreach_current_index(cell)], value,
									   VALUE_FOR_PEER, scratch, &data, &len);
		hash = nd_checksum(data, len, hash + is_null);
	}
	return hash;
}

static uint64 hash_keys(DigestedBuild *build, const Datum *values, const bool *nulls)
{
	uint64 hash = nd_checksum("", 0, 1);

	for (int i = 0; i < build->own.info->ii_NumIndexKeyAttrs; i++)
		hash = index_values_hash(&build->key_types[i], values[i], nulls[i], hash);
	return hash;
}

static void add_to_digest(DigestedBuild *build, uint64 inputs, uint64 keys)
{
	uint32 choice = (uint32) (inputs >> 32);
	int level = pg_rightmost_one_pos32((choice / CELLS_PER_LEVEL) | (1U << (LEVELS - 1)));
	DigestCell *cell = &build->cells[level * CELLS_PER_LEVEL + choice % CELLS_PER_LEVEL];

	cell->inputs += (uint32) inputs;
	cell->keys += (uint32) keys;
}

static Datum pass_row(ExprState *state, ExprContext *context, bool *is_null)
{
	*is_null = false;
	return PointerGetDatum(context->ecxt_scantuple);
}

/* Evaluates the index as heap would, which shows a callback neither the row nor the excluded rows. */
static void index_row(Relation index, ItemPointer tid, Datum *passed, bool *passed_nulls,
					  bool is_alive, void *state)
{
	DigestedBuild *build = state;
	ExprContext *context = GetPerTupleExprContext(build->estate);
	TupleTableSlot *row = (TupleTableSlot *) DatumGetPointer(passed[0]);
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
	bool has_entry;

	ResetExprContext(context);
	context->ecxt_scantuple = row;
	has_entry = ExecQual(build->predicate, context);
	if (has_entry)
		FormIndexDatum(build->own.info, row, build->estate, values, nulls);
	if (is_alive)
	{
		MemoryContext caller = MemoryContextSwitchTo(context->ecxt_per_tuple_memory);

		add_to_digest(build, hash_inputs(build, row),
					  has_entry ? hash_keys(build, values, nulls) : 0);
		MemoryContextSwitchTo(caller);
	}
	if (has_entry)
		build->own.callback(index, tid, values, nulls, is_alive, build->own.state);
}

static void describe_inputs(DigestedBuild *build, TupleDesc columns)
{
	const IndexInfo *info = build->own.info;
	Bitmapset *used = NULL;

	pull_varattnos((Node *) list_make2(info->ii_Expressions, info->ii_Predicate), 1, &used);
	build->input_types = palloc(Max(columns->natts, 1) * sizeof(ValueType));
	for (int number = 1; number <= columns->natts; number++)
	{
		Form_pg_attribute column = TupleDescAttr(columns, number - 1);

		if (column->attisdropped ||
			(!bms_is_member(number - FirstLowInvalidHeapAttributeNumber, used) &&
			 !bms_is_member(0 - FirstLowInvalidHeapAttributeNumber, used)))
			continue;
		value_type_init(&build->input_types[list_length(build->inputs)], column->atttypid,
						CurrentMemoryContext);
		build->inputs = lappend_int(build->inputs, number);
	}
}

/* A plain column is equal on all nodes. A value of a pseudo-type may have no text. */
static void describe_keys(DigestedBuild *build)
{
	List *types = index_values_types(build->index);
	int expression = 0;

	for (int i = 0; i < build->own.info->ii_NumIndexKeyAttrs; i++)
	{
		Oid type = build->own.info->ii_IndexAttrNumbers[i] == 0 ? list_nth_oid(types, expression++)
																: InvalidOid;

		if (OidIsValid(type) && get_typtype(type) != TYPTYPE_PSEUDO)
			value_type_init(&build->key_types[i], type, CurrentMemoryContext);
	}
}

DigestedBuild *index_digest_begin(Relation table, Relation index, BuildScan *scan)
{
	DigestedBuild *build;
	MemoryContext caller;
	EState *estate;

	if (!is_enabled || !index_values_call_user_code(index) || index_values_depend_on_oids(index))
		return NULL;
	estate = CreateExecutorState();
	caller = MemoryContextSwitchTo(estate->es_query_cxt);
	build = palloc0(sizeof(DigestedBuild));
	build->index = index;
	build->own = *scan;
	build->estate = estate;
	build->predicate = ExecPrepareQual(scan->info->ii_Predicate, estate);
	describe_inputs(build, RelationGetDescr(table));
	describe_keys(build);
	build->row_state = (ExprState){.type = T_ExprState, .evalfunc = pass_row};
	build->row_info = *scan->info;
	build->row_info.ii_NumIndexAttrs = build->row_info.ii_NumIndexKeyAttrs = 1;
	build->row_info.ii_IndexAttrNumbers[0] = 0;
	build->row_info.ii_Expressions = list_make1(makeBoolConst(false, true));
	build->row_info.ii_ExpressionsState = list_make1(&build->row_state);
	build->row_info.ii_Predicate = NIL;
	MemoryContextSwitchTo(caller);
	*scan = (BuildScan){&build->row_info, index_row, build};
	return build;
}

void index_digest_end(DigestedBuild *build)
{
	IndexNotes *notes = index_notes_read(build->index);

	notes->has_digest = true;
	memcpy(notes->digest, build->cells, sizeof(notes->digest));
	index_notes_write(build->index, notes);
	pfree(notes);
	build->own.info->ii_BrokenHotChain = build->row_info.ii_BrokenHotChain;
	build->own.info->ii_ExpressionsState = NIL;
	FreeExecutorState(build->estate);
}

static bool reads_remote_table(const PlannedStmt *plan)
{
	bool found = false;
	ListCell *cell;

	foreach (cell, plan->relationOids)
		if (!found && nodedb_relid_is_distributed(lfirst_oid(cell)))
		{
			Relation table = table_open(lfirst_oid(cell), AccessShareLock);

			found = replicas_table_is_remote(table);
			table_close(table, NoLock);
		}
	return found;
}

/* No other transaction has used the index's new file, so the table needs no stronger lock. */
void index_digest_note_query(const PlannedStmt *plan)
{
	IndexMark mark = {.state = INDEX_SET_ASIDE,
					  .reason = "its build reads a table that this node does not store"};
	Relation index;

	if (!is_enabled || current_builds() == NIL || !replicas_are_partial() ||
		!reads_remote_table(plan))
		return;
	index = index_open(llast_oid(builds), AccessShareLock);
	if (index_aside_read_mark(index).state == INDEX_IN_USE)
	{
		index_aside_write_mark(index, mark);
		aside_list_count_addition();
		ereport(LOG,
				(errmsg("nodedb: index %s is set aside on this node: %s",
						quote_qualified_identifier(get_namespace_name(RelationGetNamespace(index)),
												   RelationGetRelationName(index)),
						mark.reason)));
	}
	index_close(index, NoLock);
}

/* ---- after the command ---- */

/* Returns an empty text if this node has no digest that it could compare. */
static char *print_digest(Oid oid, bool wants_cells)
{
	StringInfoData text;
	const IndexNotes *notes;
	Relation index;
	uint32 total = 0;
	bool is_usable;

	if (get_rel_relkind(oid) != RELKIND_INDEX)
		return "";
	index = index_open(oid, AccessShareLock);
	notes = index_notes_read(index);
	is_usable = notes->has_digest && index_aside_read_mark(index).state == INDEX_IN_USE;
	index_close(index, AccessShareLock);
	if (!is_usable)
		return "";
	initStringInfo(&text);
	for (int i = 0; i < DIGEST_CELLS; i++)
	{
		total += notes->digest[i].keys;
		if (wants_cells)
			appendStringInfo(&text, "%08x%08x", notes->digest[i].inputs, notes->digest[i].keys);
	}
	return wants_cells ? text.data : psprintf("%c%08x", TOTAL_MARK, total);
}

static const char *find_digest(Oid index, bool wants_cells)
{
	Relation table = table_open(IndexGetRelation(index, false), AccessShareLock);
	NdGroupId group = replicas_table_is_remote(table) ? replicas_table_group(table) : 0;
	StringInfo request;

	table_close(table, NoLock);
	if (group == 0)
		return print_digest(index, wants_cells);
	request = makeStringInfo();
	pq_sendbyte(request, SCHEMA_REQUEST_DIGEST);
	protocol_put_string(request, get_namespace_name(get_rel_namespace(index)));
	protocol_put_string(request, get_rel_name(index));
	pq_sendbyte(request, wants_cells);
	return pstrdup(pq_getmsgrawstring(remote_call(group, REMOTE_SERVICE_SCHEMA, request, false)));
}

void index_digest_serve(StringInfo request, StringInfo reply)
{
	Oid schema = get_namespace_oid(pq_getmsgrawstring(request), true);
	Oid index = get_relname_relid(pq_getmsgrawstring(request), schema);

	protocol_put_string(reply, print_digest(index, pq_getmsgbyte(request) != 0));
}

static void end_comparison(Oid oid, bool is_complete)
{
	Relation index =
		get_rel_relkind(oid) == RELKIND_INDEX ? index_open(oid, AccessShareLock) : NULL;

	if (index == NULL)
		return;
	if (index_notes_key_state(index) == KEYS_AWAIT_COMPARISON && is_complete)
		index_notes_set_key_state(index, KEYS_TRUSTED);
	else if (index_notes_key_state(index) == KEYS_AWAIT_COMPARISON)
		index_notes_report(index);
	index_close(index, AccessShareLock);
}

/* Whether all nodes that hold a table build its indexes from the same rows. */
static bool is_comparable(const DdlCommand *c)
{
	return c->rewritten == NIL &&
		   (IsA(c->stmt, IndexStmt) || IsA(c->stmt, AlterTableStmt) || IsA(c->stmt, ReindexStmt) ||
			(IsA(c->stmt, CallStmt) && !replicas_are_partial()));
}

void index_digest_record(const DdlCommand *c)
{
	List *names = NIL;
	List *digests = NIL;
	ListCell *cell;

	if (!results_contain(c->results, RESULT_USER_CODE) ||
		get_rel_relkind(c->adopted) == RELKIND_PARTITIONED_INDEX)
		return;
	foreach (cell, OidIsValid(c->adopted) ? list_make1_oid(c->adopted) : current_builds())
	{
		Oid index = lfirst_oid(cell);
		const char *name = get_rel_name(index);
		const char *digest = name != NULL && is_comparable(c)
								 ? find_digest(index, OidIsValid(c->adopted) || c->adopts_remote)
								 : "";

		end_comparison(index, digest[0] != '\0');
		if (digest[0] == '\0')
			continue;
		names = lappend(
			names, quote_qualified_identifier(get_namespace_name(get_rel_namespace(index)), name));
		digests = lappend(digests, unconstify(char *, digest));
	}
	if (names != NIL)
		ddl_record_names(DDL_RECORD_DIGESTS, names, digests);
}

static bool contradicts(const char *own, const char *recorded)
{
	if (strlen(own) != strlen(recorded))
		return false;
	if (recorded[0] == TOTAL_MARK)
		return strcmp(own, recorded) != 0;
	for (Size at = 0; own[at] != '\0'; at += CELL_CHARS)
		if (memcmp(own + at, recorded + at, CELL_CHARS / 2) == 0 &&
			memcmp(own + at, recorded + at, CELL_CHARS) != 0)
			return true;
	return false;
}

static void reject_index(Oid oid, const char *name)
{
	Relation index;

	if (apply_ahead)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_OBJECT_DEFINITION),
				 errmsg("index %s has different keys on different nodes", name),
				 errdetail("A function of the index is declared IMMUTABLE, but its result depends "
						   "on the session or the node."),
				 errhint("Store the value in a column, and index that column.")));
	index = index_open(oid, AccessShareLock);
	index_set_aside(index, "the build computed other keys than on the node that ran the command");
	index_notes_report(index); /* the rebuild may do no better */
	index_close(index, NoLock);
}

void index_digest_compare(const DdlRecord *r)
{
	for (int i = 0; i < r->n_pairs; i++)
	{
		List *name = textToQualifiedNameList(cstring_to_text(r->keys[i]));
		Oid index = RangeVarGetRelid(makeRangeVarFromNameList(name), NoLock, true);
		const char *own = print_digest(index, r->values[i][0] != TOTAL_MARK);

		if (contradicts(own, r->values[i]))
			reject_index(index, r->keys[i]);
		else
			end_comparison(index, strcmp(own, r->values[i]) == 0);
	}
}
