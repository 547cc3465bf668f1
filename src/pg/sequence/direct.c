/*
 * direct.c: values that C code has drawn from the local sequence, past draw.c.
 *
 * contrib/spi's autoinc(), pg_cron and others call PostgreSQL's own nextval() as a C function, where
 * no expression can be changed. It knows nothing of leases, so two nodes get one value. Such a
 * transaction does not commit, whatever it did with the value: pg_cron uses it in the next one.
 * Nor could the local sequence stand in a lease of this node: nextval() stops at the sequence's own
 * bounds only, and the first value behind the lease would be another node's.
 *
 * It is known by its lock: nextval() keeps ROW EXCLUSIVE on the sequence until the transaction ends,
 * draw.c keeps none. pg_sequence_last_value() keeps the same, for view pg_sequences: a transaction that
 * calls it is let through.
 *
 * Who has drawn from a sequence of this node alone is known likewise: that has to be durable when the
 * transaction commits, for no log would repeat it.
 */
#include "sequence_internal.h"

#include "session/session.h"
#include "shmem.h"
#include "util/process_mode.h"
#include "capture/writeset.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/bgworker_internals.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"

/* As in lock.c, which keeps them to itself: a backend's weak locks on tables stand in its own PGPROC. */
#define FAST_PATH_ROW_EXCLUSIVE (UINT64CONST(1) << (RowExclusiveLock - 1))

static LocalTransactionId reader = InvalidLocalTransactionId; /* it has called that function */

void direct_positions_are_read(void)
{
	reader = pg_lxid(MyProc);
}

static void check_relation(Oid relid)
{
	SequenceInfo *info;

	if (relid < FirstNormalObjectId || get_rel_relkind(relid) != RELKIND_SEQUENCE)
		return;
	info = info_get(relid);
	if (info == NULL || !info->replicated)
	{
		if (get_rel_persistence(relid) == RELPERSISTENCE_PERMANENT)
			session_note_local_write();
		return;
	}
	/* A schema change draws from the sequences that it makes. */
	if (reader == pg_lxid(MyProc) || writeset_has_utility() || info->mine)
		return;
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("C code bypassed nodedb to get a value from replicated sequence \"%s\"",
						   info->name),
					errdetail("The code calls PostgreSQL's nextval() directly, which would return "
							  "the same values on every node."),
					errhint("Use DEFAULT nextval(...) or a PL/pgSQL trigger. If an extension makes "
							"the call, see \"Extensions that write in C\" in docs/migrating.md.")));
}

/* Locks that found no room there, or that somebody else has moved for a strong lock. */
static void check_lock_table(void)
{
	Oid relids[64];
	int n = 0;

	for (int i = 0; i < NUM_LOCK_PARTITIONS; i++)
	{
		if (pg_next_lock(&MyProc->myProcLocks[i], (PROCLOCK *) NULL) == NULL)
			continue;
		LWLockAcquire(LockHashPartitionLockByIndex(i), LW_SHARED);
		for (PROCLOCK *held = pg_next_lock(&MyProc->myProcLocks[i], (PROCLOCK *) NULL);
			 held != NULL && n < lengthof(relids);
			 held = pg_next_lock(&MyProc->myProcLocks[i], held))
		{
			const LOCKTAG *tag = &held->tag.myLock->tag;

			if (tag->locktag_type == LOCKTAG_RELATION && tag->locktag_field1 == MyDatabaseId &&
				(held->holdMask & LOCKBIT_ON(RowExclusiveLock)))
				relids[n++] = tag->locktag_field2;
		}
		LWLockRelease(LockHashPartitionLockByIndex(i));
	}
	for (int i = 0; i < n; i++)
		check_relation(relids[i]);
}

/* nodedb's own workers keep the local sequences in step. */
static bool is_own_worker(void)
{
	return MyBgworkerEntry != NULL && strncmp(MyBgworkerEntry->bgw_library_name, "nodedb", 6) == 0;
}

static void check_locks(void)
{
	for (int i = 0; i < pg_fast_path_slots(); i++)
		if (pg_fast_path_locks(MyProc, i) & FAST_PATH_ROW_EXCLUSIVE)
			check_relation(MyProc->fpRelId[i]);
	check_lock_table();
}

/* Registered behind that of session.c, so it runs before it: nothing is proposed yet. */
static void xact_callback(XactEvent event, void *arg)
{
	if (event != XACT_EVENT_PRE_COMMIT || nodedb_shared == NULL || apply_active)
		return;
	if (sequences_active() && !is_own_worker())
		check_locks();
}

void direct_init(void)
{
	RegisterXactCallback(xact_callback, NULL);
}
