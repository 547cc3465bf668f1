/*
 * keepers.c: the branches of a transaction that only hold rows (keepers.h).
 *
 * A transaction over groups that different nodes lead runs on one of them, so it sees its own
 * changes, and commits like any other, with a part in each group. Its writers on the other nodes
 * would not meet it before COMMIT. So before heap changes or locks a row, its key is locked on the
 * node that leads the row's group, in a branch there, until the transaction is over.
 *
 * Invariants:
 * 1. These locks only make others wait. Who is without one, for it was lost, or never asked for,
 *    may get 40001 at COMMIT: the log alone decides. So a keeper may end at any moment.
 * 2. A key is let go when its transaction is committed or rolled back, not before. Who gets it
 *    then waits until his node shows what the leader had committed. So heap finds the row changed,
 *    and PostgreSQL goes on as after a wait of its own.
 * 3. Whoever wants a row takes its key, also where he runs on the leading node himself.
 * 4. A transaction has one process on each node that takes keys: it never waits for itself.
 *
 * With one data group there are no keepers. Who finds a row taken still waits for its key: heap
 * wakes all who wait for a row at each commit, to find the next one's version, and the key wakes one.
 */
#include "branch/keepers.h"

#include "branch/branch.h"
#include "branch/call.h"
#include "branch/crossing.h"
#include "branch/where.h"

#include "capture/row.h"
#include "capture/writeset.h"
#include "placement.h"
#include "role.h"
#include "rounds.h"
#include "session/session.h"
#include "shmem.h"
#include "wait.h"

#include "access/heapam.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/memutils.h"

#define KEEPERS_MAX 8

typedef struct Keeper
{
	Link *link;
	bool holds;
} Keeper;

typedef struct Wanted
{
	RowKey key;
	NdGroupId group;
	bool waits;
	/* the answer */
	bool refused;  /* another one has it, and nobody was to wait */
	uint64 commit; /* of the group, on its leader, when it was got */
} Wanted;

static Keeper keepers[KEEPERS_MAX];
static RowKey *held = NULL; /* process life */
static int n_held = 0;
static int n_asked = 0;
static bool crosses = false;
static bool statement_runs = false;

/* Locks take room that all transactions share, and tables need some, too. */
static int keys_max(void)
{
	return max_locks_per_xact / 2;
}

/* ---- what is said: the hash, and behind it the rest ---- */

static void put_rest(StringInfo m, const Wanted *w)
{
	pq_sendbyte(m, w->key.mode);
	pq_sendint32(m, w->group);
	pq_sendbyte(m, w->waits);
}

static Wanted take_rest(uint64 hash, StringInfo m)
{
	Wanted w = {.key.hash = hash};

	w.key.mode = pq_getmsgbyte(m);
	w.group = pq_getmsgint(m, 4);
	w.waits = pq_getmsgbyte(m);
	pq_getmsgend(m);
	if (w.key.mode > LockTupleExclusive || w.group >= nodedb_shared->max_groups)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("malformed key of a row")));
	return w;
}

static void put_answer(StringInfo m, const Wanted *w)
{
	pq_sendbyte(m, w->refused);
	pq_sendint64(m, w->commit);
}

static void take_answer(char type, StringInfo m, void *arg)
{
	Wanted *w = arg;

	if (type != 'a')
		return;
	w->refused = pq_getmsgbyte(m);
	w->commit = pq_getmsgint64(m);
}

/* ---- a key of this node ---- */

static void lock_here(Wanted *w)
{
	w->refused = !crossing_lock_row(w->key.hash, w->key.mode, w->waits);
	(void) rounds_leads(w->group, &w->commit);
}

void keepers_keep(uint64 hash, StringInfo request, StringInfo answer)
{
	Wanted w = take_rest(hash, request);

	lock_here(&w);
	put_answer(answer, &w);
}

static void wait_here(Wanted *w)
{
	ErrorContextCallback context;

	link_say_waiting(crosses);
	crossing_watch(&context);
	lock_here(w);
	crossing_watch_end(&context);
}

/* ---- a key of another node ---- */

/* NULL: that node takes none now. */
static Keeper *keeper_at(NdNodeId node, const char *address)
{
	Keeper *unused = NULL;

	for (int i = 0; i < KEEPERS_MAX; i++)
	{
		Keeper *k = &keepers[i];

		if (k->link != NULL && link_is_there(k->link) && link_node(k->link) == node)
		{
			unused = k;
			break;
		}
		if (!k->holds && (unused == NULL || (unused->link == NULL && k->link != NULL)))
			unused = k;
	}
	if (unused == NULL ||
		(!unused->holds && unused->link == NULL && (unused->link = link_new()) == NULL))
		return NULL;
	if (!unused->holds && !link_could_open(unused->link, node, address))
		return NULL;
	return link_version(unused->link) >= 3 ? unused : NULL;
}

static void ask_keeper(Keeper *k, Wanted *w)
{
	StringInfoData m;

	initStringInfo(&m);
	pq_sendint64(&m, crossing_born());
	pq_sendint32(&m, LockTimeout);
	pq_sendint64(&m, w->key.hash);
	put_rest(&m, w);
	k->holds = true;
	k->holds = link_ask(k->link, 'K', m.data, m.len, take_answer, w);
	pfree(m.data);
}

static void ask_origin(Wanted *w)
{
	StringInfoData m;
	StringInfoData answer;

	initStringInfo(&m);
	pq_sendint64(&m, w->key.hash);
	put_rest(&m, w);
	crossing_begin(call_born());
	call_origin('k', &m, &answer);
	take_answer('a', &answer, w);
}

/* In the client's own backend. */
static void wait_at_origin(Wanted *w, NdNodeId runs_on)
{
	NdNodeId self = nodedb_shared->self;
	char address[ND_ADDRESS_MAX];
	NdNodeId node;
	Keeper *k;

	if (!where_group_leads(w->group, &node, address) || (node == runs_on && node != self))
		return;
	if (node != runs_on && !crosses)
	{
		crosses = true;
		crossing_begin(crossing_born());
	}
	if (node == self)
		wait_here(w);
	else if ((k = keeper_at(node, address)) != NULL)
		ask_keeper(k, w);
	link_say_waiting(crosses && statement_runs);
}

void keepers_answer(NdNodeId runs_on, StringInfo request, StringInfo answer)
{
	uint64 hash = pq_getmsgint64(request);
	Wanted w = take_rest(hash, request);

	wait_at_origin(&w, runs_on);
	put_answer(answer, &w);
}

static void wait_in_branch(Wanted *w)
{
	char address[ND_ADDRESS_MAX];
	NdNodeId node;

	if (!where_group_leads(w->group, &node, address))
		return;
	if (node == nodedb_shared->self)
		lock_here(w);
	else
		ask_origin(w);
}

/* ---- a row ---- */

static bool is_held(const RowKey *key)
{
	for (int i = 0; i < n_held; i++)
		if (held[i].hash == key->hash && held[i].mode >= key->mode)
			return true;
	return false;
}

static bool take(const RowKey *key, NdGroupId group, bool waits)
{
	Wanted w = {.key = *key, .group = group, .waits = waits};

	if (n_asked >= keys_max() || is_held(key))
		return true;
	if (placement_groups() == 1)
		(void) crossing_lock_row(key->hash, key->mode, true);
	else if (branch_serves)
		wait_in_branch(&w);
	else
		wait_at_origin(&w, nodedb_shared->self);
	if (w.refused)
		return false;
	n_asked++;
	held[n_held++] = *key;
	if (w.commit != 0)
		wait_watermark(group, w.commit, nodedb_commit_timeout);
	return true;
}

/* A transaction that was sent to a branch is one of those that fight. */
static bool is_kept(Relation rel)
{
	if (nodedb_max_branches == 0 || n_asked >= keys_max() || placement_groups() == 0 ||
		RelationGetNamespace(rel) == nodedb_schema_oid())
		return false;
	if (branch_serves)
		return call_is_possible();
	return MyBackendType == B_BACKEND && nodedb_read_consistency >= READ_STRONG &&
		   where_is_fought_for(RelationGetRelid(rel));
}

/*
 * Has another transaction this version, and this one no share in it? A sharer would queue behind
 * those who wait for him. Under the snapshot of a whole transaction nobody goes on to the next version.
 */
static bool is_worth_a_queue(Relation rel, ItemPointer tid, LockTupleMode mode, bool waits)
{
	HeapTupleData tuple;
	Buffer buffer;
	TransactionId xmax;
	uint16 bits;

	if (tid == NULL || !waits || mode < LockTupleNoKeyExclusive || IsolationUsesXactSnapshot())
		return false;
	tuple.t_self = *tid;
	if (!heap_fetch(rel, SnapshotAny, &tuple, &buffer, false))
		return false;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	bits = tuple.t_data->t_infomask;
	xmax = HeapTupleHeaderGetRawXmax(tuple.t_data);
	UnlockReleaseBuffer(buffer);
	return (bits & (HEAP_XMAX_INVALID | HEAP_XMAX_IS_MULTI)) == 0 &&
		   !HEAP_XMAX_IS_KEYSHR_LOCKED(bits) && !TransactionIdIsCurrentTransactionId(xmax) &&
		   (!HEAP_XMAX_IS_LOCKED_ONLY(bits) || TransactionIdIsInProgress(xmax));
}

bool keepers_wait(Relation rel, ItemPointer tid, TupleTableSlot *next, LockTupleMode mode,
				  bool waits)
{
	MemoryContext work;
	MemoryContext caller;
	RowKey *keys;
	bool got = true;
	int n;

	if (!is_kept(rel) || (placement_groups() == 1 && !is_worth_a_queue(rel, tid, mode, waits)))
		return true;
	if (held == NULL)
		held = MemoryContextAlloc(TopMemoryContext, keys_max() * sizeof(RowKey));
	session_announce();
	work = AllocSetContextCreate(CurrentMemoryContext, "nodedb kept row", ALLOCSET_DEFAULT_SIZES);
	caller = MemoryContextSwitchTo(work);
	keys = row_keys(rel, tid, next, mode, &n);
	for (int i = 0; i < n && got; i++)
		got = take(&keys[i], writeset_group(RelationGetRelid(rel)), waits);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(work);
	return got;
}

/* ---- the transaction ---- */

bool keepers_asked(void)
{
	return n_asked > 0 || crosses;
}

void keepers_statement(bool runs)
{
	statement_runs = runs;
	if (crosses)
		link_say_waiting(runs);
}

void keepers_forget(void)
{
	n_held = 0;
	keepers_statement(false);
}

void keepers_end(void)
{
	for (int i = 0; i < KEEPERS_MAX; i++)
	{
		if (keepers[i].holds && link_is_there(keepers[i].link))
			link_tell(keepers[i].link, 'R');
		keepers[i].holds = false;
	}
	if (crosses)
		crossing_end();
	crosses = false;
	statement_runs = false;
	n_held = 0;
	n_asked = 0;
}
