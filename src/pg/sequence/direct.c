/*
 * direct.c: refuses transactions in which C code bypassed draw.c to get a sequence value.
 *
 * contrib/spi's autoinc(), pg_cron and others call PostgreSQL's nextval() as a C function, so there
 * is no expression to rewrite. That function ignores leases, and two nodes would get the same
 * value. The transaction is refused even if it did not store the value, because pg_cron uses it in
 * the next transaction. Positioning the local sequence inside this node's lease would not help:
 * nextval() stops only at the sequence's bounds, so it would run into another node's lease.
 *
 * The call is detected by its lock. nextval() holds ROW EXCLUSIVE on the sequence until the
 * transaction ends, and draw.c holds no lock. pg_sequence_last_value(), which the view pg_sequences
 * uses, holds the same lock, so a transaction that calls it is exempt.
 *
 * The same check detects the use of a node-local sequence. Such a transaction must be durable
 * locally at commit, because the replicated log cannot redo it.
 */
#include "sequence_internal.h"

#include "session/session.h"
#include "shmem.h"
#include "transaction_end.h"
#include "util/process_mode.h"
#include "capture/writeset.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/bgworker_internals.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"

/* The fast-path bit in PGPROC. PostgreSQL's lock.c does not export this definition. */
#define FAST_PATH_ROW_EXCLUSIVE (UINT64CONST(1) << (RowExclusiveLock - 1))

static LocalTransactionId reader = InvalidLocalTransactionId; /* called pg_sequence_last_value() */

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
	/* A schema change may use the sequences that it creates. */
	if (reader == pg_lxid(MyProc) || writeset_has_utility() || info->mine)
		return;
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("C code bypassed nodedb to get a value from replicated sequence \"%s\"",
						   info->name),
					errdetail("The code calls PostgreSQL's nextval() directly, which would return "
							  "the same values on every node."),
					errhint("Use DEFAULT nextval(...) or a PL/pgSQL trigger. If an extension makes "
							"the call, see docs/differences.md, \"Unsupported features\".")));
}

/* Check the locks that did not fit in the fast path, or that a strong locker moved out of it. */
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

/* nodedb's own workers advance the local sequences, and are exempt. */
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

void sequence_direct_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_PRE_COMMIT || nodedb_shared == NULL || apply_active)
		return;
	if (sequences_active() && !is_own_worker())
		check_locks();
}
