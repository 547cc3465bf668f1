/*
 * row.c: a sequence's row in nodedb.sequences, changed in the current transaction.
 *
 * The row says what PostgreSQL's sequence relation says, for the whole cluster: last_value and is_called, and nothing at or before them is free any
 * more. A lease moves it on; setval() and RESTART put it anywhere and raise `generation`, which ends the leases taken before.
 * Rows come to be at the first lease: until then the sequence stands where the local one stands.
 *
 * Invariants:
 * 1. The row goes through the log like any other, so of two nodes that lease at once one gets 40001: shares never overlap.
 * 2. A lease also holds a key for the sequence's name, which every DROP, ALTER and RENAME of it conflicts with: a lease under a name that
 *    is no more, or belongs to another sequence meanwhile, does not commit.
 * 3. Everything here runs as session_internal_begin() says, whoever calls nextval().
 */
#include "sequence_internal.h"

#include "session/session.h"
#include "capture/writeset.h"
#include "util/sequence_tuple.h"

#include "catalog/namespace.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define SHARE_OF_ROOM 100		/* a lease is at most that part of what is left */

Oid
row_table(void)
{
	Oid			schema = get_namespace_oid("nodedb", true);

	return OidIsValid(schema) ? get_relname_relid("sequences", schema) : InvalidOid;
}

/* ---- SQL ---- */

/* A sequence is not transactional, so the transaction's snapshot is too old. */
static uint64
run(const char *sql, int n, Oid *types, Datum *values)
{
	SPIPlanPtr	plan = SPI_prepare(sql, n, types);

	if (plan == NULL || SPI_execute_snapshot(plan, values, NULL, GetLatestSnapshot(), InvalidSnapshot, false, true, 0) < 0)
		elog(ERROR, "nodedb: a query of nodedb.sequences failed: %s", sql);
	return SPI_processed;
}

static Oid	row_types[] = {TEXTOID, TEXTOID, INT8OID, BOOLOID, INT8OID};

typedef struct Row
{
	bool		exists;
	int64		last;
	bool		called;
	int64		generation;
} Row;

static void
fetch(int column, int64 *number, bool *flag)
{
	bool		isnull;
	Datum		value = SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, column, &isnull);

	if (isnull)
		elog(ERROR, "nodedb: null in nodedb.sequences");
	if (number != NULL)
		*number = DatumGetInt64(value);
	else
		*flag = DatumGetBool(value);
}

static void
read_row(const char *schema, const char *name, Row *row)
{
	Datum		values[] = {CStringGetTextDatum(schema), CStringGetTextDatum(name)};

	row->exists = run("SELECT last_value, is_called, generation FROM nodedb.sequences WHERE schema = $1 AND name = $2 FOR UPDATE", 2, row_types,
					  values) > 0;
	row->generation = 0;
	if (!row->exists)
		return;
	fetch(1, &row->last, NULL);
	fetch(2, NULL, &row->called);
	fetch(3, &row->generation, NULL);
}

static void
write_row(const char *schema, const char *name, const Row *row)
{
	Datum		values[] = {CStringGetTextDatum(schema), CStringGetTextDatum(name), Int64GetDatum(row->last),
	BoolGetDatum(row->called), Int64GetDatum(row->generation)};

	(void) run(row->exists ?
			   "UPDATE nodedb.sequences SET last_value = $3, is_called = $4, generation = $5 WHERE schema = $1 AND name = $2" :
			   "INSERT INTO nodedb.sequences (schema, name, last_value, is_called, generation) VALUES ($1, $2, $3, $4, $5)",
			   5, row_types, values);
	writeset_relation_lock_name(schema, name, AccessShareLock);
}

static Staged *
stage(const SequenceInfo *info, const Lease *lease)
{
	SequenceName name = holder_name(info->schema, info->name);

	return staged_add(info->oid, &name, lease);
}

/* ---- what is done ---- */

pg_noreturn static void
raise_exhausted(const SequenceInfo *info)
{
	if (info->increment > 0)
		ereport(ERROR,
				(errcode(ERRCODE_SEQUENCE_GENERATOR_LIMIT_EXCEEDED),
				 errmsg("nextval: reached maximum value of sequence \"%s\" (%lld)", info->name, (long long) info->max)));
	ereport(ERROR,
			(errcode(ERRCODE_SEQUENCE_GENERATOR_LIMIT_EXCEEDED),
			 errmsg("nextval: reached minimum value of sequence \"%s\" (%lld)", info->name, (long long) info->min)));
}

/* How many values there are from `first` to the sequence's limit. */
static int128
values_left(const SequenceInfo *info, int128 first)
{
	if (info->increment > 0)
		return first > info->max ? 0 : (info->max - first) / info->increment + 1;
	return first < info->min ? 0 : (first - info->min) / -(int128) info->increment + 1;
}

/* A lease can be lost, and other nodes cannot use it, so it takes only a part of a sequence that can run out. */
uint64
row_lease_size(const SequenceInfo *info, int128 first, uint64 wanted)
{
	int128		room = values_left(info, first);

	return (uint64) Min((int128) wanted, info->cycle ? room : Max(room / SHARE_OF_ROOM, 1));
}

Staged *
row_lease(const SequenceInfo *info, uint64 wanted)
{
	Rights		caller;
	Row			row;
	Lease		lease;
	int128		first;

	row_check_cycle(info);
	session_internal_begin(&caller);
	read_row(info->schema, info->name, &row);
	if (!row.exists)
		sequence_tuple_read(info->oid, &row.last, &row.called);
	first = (int128) row.last + (row.called ? info->increment : 0);
	if (values_left(info, first) == 0)
	{
		if (!info->cycle)
			raise_exhausted(info);
		first = info->increment > 0 ? info->min : info->max;
		row.generation++;		/* so that leases of different rounds cannot be confused */
	}
	lease.next = (int64) first;
	lease.left = row_lease_size(info, first, wanted);
	lease.increment = info->increment;
	lease.generation = row.generation;
	row.last = lease_last(&lease);
	row.called = true;
	write_row(info->schema, info->name, &row);
	session_internal_end(&caller);
	return stage(info, &lease);
}

void
row_check_cycle(const SequenceInfo *info)
{
	if (info->cycle && !ordered_is_available())
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("replicated sequence \"%s\" cannot cycle until all nodes are upgraded", info->name),
				 errhint("Finish the upgrade of all nodes, or use NO CYCLE.")));
}

bool
row_lock(const char *schema, const char *name)
{
	Rights		caller;
	Row			row;

	session_internal_begin(&caller);
	read_row(schema, name, &row);
	session_internal_end(&caller);
	return row.exists;
}

void
row_shorten(const char *schema, const char *name, const Lease *unused, SequencePosition position)
{
	Rights		caller;
	Row			row;

	if (unused->left == 0)
		return;
	session_internal_begin(&caller);
	read_row(schema, name, &row);
	if (row.exists && row.called && row.generation == unused->generation && row.last == lease_last(unused))
	{
		row.last = position.last;
		row.called = position.called;
		write_row(schema, name, &row);
	}
	session_internal_end(&caller);
}

bool
row_position(const char *schema, const char *name, SequencePosition *position, int64 *generation)
{
	Rights		caller;
	Datum		values[] = {CStringGetTextDatum(schema), CStringGetTextDatum(name)};
	bool		exists;

	session_internal_begin(&caller);
	exists = run("SELECT last_value, is_called, generation FROM nodedb.sequences WHERE schema = $1 AND name = $2", 2, row_types, values) > 0;
	if (exists)
	{
		fetch(1, &position->last, NULL);
		fetch(2, NULL, &position->called);
		if (generation != NULL)
			fetch(3, generation, NULL);
	}
	session_internal_end(&caller);
	return exists;
}

void
row_set_local(Oid sequence, SequencePosition position)
{
	Rights		caller = rights_of_nodedb(NULL);

	DirectFunctionCall3(setval3_oid, ObjectIdGetDatum(sequence), Int64GetDatum(position.last), BoolGetDatum(position.called));
	rights_back(&caller);
}

void
row_place(const SequenceInfo *info, int64 value, bool called)
{
	Rights		caller;
	Row			row;

	session_internal_begin(&caller);
	read_row(info->schema, info->name, &row);
	row.last = value;
	row.called = called;
	row.generation++;
	write_row(info->schema, info->name, &row);
	session_internal_end(&caller);
	(void) stage(info, NULL);
}

void
row_local_position(const SequenceInfo *info, int64 *value, bool *called)
{
	sequence_tuple_read(info->oid, value, called);
}

void
row_new_generation(const SequenceInfo *info)
{
	Rights		caller;
	Row			row;

	session_internal_begin(&caller);
	read_row(info->schema, info->name, &row);
	if (row.exists)
	{
		row.generation++;
		write_row(info->schema, info->name, &row);
	}
	session_internal_end(&caller);
	(void) stage(info, NULL);
}

bool
row_adopt(const SequenceInfo *info)
{
	Rights		caller;
	Row			row;
	bool		adopted = false;

	session_internal_begin(&caller);
	read_row(info->schema, info->name, &row);
	if (!row.exists)
	{
		sequence_tuple_read(info->oid, &row.last, &row.called);
		if (row.called || row.last != info->start)
		{
			write_row(info->schema, info->name, &row);
			adopted = true;
		}
	}
	session_internal_end(&caller);
	return adopted;
}

void
row_delete(const char *schema, const char *name)
{
	Rights		caller;
	Datum		values[] = {CStringGetTextDatum(schema), CStringGetTextDatum(name)};

	session_internal_begin(&caller);
	(void) run("DELETE FROM nodedb.sequences WHERE schema = $1 AND name = $2", 2, row_types, values);
	session_internal_end(&caller);
}

void
row_rename(const char *schema, const char *name, const char *new_schema, const char *new_name)
{
	Rights		caller;
	static Oid	types[] = {TEXTOID, TEXTOID, TEXTOID, TEXTOID};
	Datum		values[] = {CStringGetTextDatum(schema), CStringGetTextDatum(name), CStringGetTextDatum(new_schema), CStringGetTextDatum(new_name)};

	session_internal_begin(&caller);
	/* A row of that name belongs to no sequence: this one could not have got the name otherwise. */
	(void) run("DELETE FROM nodedb.sequences WHERE schema = $1 AND name = $2", 2, types, values + 2);
	(void) run("UPDATE nodedb.sequences SET schema = $3, name = $4 WHERE schema = $1 AND name = $2", 4, types, values);
	writeset_relation_lock_name(schema, name, AccessExclusiveLock);
	writeset_relation_lock_name(new_schema, new_name, AccessExclusiveLock);
	session_internal_end(&caller);
}

void
row_rename_schema(const char *schema, const char *new_schema)
{
	Rights		caller;
	static Oid	types[] = {TEXTOID, TEXTOID};
	Datum		values[] = {CStringGetTextDatum(schema), CStringGetTextDatum(new_schema)};

	session_internal_begin(&caller);
	(void) run("DELETE FROM nodedb.sequences WHERE schema = $1", 1, types, values + 1);
	(void) run("UPDATE nodedb.sequences SET schema = $2 WHERE schema = $1", 2, types, values);
	/* Sequences without a row may get one by a lease on another node at this moment, under the old name. */
	(void) run("SELECT c.relname::pg_catalog.text FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace"
			   " WHERE n.nspname = $2 AND c.relkind = 'S' AND c.relpersistence = 'p'", 2, types, values);
	for (uint64 i = 0; i < SPI_processed; i++)
		writeset_relation_lock_name(schema, SPI_getvalue(SPI_tuptable->vals[i], SPI_tuptable->tupdesc, 1), AccessExclusiveLock);
	session_internal_end(&caller);
}
