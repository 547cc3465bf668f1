/*
 * reserve.c: reserves a schema change's keys in the log before the command runs.
 *
 * The keys are those that order it against other schema changes (schema_keys.c), and those of the
 * relations that the command locks. Once they are granted, this node has applied all earlier
 * commits. The command is then classified again, and may need more keys.
 *
 * Invariants:
 * 1. The command has not run yet, so a failed reservation can be retried without visible effect.
 * 2. Every transaction reserves in ascending group order, which prevents wait cycles. It keeps the
 *    reservations of earlier groups while it waits.
 * 3. Nothing is reserved for a role that may not run the command (privileges.c), or for a command
 *    that has nothing to do on up-to-date catalogs. A transaction's first command that learns this
 *    only after its wait gives the keys back.
 * 4. A command does not keep new table locks while it waits for its schema keys, and a transaction's
 *    first command keeps those keys only briefly while it waits for a table. Either wait could cause
 *    a deadlock that a single server would not have. That time doubles, so the command cannot starve.
 * 5. A command that waits for the migrations of other databases lets later requests pass now and
 *    then. They may come from a client that has one of those migrations open.
 */
#include "reserve.h"
#include "confined.h"
#include "ddl.h"
#include "read_locks.h"
#include "schema_keys.h"
#include "index_await.h"
#include "table_locks.h"

#include "hooks.h"
#include "locks/waiting.h"
#include "placement.h"
#include "session/commit.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"
#include "state/member/major_upgrade.h"
#include "state/member/cluster_version.h"
#include "util/hash_table.h"
#include "util/latch_sleep.h"
#include "util/lock_attempts.h"
#include "util/subtransaction.h"
#include "capture/writeset.h"
#include "capture/writeset_internal.h"

#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#define BACKOFF_FIRST_MS 5
#define BACKOFF_LAST_MS 500

/* A key in the log of one group. */
typedef struct GroupKey
{
	NdGroupId group;
	EntryKey key;
} GroupKey;

/* ---- keys that the transaction has reserved ---- */

typedef struct Reserved
{
	struct
	{
		uint64 group;
		uint64 hash;
	} key;
	uint8 mode;
} Reserved;

static HTAB *reserved = NULL;  /* in TopTransactionContext */
static uint64 reserved_by = 0; /* commit_reserving() when `reserved` was created */
static uint64 reserved_index[ENTRY_GROUPS_MAX + 1];

/* A mode covers the lower ones, except that SHARE allows other holders of SHARE. */
static bool covers(uint8 held, uint8 wanted)
{
	return held == wanted ||
		   (held > wanted && (held != KEY_REL_SHARE || wanted < KEY_REL_ROW_EXCLUSIVE));
}

static uint8 combine(uint8 a, uint8 b)
{
	return covers(a, b) ? a : covers(b, a) ? b : KEY_REL_SHARE_ROW_EXCLUSIVE;
}

static bool is_reserved(NdGroupId group, uint64 hash, uint8 mode)
{
	Reserved wanted = {.key = {group, hash}};
	const Reserved *found;

	if (reserved_by == 0 || reserved_by != commit_reserving())
		return false;
	found = hash_search(reserved, &wanted.key, HASH_FIND, NULL);
	return found != NULL && covers(found->mode, mode);
}

/* Call this right after commit_reserve(), while the slot has its answer. */
static void remember_reserved(NdGroupId group, const EntryKey *keys, uint32 n)
{
	if (reserved_by == 0 || reserved_by != commit_reserving())
	{
		reserved_by = 0;
		reserved = hash_table_create("nodedb reservations", 64, sizeof(((Reserved *) 0)->key),
									 sizeof(Reserved), TopTransactionContext);
		memset(reserved_index, 0, sizeof(reserved_index));
		reserved_by = commit_reserving();
	}
	reserved_index[group] = nodedb_my_slot()->index;
	for (uint32 i = 0; i < n; i++)
	{
		Reserved wanted = {.key = {group, keys[i].hash}};
		bool found;
		Reserved *r = hash_search(reserved, &wanted.key, HASH_ENTER, &found);

		r->mode = found ? combine(r->mode, keys[i].mode) : keys[i].mode;
	}
}

uint64 ddl_reserved_index(NdGroupId group)
{
	return reserved_by != 0 && reserved_by == commit_reserving() ? reserved_index[group] : 0;
}

static bool has_cluster(void)
{
	return is_reserved(PLACEMENT_DEFAULT, ddl_global_key(), GLOBAL_KEY_ALONE);
}

/* Those of the schema keys that the transaction still needs. */
static List *not_reserved(const List *keys)
{
	List *missing = NIL;
	ListCell *cell;

	if (has_cluster())
		return NIL;
	foreach (cell, keys)
	{
		EntryKey *key = lfirst(cell);

		if (!is_reserved(PLACEMENT_DEFAULT, key->hash, key->mode))
			missing = lappend(missing, key);
	}
	return missing;
}

/* ---- what the command needs ---- */

/*
 * A table's key is certified only in the table's own group. The key of a relation without rows,
 * such as a view, can appear in any group that a transaction writes to, and so can that of a
 * reference table.
 */
typedef struct RelationKey
{
	Oid relid;
	NdGroupId group; /* 0: in all groups */
	uint64 hash;
	uint8 mode;
} RelationKey;

static RelationKey *relation_keys(const DdlCommand *c, uint32 *n)
{
	RelationKey *keys = palloc((list_length(c->relations) + 1) * sizeof(RelationKey));
	ListCell *lc;

	*n = 0;
	foreach (lc, c->relations)
	{
		Oid relid = lfirst_oid(lc);
		char *name = get_rel_name(relid);
		char *schema = name == NULL ? NULL : get_namespace_name(get_rel_namespace(relid));
		bool in_one_group = nodedb_relid_is_distributed(relid) && !placement_is_reference(relid);

		if (schema != NULL)
			keys[(*n)++] = (RelationKey){relid, in_one_group ? placement_group(relid) : 0,
										 writeset_relation_hash(schema, name),
										 KEY_REL_ACCESS_SHARE - AccessShareLock +
											 ddl_relation_key_mode(c, relid)};
	}
	return keys;
}

/*
 * Return the given schema keys and the keys of the relations that are not reserved yet, ordered by
 * group, and those relations in *relids.
 */
static GroupKey *missing_keys(const DdlCommand *c, const List *schema_keys, uint32 *n,
							  List **relids)
{
	uint32 groups = placement_groups();
	uint32 n_relations;
	RelationKey *relations = relation_keys(c, &n_relations);
	Size cap = 1 + list_length(schema_keys);
	GroupKey *keys;
	ListCell *cell;

	for (uint32 i = 0; i < n_relations; i++)
		cap += relations[i].group != 0 ? 1 : groups;
	keys = MemoryContextAllocHuge(CurrentMemoryContext, cap * sizeof(GroupKey));
	*n = 0;
	*relids = NIL;
	foreach (cell, schema_keys)
		keys[(*n)++] = (GroupKey){PLACEMENT_DEFAULT, *(EntryKey *) lfirst(cell)};
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= groups; group++)
		for (uint32 i = 0; i < n_relations; i++)
		{
			const RelationKey *r = &relations[i];

			if ((r->group != 0 && r->group != group) || is_reserved(group, r->hash, r->mode))
				continue;
			keys[(*n)++] = (GroupKey){group, {.hash = r->hash, .mode = r->mode}};
			*relids = lappend_oid(*relids, r->relid);
		}
	list_sort(*relids, list_oid_cmp);
	list_deduplicate_oid(*relids);
	return keys;
}

/* ---- requesting the keys ---- */

/* Whether a wait for this schema key can delay the schema changes of other databases. */
static bool excludes_other_databases(const EntryKey *key)
{
	return key->mode != KEY_REL_SHARE && key->hash != schema_keys_database();
}

static ReserveWait choose_wait(const List *schema_keys)
{
	ListCell *cell;

	if (!cluster_runs_0_7())
		return RESERVE_WAIT_UNLESS_OWNER;
	foreach (cell, schema_keys)
		if (excludes_other_databases(lfirst(cell)))
			return RESERVE_WAIT_YIELDING;
	return RESERVE_WAIT;
}

static void reserve_in_group(NdGroupId group, EntryKey *keys, uint32 n, ReserveWait wait,
							 TimestampTz began)
{
	long wait_ms = BACKOFF_FIRST_MS;

	while (!commit_reserve(group, keys, n, wait))
	{
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			ereport(
				ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not reserve the tables for a schema change within %d ms",
						nodedb_commit_timeout),
				 errdetail("Another node is changing the schema or is continuously writing to "
						   "these tables."),
				 errhint(
					 "Retry the transaction. To wait longer, increase nodedb.commit_timeout.")));
		/* Back off with jitter, so that two conflicting sessions do not retry in lockstep. */
		latch_sleep(wait_ms + MyProcPid % wait_ms, PG_WAIT_EXTENSION);
		session_check_doomed();
		wait_ms = Min(BACKOFF_LAST_MS, wait_ms * 2);
	}
	remember_reserved(group, keys, n);
}

/*
 * Propose one RESERVE entry per group, starting with the default group, which has the schema keys.
 * Returns false if that group's keys are busy and `wait` forbids waiting for them.
 */
static bool reserve_keys(const GroupKey *keys, uint32 n, ReserveWait wait)
{
	TimestampTz began = GetCurrentTimestamp();
	EntryKey *part = MemoryContextAllocHuge(CurrentMemoryContext, n * sizeof(EntryKey));

	for (uint32 i = 0; i < n;)
	{
		NdGroupId group = keys[i].group;
		uint32 m = 0;

		while (i < n && keys[i].group == group)
			part[m++] = keys[i++].key;
		if (group != PLACEMENT_DEFAULT)
			reserve_in_group(group, part, m, choose_wait(NIL), began);
		else if (wait != RESERVE_NO_WAIT)
			reserve_in_group(group, part, m, wait, began);
		else if (commit_reserve(group, part, m, wait))
			remember_reserved(group, part, m);
		else
			return false;
	}
	pfree(part);
	return true;
}

static bool reserve_schema_keys(const List *schema_keys, bool waits)
{
	List *missing = not_reserved(schema_keys);
	List *relids;
	GroupKey *keys;
	uint32 n;

	session_before_utility();
	keys = missing_keys(&(DdlCommand){0}, missing, &n, &relids);
	return reserve_keys(keys, n, waits ? choose_wait(missing) : RESERVE_NO_WAIT);
}

void ddl_reserve_keys(const List *keys)
{
	(void) reserve_schema_keys(keys, true);
}

bool ddl_try_reserve_keys(const List *keys)
{
	return reserve_schema_keys(keys, false);
}

/* Nobody else can write a new table, and nodedb's own tables have only row conflicts. */
static bool may_meet_conflict(const WriteKey *key)
{
	Relation rel;
	bool is_new;

	if (key->row || key->value || key->group == 0 || key->mode <= KEY_REL_ACCESS_SHARE ||
		!writeset_key_counts(key) || is_reserved(key->group, key->hash, key->mode) ||
		(rel = RelationIdGetRelation(key->relid)) == NULL)
		return false;
	is_new = rel->rd_createSubid != InvalidSubTransactionId;
	RelationClose(rel);
	return !is_new && get_rel_namespace(key->relid) != nodedb_schema_oid();
}

static int compare_groups(const void *a, const void *b)
{
	return (int) ((const GroupKey *) a)->group - (int) ((const GroupKey *) b)->group;
}

void ddl_reserve_for_commit(const List *schema_keys)
{
	uint32 n_taken;
	const WriteKey *taken = writeset_taken(&n_taken);
	List *tables = NIL;
	GroupKey *keys;
	ListCell *cell;
	uint32 n = 0;

	if (reserved_by != commit_reserving() || !writeset_has_utility())
		return;
	schema_keys = not_reserved(schema_keys);
	for (uint32 i = 0; i < n_taken; i++)
		if (may_meet_conflict(&taken[i]))
			tables = lappend(tables, unconstify(WriteKey *, &taken[i]));
	keys = palloc((list_length(schema_keys) + list_length(tables)) * sizeof(GroupKey));
	foreach (cell, schema_keys)
		keys[n++] = (GroupKey){PLACEMENT_DEFAULT, *(EntryKey *) lfirst(cell)};
	foreach (cell, tables)
	{
		const WriteKey *key = lfirst(cell);

		keys[n++] = (GroupKey){key->group, {.hash = key->hash, .mode = key->mode}};
	}
	qsort(keys, n, sizeof(GroupKey), compare_groups);
	(void) reserve_keys(keys, n, RESERVE_WAIT);
}

void ddl_reserve_cluster(void)
{
	ddl_reserve_keys(schema_keys_of_cluster());
	major_upgrade_refuse_schema_change();
}

static List *missing_schema_keys(const DdlCommand *c)
{
	return not_reserved(confined_keys(c));
}

static void reserve_for(DdlCommand *c)
{
	List *keys;

	session_before_utility();
	while ((keys = missing_schema_keys(c)) != NIL)
	{
		ddl_queue(c, NIL);
		ddl_reserve_keys(keys);
		AcceptInvalidationMessages();
	}
}

void ddl_reserve_schema(void)
{
	reserve_for(&(DdlCommand){0});
}

void ddl_reserve_statement(Node *stmt)
{
	reserve_for(&(DdlCommand){.stmt = stmt});
	ddl_add_schema_keys(stmt);
}

bool ddl_lacks_schema_lock(Node *stmt)
{
	if (has_cluster() || is_reserved(PLACEMENT_DEFAULT, schema_keys_database(), KEY_REL_EXCLUSIVE))
		return false;
	return !cluster_runs_0_7() || schema_keys_need_database(stmt);
}

/* ---- the write set ---- */

void ddl_add_schema_keys(Node *stmt)
{
	ListCell *cell;

	major_upgrade_refuse_schema_change();
	if (stmt == NULL || has_cluster())
		writeset_key(ddl_global_key(), has_cluster() ? GLOBAL_KEY_ALONE : GLOBAL_KEY_SHARED);
	else
		foreach (cell, schema_keys_of_command(stmt))
			writeset_key(((EntryKey *) lfirst(cell))->hash, ((EntryKey *) lfirst(cell))->mode);
}

/* A rollback to a savepoint removes the key together with the commands. */
bool ddl_changes_schema(void)
{
	KeySource source;

	return writeset_has_utility() && writeset_key_source(ddl_global_key(), &source) &&
		   schema_keys_is_global_mode(source.mode);
}

/* ---- commands ---- */

typedef struct Acquisition
{
	DdlCommand *command;
	ReadLocks reads;
	int patience_ms; /* for a table, while the command holds its schema keys */
} Acquisition;

/* Returns false if a conflicting schema change is open. */
static bool lock_and_try_to_reserve(void *arg)
{
	Acquisition *acquisition = arg;
	DdlCommand *c = acquisition->command;
	List *relids;
	GroupKey *keys;
	uint32 n;

	(void) ddl_lock_relations(c);
	read_locks_take(&acquisition->reads);
	confined_decide(c); /* the tables may have been filled during the wait */
	keys = missing_keys(c, missing_schema_keys(c), &n, &relids);
	return ddl_try_queue(c, relids) && reserve_keys(keys, n, RESERVE_NO_WAIT);
}

static void queue_and_reserve(DdlCommand *c)
{
	List *schema_keys = missing_schema_keys(c);
	List *relids;
	uint32 n;
	GroupKey *keys = missing_keys(c, schema_keys, &n, &relids);

	ddl_queue(c, relids);
	(void) reserve_keys(keys, n, choose_wait(schema_keys));
	pfree(keys);
}

/*
 * Returns false if a lock stays busy. A conditional lock would not do, because it also fails behind a
 * waiter that PostgreSQL would let this transaction pass. The patience grows until that can happen.
 */
static bool lock_patiently(Acquisition *acquisition, void (*lock)(void *arg), void *arg)
{
	LockAttempts attempts = lock_attempts_begin();
	volatile bool locked = false;

	lock_attempts_limit(&attempts, acquisition->patience_ms);
	PG_TRY();
	{
		locked = subtransaction_try(lock, subtransaction_is_lock_failure, arg);
	}
	PG_FINALLY();
	{
		lock_attempts_restore(&attempts);
	}
	PG_END_TRY();
	if (!locked && acquisition->patience_ms <= INT_MAX / 2)
		acquisition->patience_ms *= 2;
	return locked;
}

static void lock_against_truncation(void *arg)
{
	const DdlCommand *c = arg;
	ListCell *cell;

	foreach (cell, c->relations)
		LockRelationOid(lfirst_oid(cell),
						Min(RowShareLock, ddl_relation_lock_mode(c, lfirst_oid(cell))));
}

/*
 * For a command that takes no cluster-wide table locks. A TRUNCATE may have locked a table while the
 * command waited for its keys. The command must give them up then, because that commit needs them.
 */
static bool reserve_unless_truncated(void *arg)
{
	Acquisition *acquisition = arg;

	queue_and_reserve(acquisition->command);
	return lock_patiently(acquisition, lock_against_truncation, acquisition->command);
}

/* The names may mean other relations after the wait for the schema keys. */
static void lock_current_relations(void *arg)
{
	Acquisition *acquisition = arg;
	DdlCommand *c = acquisition->command;

	AcceptInvalidationMessages();
	if (ddl_locks_relations(c))
	{
		ddl_classify(c);
		if (c->scope != DDL_CLUSTER || !ddl_may_reserve(c))
			return;
		(void) ddl_lock_relations(c);
	}
	read_locks_take(&acquisition->reads);
}

/* Returns false if a table stays busy. The caller then waits for it without the schema keys. */
static bool reserve_and_try_to_lock(void *arg)
{
	Acquisition *acquisition = arg;

	if (ddl_locks_relations(acquisition->command))
		reserve_for(acquisition->command);
	else
		queue_and_reserve(acquisition->command);
	return lock_patiently(acquisition, lock_current_relations, acquisition);
}

static bool lock_reads_and_release(void *reads)
{
	read_locks_take(reads);
	return false;
}

/* A transaction that has reserved something cannot release single keys. */
static bool may_give_up_keys(void)
{
	return cluster_runs_0_7() && commit_reserving() == 0;
}

static void acquire_keys_and_tables(Acquisition *acquisition)
{
	if (subtransaction_keep_if(lock_and_try_to_reserve, acquisition))
		return;
	/* Sharding has timeouts of its own (table_locks.c). */
	if (may_give_up_keys() && !IsA(acquisition->command->stmt, CallStmt))
		(void) subtransaction_keep_if(reserve_and_try_to_lock, acquisition);
	else
		reserve_for(acquisition->command);
}

/* This repeats by itself, because classifying the command again would lock what it reads. */
static void acquire_keys_and_reads(Acquisition *acquisition)
{
	do
		(void) subtransaction_keep_if(lock_reads_and_release, &acquisition->reads);
	while (!subtransaction_keep_if(reserve_and_try_to_lock, acquisition));
}

/* The last transaction that has asked for the keys of a schema change. */
static LocalTransactionId changing_lxid = InvalidLocalTransactionId;

/* Take the next locks or keys. Returns true if the command must be classified again. */
static bool acquire_missing(Acquisition *acquisition)
{
	DdlCommand *c = acquisition->command;
	uint32 n;
	List *schema_keys;
	List *relids;

	if (c->scope != DDL_CLUSTER || !ddl_may_reserve(c))
	{
		if (!c->fresh)
			read_know_schema();
		return !c->fresh;
	}
	changing_lxid = pg_lxid(MyProc);
	confined_decide(c);
	confined_await_conflicts(c);
	schema_keys = missing_schema_keys(c);
	if (schema_keys != NIL && !c->fresh && may_give_up_keys())
		acquisition->reads = read_locks_find(c->stmt);
	if (schema_keys != NIL && ddl_locks_relations(c))
	{
		acquire_keys_and_tables(acquisition);
		return true;
	}
	if (schema_keys != NIL && read_locks_any(&acquisition->reads))
	{
		acquire_keys_and_reads(acquisition);
		return true;
	}
	if (ddl_lock_relations(c))
		return true;
	pfree(missing_keys(c, schema_keys, &n, &relids));
	if (relids != NIL && cluster_runs_0_7() && !ddl_locks_relations(c))
		(void) subtransaction_keep_if(reserve_unless_truncated, acquisition);
	else if (n > 0)
		queue_and_reserve(c);
	return n > 0 || !c->fresh;
}

static void acquire_all(void *arg)
{
	DdlCommand *c = arg;
	Acquisition acquisition = {.command = c, .patience_ms = lock_attempt_ms()};

	while (nodedb_replicate_ddl && (c->scope == DDL_CLUSTER || c->retry_fresh))
	{
		session_before_utility();
		if (!acquire_missing(&acquisition))
			break;
		AcceptInvalidationMessages();
		c->fresh = true;
		ddl_classify(c);
	}
}

/* Another schema change can cancel the reservation to break a cycle (node/circle.c). */
static bool is_canceled(void *arg, const ErrorData *error)
{
	const NodedbSlot *slot = nodedb_my_slot();

	return error->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE && !session_is_doomed() &&
		   slot_state(pg_atomic_read_u64(&nodedb_my_slot()->word)) == SLOT_REFUSED &&
		   slot->verdict.kind == VERDICT_ABORT_CANCELLED;
}

/*
 * Returns false if another transaction has done the command's work during the wait. A DROP keeps its
 * keys anyway, because its transaction often creates the object again.
 */
static bool acquire_unless_done(void *arg)
{
	DdlCommand *c = arg;

	if (placement_groups() == 1)
		acquire_all(c);
	else
		while (!subtransaction_try(acquire_all, is_canceled, c))
		{
			c->fresh = false;
			ddl_classify(c);
		}
	return c->scope != DDL_PASS || !c->retry_fresh || IsA(c->stmt, DropStmt);
}

void ddl_classify_and_reserve(DdlCommand *c)
{
	c->in_block = IsTransactionBlock();
	ddl_classify(c);
	if (index_await_builds(c))
		ddl_classify(c);
	confined_begin(c);
	if (c->scope != DDL_CLUSTER || !nodedb_replicate_ddl || !may_give_up_keys())
	{
		acquire_all(c);
		return;
	}
	session_before_utility();
	(void) subtransaction_keep_if(acquire_unless_done, c);
}

void ddl_emit_log(ErrorData *error)
{
	if (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED && MyProc != NULL &&
		LocalTransactionIdIsValid(changing_lxid) && changing_lxid == pg_lxid(MyProc) &&
		lock_waiting_cycle_has_reservation(error))
		error->hint = MemoryContextStrdup(
			error->assoc_context,
			"Schema changes of one database wait for each other, even on different tables. Retry "
			"the transaction, and run migrations that use the same tables one after another.");
}
