/*
 * direct.c: refuses transactions in which C code bypassed draw.c to get a sequence value.
 *
 * contrib/spi's autoinc() and others call PostgreSQL's nextval() as a C function, which
 * redirect/ cannot see. That function ignores leases, and two nodes would get the same
 * value. The transaction is refused even if it did not store the value, because it may be used in
 * the next transaction. Positioning the local sequence inside this node's lease would not help:
 * nextval() stops only at the sequence's bounds, so it would run into another node's lease.
 *
 * The call is detected by its lock. nextval() holds ROW EXCLUSIVE on the sequence until the
 * transaction ends, and draw.c holds no lock. PostgreSQL's currval() and pg_sequence_last_value()
 * hold the same lock, even after an error. If nodedb has called one of them, the call of nextval()
 * is detected by the change in the result of PostgreSQL's currval().
 *
 * The same check detects the use of a node-local sequence. Such a transaction must be durable
 * locally at commit, because the replicated log cannot redo it.
 */
#include "sequence_internal.h"

#include "session/session.h"
#include "shmem.h"
#include "transaction_end.h"
#include "util/own_locks.h"
#include "util/process_mode.h"
#include "util/rights.h"

#include "miscadmin.h"
#include "postmaster/bgworker.h"
#include "postmaster/bgworker_internals.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/resowner.h"

/* The fast-path bit in PGPROC. PostgreSQL's lock.c does not export this definition. */
#define FAST_PATH_ROW_EXCLUSIVE (UINT64CONST(1) << (RowExclusiveLock - 1))

/*
 * The result of PostgreSQL's currval(), with `called` false if it has none. That case is an error,
 * which leaves only the open sequence behind. A resource owner therefore replaces a subtransaction,
 * which is not possible everywhere.
 */
static SequencePosition local_currval(Oid sequence)
{
	Rights caller = rights_of_nodedb(NULL);
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner outer = CurrentResourceOwner;
	ResourceOwner inner = ResourceOwnerCreate(outer, "nodedb currval");
	volatile SequencePosition position = {0};

	CurrentResourceOwner = inner;
	PG_TRY();
	{
		position.last = DatumGetInt64(DirectFunctionCall1(currval_oid, ObjectIdGetDatum(sequence)));
		position.called = true;
	}
	PG_CATCH();
	{
		if (geterrcode() != ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE)
			PG_RE_THROW();
		MemoryContextSwitchTo(context);
		FlushErrorState();
	}
	PG_END_TRY();
	ResourceOwnerRelease(inner, RESOURCE_RELEASE_BEFORE_LOCKS, false, false);
	ResourceOwnerRelease(inner, RESOURCE_RELEASE_LOCKS, false, false);
	ResourceOwnerRelease(inner, RESOURCE_RELEASE_AFTER_LOCKS, false, false);
	CurrentResourceOwner = outer;
	ResourceOwnerDelete(inner);
	rights_back(&caller);
	return position;
}

static void note_read(Oid relid)
{
	SequenceInfo *info = info_get(relid);

	if (info == NULL || !info->replicated)
		return;
	info->before_read = local_currval(relid);
	info->read_in = pg_lxid(MyProc);
}

void direct_before_read(Oid sequence)
{
	SequenceInfo *info = sequences_active() ? info_get(sequence) : NULL;
	LOCKTAG tag;

	if (info == NULL || !info->replicated || info->read_in == pg_lxid(MyProc))
		return;
	/* If the lock is held already, C code has taken it, and the commit must fail. */
	SET_LOCKTAG_RELATION(tag, MyDatabaseId, sequence);
	if (LockAcquire(&tag, RowExclusiveLock, false, false) == LOCKACQUIRE_OK)
		note_read(sequence);
}

static bool was_only_read(const SequenceInfo *info)
{
	SequencePosition now;

	if (info->read_in != pg_lxid(MyProc))
		return false;
	now = local_currval(info->oid);
	return !now.called || (info->before_read.called && now.last == info->before_read.last);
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
	/* A schema change locks its sequences, even if it is rolled back, and may use new ones. */
	if (info->mine_in == pg_lxid(MyProc) || was_only_read(info))
		return;
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("C code bypassed nodedb to get a value from replicated sequence \"%s\"",
						   info->name),
					errdetail("The code calls PostgreSQL's nextval() directly, which would return "
							  "the same values on every node."),
					errhint("Use DEFAULT nextval(...) or a PL/pgSQL trigger. If an extension makes "
							"the call, see docs/differences.md, \"Unsupported features\".")));
}

static void visit_locks(void (*visit)(Oid relid))
{
	ListCell *cell;

	/* nodedb's own workers advance the local sequences, and are exempt. For pg_cron, see jobs/. */
	if (!sequences_active() ||
		(MyBgworkerEntry != NULL &&
		 (strncmp(MyBgworkerEntry->bgw_library_name, "nodedb", 6) == 0 ||
		  strcmp(MyBgworkerEntry->bgw_function_name, "PgCronLauncherMain") == 0)))
		return;
	for (int i = 0; i < pg_fast_path_slots(); i++)
		if (pg_fast_path_locks(MyProc, i) & FAST_PATH_ROW_EXCLUSIVE)
			visit(MyProc->fpRelId[i]);
	/* These did not fit in the fast path, or a strong locker has moved them out of it. */
	foreach (cell, own_locks_list(LOCKTAG_RELATION, RowExclusiveLock))
		if (((LOCKTAG *) lfirst(cell))->locktag_field1 == MyDatabaseId)
			visit(((LOCKTAG *) lfirst(cell))->locktag_field2);
}

Datum direct_lastval(Oid known)
{
	Datum value;

	visit_locks(check_relation); /* so that only the lock of lastval() is excused */
	direct_before_read(known);	 /* lastval() keeps its lock after an error */
	value = DirectFunctionCall1(lastval, (Datum) 0);
	visit_locks(note_read);
	return value;
}

void sequence_direct_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT)
		visit_locks(check_relation);
}
