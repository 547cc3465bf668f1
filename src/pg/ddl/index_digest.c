/*
 * index_digest.c: finds out whether an index build has computed other keys than the origin's
 * (index_digest.h).
 *
 * Each node builds its own index. A function that is declared IMMUTABLE can still read a temporary
 * table or the clock, and no record can contain all that. So the builds sum up the hashes of their
 * live rows' keys. If a replica has another sum before the commit, the client gets an error. A node
 * that replays the command later sets its index aside.
 *
 * An applier finds remote tables empty. If a build reads one, its keys are wrong whatever the
 * origin has computed. The index is then set aside, and the rebuilder reads the real rows.
 *
 * Invariant: equal keys give equal digests, whatever the order of the rows and the nodes' OIDs.
 * Builds that cannot promise this are not compared: parallel ones, and those on remote tables or on
 * tables whose rows are shipped. Of a value whose type is not built in, only its presence counts.
 */
#include "index_digest.h"

#include "results.h"

#include "capture/index_values.h"
#include "capture/writeset_internal.h"
#include "aside_list.h"
#include "index_aside.h"
#include "replicas.h"
#include "util/process_mode.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "core/wire/wire.h"
#include "nodes/nodeFuncs.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

typedef struct KeyType
{
	bool is_hashed;
	bool by_value;
	int16 length;
} KeyType;

typedef struct Build
{
	Oid index;
	uint64 sum;
	bool is_set_aside;
	IndexBuildCallback callback; /* of the index access method */
	void *state;
	int key_count;
	KeyType keys[INDEX_MAX_KEYS];
} Build;

static bool is_watching;
static bool has_custom_settings; /* of the last command that was watched */
/* Build *, in TopTransactionContext: those of the last command that was watched. */
static List *builds;
static LocalTransactionId builds_lxid = InvalidLocalTransactionId;

static List *current_builds(void)
{
	return builds_lxid == pg_lxid(MyProc) ? builds : NIL;
}

static Build *find_build(Oid index)
{
	ListCell *cell;

	foreach (cell, current_builds())
		if (((Build *) lfirst(cell))->index == index)
			return lfirst(cell);
	return NULL;
}

void index_digest_run(const List *results, void (*run)(void *arg), void *arg)
{
	bool was_watching = is_watching;

	is_watching = results_contain(results, RESULT_USER_CODE);
	if (is_watching)
	{
		builds = NIL;
		builds_lxid = pg_lxid(MyProc);
		has_custom_settings = results_contain(results, RESULT_SETTING);
	}
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		is_watching = was_watching;
	}
	PG_END_TRY();
}

/* ---- during a build ---- */

static uint64 hash_value(const KeyType *type, Datum value, uint64 seed)
{
	struct varlena *flat;
	Datum bytes = 0;

	if (!type->is_hashed)
		return seed + 1;
	if (type->by_value)
	{
		store_att_byval(&bytes, value, type->length);
		return nd_checksum(&bytes, type->length, seed);
	}
	if (type->length > 0)
		return nd_checksum(DatumGetPointer(value), type->length, seed);
	flat = PG_DETOAST_DATUM_PACKED(value);
	seed = nd_checksum(VARDATA_ANY(flat), VARSIZE_ANY_EXHDR(flat), seed);
	if (PointerGetDatum(flat) != value)
		pfree(flat);
	return seed;
}

static void digest_row(Relation index, ItemPointer tid, Datum *values, bool *nulls, bool is_alive,
					   void *state)
{
	Build *build = state;
	uint64 hash = 1;

	for (int i = 0; is_alive && i < build->key_count; i++)
		hash = nulls[i] ? hash + 2 : hash_value(&build->keys[i], values[i], hash);
	if (is_alive)
		build->sum += hash;
	build->callback(index, tid, values, nulls, is_alive, build->state);
}

static KeyType describe_key(Oid declared)
{
	Oid type = getBaseType(declared);
	KeyType key;

	get_typlenbyval(type, &key.length, &key.by_value);
	key.is_hashed = type < FirstUnpinnedObjectId && get_typtype(type) != TYPTYPE_PSEUDO &&
					!type_is_rowtype(type) && !value_holds_oids(type);
	return key;
}

void index_digest_watch(Relation table, Relation index, IndexInfo *info, bool is_parallel,
						IndexBuildCallback *callback, void **state)
{
	MemoryContext caller;
	Build *build;
	int expression = 0;

	if (!is_watching)
		return;
	/* One command can build an index twice. */
	builds = list_delete_ptr(builds, find_build(RelationGetRelid(index)));
	if (is_parallel || (info->ii_Expressions == NIL && info->ii_Predicate == NIL) ||
		replicas_table_is_remote(table) || index_values_depend_on_oids(index))
		return;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	build = palloc(sizeof(Build));
	*build =
		(Build){RelationGetRelid(index), 0, false, *callback, *state, info->ii_NumIndexKeyAttrs};
	builds = lappend(builds, build);
	MemoryContextSwitchTo(caller);
	for (int i = 0; i < build->key_count; i++)
		build->keys[i] =
			describe_key(info->ii_IndexAttrNumbers[i] == 0
							 ? exprType(list_nth(info->ii_Expressions, expression++))
							 : get_atttype(RelationGetRelid(table), info->ii_IndexAttrNumbers[i]));
	*callback = digest_row;
	*state = build;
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
	Build *build = is_watching && current_builds() != NIL ? llast(builds) : NULL;
	Relation index;

	if (build == NULL || build->is_set_aside || !replicas_are_partial() ||
		!reads_remote_table(plan))
		return;
	/* The rebuilder lacks the session's settings, so it could silently compute other keys. */
	if (apply_ahead && has_custom_settings)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot build index \"%s\" with this session's custom settings",
						get_rel_name(build->index)),
				 errdetail("A function of the index reads a table that this node does not store."),
				 errhint("Run the command in a session without custom settings, or make the table "
						 "a reference table.")));
	index = index_open(build->index, AccessShareLock);
	index_aside_write_mark(index, mark);
	index_close(index, NoLock);
	aside_list_count_addition();
	build->is_set_aside = true;
}

/* ---- after the command ---- */

static char *print_digest(const Build *build)
{
	return psprintf(UINT64_FORMAT, build->sum);
}

void index_digest_record(const DdlCommand *c)
{
	List *names = NIL;
	List *digests = NIL;
	ListCell *cell;

	if (!results_contain(c->results, RESULT_USER_CODE) || c->rewritten != NIL ||
		(!IsA(c->stmt, IndexStmt) && !IsA(c->stmt, AlterTableStmt) && !IsA(c->stmt, ReindexStmt)))
		return;
	foreach (cell, current_builds())
	{
		const Build *build = lfirst(cell);
		const char *name = get_rel_name(build->index);

		if (name == NULL)
			continue;
		names = lappend(names, quote_qualified_identifier(
								   get_namespace_name(get_rel_namespace(build->index)), name));
		digests = lappend(digests, print_digest(build));
	}
	if (names != NIL)
		ddl_record_names(DDL_RECORD_DIGESTS, names, digests);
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
	index_close(index, NoLock);
}

void index_digest_compare(const DdlRecord *r)
{
	for (int i = 0; i < r->n_pairs; i++)
	{
		List *name = textToQualifiedNameList(cstring_to_text(r->keys[i]));
		const Build *build =
			find_build(RangeVarGetRelid(makeRangeVarFromNameList(name), NoLock, true));

		if (build != NULL && !build->is_set_aside && strcmp(print_digest(build), r->values[i]) != 0)
			reject_index(build->index, r->keys[i]);
	}
}
