/*
 * global_index_pending.c: ends CREATE UNIQUE INDEX CONCURRENTLY on a global key (global_index.h).
 *
 * The nodes build and adopt indexes that are not unique (index_concurrent.c). Then:
 * 1. The adopting transaction makes the key *pending*: the table's index is unique, but neither
 *    ready nor valid. Writers now check the values that they add, also within one shard.
 * 2. The origin sorts the values that one snapshot shows. It blocks no writer.
 * 3. Another schema change makes the key valid, and the indexes of the shards unique.
 *
 * Invariants:
 * 1. Steps 1 and 3 exclude writers, and read no row.
 * 2. There is no duplicate at step 3. If both rows had their value at step 1, step 2 has seen them.
 *    Otherwise the later writer has found the other row (../scale/keys/claims.c).
 * 3. No shard has a unique index before step 3, so an older duplicate cannot stop an applier.
 *
 * After an error the session drops the index. If it ends or cannot do so, all nodes keep an invalid
 * index that rejects new duplicates, as PostgreSQL's own command can leave one.
 */
#include "global_index.h"

#include "ddl.h"
#include "ddl_internal.h"
#include "sharded.h"

#include "capture/global_keys.h"
#include "session/session.h"
#include "util/relation_name.h"
#include "util/setting_save.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define ATTEMPTS_MAX 5
#define DROP_TIMEOUT "5s"

/* ---- on every node ---- */

static void make_unique(Oid index, bool is_valid)
{
	Relation catalog = table_open(IndexRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index));
	Form_pg_index form;

	if (!HeapTupleIsValid(row))
		elog(ERROR, "cache lookup failed for index %u", index);
	form = (Form_pg_index) GETSTRUCT(row);
	form->indisunique = true;
	form->indisready = form->indisvalid = is_valid;
	CatalogTupleUpdate(catalog, &row->t_self, row);
	CacheInvalidateRelcacheByRelid(form->indrelid);
	table_close(catalog, RowExclusiveLock);
}

void global_index_advance(Oid index)
{
	List *shards = find_inheritance_children(IndexGetRelation(index, false), ShareLock);
	bool is_pending = global_keys_find(index) != NULL;
	ListCell *cell;

	make_unique(index, is_pending);
	foreach (cell, is_pending ? find_inheritance_children(index, NoLock) : NIL)
		make_unique(lfirst_oid(cell), true);
	foreach (cell, shards)
		CacheInvalidateRelcacheByRelid(lfirst_oid(cell));
	CommandCounterIncrement();
}

/* ---- in the session ---- */

/* The command finds that the index exists. Its record of index_unique.c has the effect. */
static void advance_everywhere(const PendingKey *key, void (*run)(const char *text))
{
	int level = NewGUCNestLevel();

	setting_save("client_min_messages", "warning");
	setting_save("escape_string_warning", "off");
	ddl_becoming_unique = (DdlBecomingUnique){key->index};
	ddl_adopting = key->index;
	run(psprintf("CREATE UNIQUE INDEX IF NOT EXISTS %s ON %s%s",
				 quote_identifier(get_rel_name(key->index)), relation_qualified_name(key->table),
				 key->columns));
	AtEOXact_GUC(true, level);
}

void global_index_create_pending(PendingKey *key, const char *name)
{
	ddl_run_unreported(psprintf("CREATE INDEX %s ON %s%s", quote_identifier(name),
								relation_qualified_name(key->table), key->columns));
	key->index = get_relname_relid(name, get_rel_namespace(key->table));
	advance_everywhere(key, ddl_run_unreported);
}

/* Returns false if the index has been dropped. */
static bool lock_table(const PendingKey *key, LOCKMODE mode)
{
	if (get_rel_name(key->index) != NULL)
		sharded_lock_politely(key->table, mode);
	/* Only after the wait, or a REINDEX CONCURRENTLY that holds a shard would wait for it. */
	PushActiveSnapshot(GetTransactionSnapshot());
	return get_rel_name(key->index) != NULL;
}

static void check_rows(const PendingKey *key)
{
	global_index_validate_unlocked(key->index);
}

static void make_valid(const PendingKey *key)
{
	ListCell *cell;

	if (!lock_table(key, ShareLock))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("index was dropped or changed while the nodes were building it")));
	advance_everywhere(key, ddl_run);
	/* Writers give the values of a unique index other keys than SERIALIZABLE has read so far. */
	foreach (cell, find_inheritance_children(key->table, NoLock))
		writeset_values_begin(lfirst_oid(cell));
}

static void drop_index(const PendingKey *key)
{
	int level = NewGUCNestLevel();

	setting_save("lock_timeout", DROP_TIMEOUT);
	if (lock_table(key, AccessExclusiveLock))
		ddl_run_unreported(psprintf("DROP INDEX %s", relation_qualified_name(key->index)));
	AtEOXact_GUC(true, level);
}

static ErrorData *try_transaction(void (*step)(const PendingKey *key), const PendingKey *key)
{
	MemoryContext caller = CurrentMemoryContext;
	ErrorData *volatile error = NULL;

	PG_TRY();
	{
		StartTransactionCommand();
		XactIsoLevel = XACT_READ_COMMITTED;
		step(key);
		if (ActiveSnapshotSet())
			PopActiveSnapshot();
		CommitTransactionCommand();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(caller);
		error = CopyErrorData();
		(void) session_take_kick(error);
		FlushErrorState();
		AbortCurrentTransaction();
		ddl_becoming_unique = (DdlBecomingUnique){0};
		ddl_adopting = InvalidOid;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(caller);
	return error;
}

static ErrorData *run_step(void (*step)(const PendingKey *key), const PendingKey *key)
{
	for (int attempt = 1;; attempt++)
	{
		ErrorData *error = try_transaction(step, key);

		if (error == NULL || attempt == ATTEMPTS_MAX ||
			(error->sqlerrcode != ERRCODE_T_R_SERIALIZATION_FAILURE &&
			 error->sqlerrcode != ERRCODE_T_R_DEADLOCK_DETECTED))
			return error;
	}
}

void global_index_finish_pending(const PendingKey *key, const char *name)
{
	ErrorData *error = run_step(check_rows, key);

	if (error == NULL)
		error = run_step(make_valid, key);
	if (error == NULL)
		return;
	if (run_step(drop_index, key) != NULL)
		ereport(WARNING, (errmsg("could not drop invalid index \"%s\"", name),
						  errhint("Drop it before you create it again.")));
	StartTransactionCommand(); /* the code that catches the error expects one */
	ReThrowError(error);
}
