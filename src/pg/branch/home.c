/*
 * home.c: the changes of a transaction go from its branch to its origin (home.h).
 *
 *   1. The branch sends its write set, and keeps its locks.
 *   2. The origin waits until it shows all that the branch may have seen.
 *   3. It replays the write set through the access method: so it has the locks, keys and records
 *      as if it had run the statements. Checks that were deferred are queued again.
 *   4. The branch waits until it shows all that the origin may have seen, and says that it lives.
 *
 * Invariants:
 * 1. No row is without a lock in between. An entry that conflicts, and that the origin had applied
 *    before 3, ends the branch before 4 is over. One that it applies later finds its locks.
 * 2. No statement runs twice, and no trigger fires twice but PostgreSQL's own checks.
 * 3. A transaction that has done more than its write set tells stays where it is.
 */
#include "branch/home.h"

#include "apply/apply.h"
#include "capture/writeset.h"
#include "notify/notify.h"
#include "role.h"
#include "session/commit.h"
#include "session/read.h"
#include "session/session.h"
#include "stop_event.h"
#include "tableam/below.h"

#include "access/table.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "commands/trigger.h"
#include "libpq/pqformat.h"
#include "storage/buffile.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#define PIECE_BYTES 65536

/* ---- branch ---- */

/* Of a write set one cannot tell which of a user's triggers have fired. */
static bool has_users_deferrable(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	bool has = false;

	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
		has |= rel->trigdesc->triggers[i].tgdeferrable &&
			   rel->trigdesc->triggers[i].tgfoid >= FirstNormalObjectId;
	table_close(rel, NoLock);
	return has;
}

/* A row that has moved to another partition is checked as a row of the whole table. */
static bool ancestor_has_pending(Oid relid)
{
	ListCell *lc;

	if (!get_rel_relispartition(relid))
		return false;
	foreach (lc, get_partition_ancestors(relid))
		if (AfterTriggerPendingOnRel(lfirst_oid(lc)))
			return true;
	return false;
}

/* NULL: nothing binds it. *pending: tables with deferred checks. */
static const char *what_binds(List **pending)
{
	ListCell *lc;

	if (branch_bound == pg_lxid(MyProc))
		return "It has told its id, or has written to a foreign table.";
	if (commit_locks != NULL && commit_locks->of_transaction())
		return "It holds an advisory lock there.";
	if (writeset_has_utility() || !below_is_all_captured())
		return "One of its functions has changed the schema, or a table of that node alone.";
	foreach (lc, writeset_relations())
	{
		Oid relid = lfirst_oid(lc);
		bool waits = AfterTriggerPendingOnRel(relid);

		if (get_rel_namespace(relid) == nodedb_schema_oid())
			return "It has an idempotency key, or has changed a large object.";
		if (ancestor_has_pending(relid) ||
			(waits && (has_users_deferrable(relid) ||
					   SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA)))
			return "A deferred trigger waits for it there.";
		if (waits)
			*pending = lappend_oid(*pending, relid);
	}
	return NULL;
}

static void tell(char type, const char *body, Size len)
{
	StringInfoData m;

	pq_beginmessage(&m, type);
	pq_sendbytes(&m, body, (int) len);
	pq_endmessage(&m);
}

static void tell_pending(Oid relid)
{
	const char *schema = get_namespace_name(get_rel_namespace(relid));
	const char *name = get_rel_name(relid);
	StringInfoData m;

	pq_beginmessage(&m, 'p');
	pq_sendbytes(&m, schema, (int) strlen(schema) + 1);
	pq_sendbytes(&m, name, (int) strlen(name) + 1);
	pq_endmessage(&m);
}

void home_give(void)
{
	List *pending = NIL;
	const char *why = what_binds(&pending);
	uint64 len = writeset_body_len();
	char *piece = palloc(PIECE_BYTES);
	ListCell *lc;

	if (why != NULL)
	{
		tell('y', why, strlen(why) + 1);
		return;
	}
	foreach (lc, pending)
		tell_pending(lfirst_oid(lc));
	for (uint64 at = 0; at < len; at += PIECE_BYTES)
	{
		Size n = Min(PIECE_BYTES, len - at);

		writeset_read(at, piece, n);
		tell('b', piece, n);
	}
}

void home_confirm(void)
{
	read_know_tables();
	session_check_doomed();
}

/* ---- origin ---- */

typedef struct Fetched
{
	const char *why;
	List *pending; /* RangeVar */
	BufFile *body; /* not replayed as it comes: the branch could not give way meanwhile */
} Fetched;

static void take(char type, StringInfo m, void *arg)
{
	Fetched *f = arg;

	if (type == 'y')
		f->why = pstrdup(pq_getmsgrawstring(m));
	else if (type == 'b')
		BufFileWrite(f->body, m->data, m->len);
	else if (type == 'p')
	{
		RangeVar *name = makeNode(RangeVar);

		name->schemaname = pstrdup(pq_getmsgrawstring(m));
		name->relname = pstrdup(pq_getmsgrawstring(m));
		f->pending = lappend(f->pending, name);
	}
}

static bool read_piece(void *ctx, StringInfo buf)
{
	Size n;

	enlargeStringInfo(buf, PIECE_BYTES);
	n = BufFileRead(ctx, buf->data + buf->len, PIECE_BYTES);
	buf->len += (int) n;
	return n > 0;
}

/* The branch has found these rows and values as they are told. */
static void name_conflict(void *arg)
{
	int code = geterrcode();

	if (code != ERRCODE_DATA_CORRUPTED && code != ERRCODE_UNIQUE_VIOLATION &&
		code != ERRCODE_EXCLUSION_VIOLATION && code != ERRCODE_FOREIGN_KEY_VIOLATION)
		return;
	errcode(ERRCODE_T_R_SERIALIZATION_FAILURE);
	errmsg("could not serialize access due to a concurrent change");
	errdetail("The transaction was coming back from another node, and its rows are others by now.");
	errhint("Retry the transaction.");
}

static void replay(const Fetched *f)
{
	ErrorContextCallback context = {.callback = name_conflict, .previous = error_context_stack};
	ApplyOwn own = {.notify = notify_send};
	ApplyBody *body;
	ListCell *lc;

	foreach (lc, f->pending)
		own.pending = lappend_oid(own.pending, RangeVarGetRelid(lfirst(lc), NoLock, true));
	if (BufFileSeek(f->body, 0, 0, SEEK_SET) != 0)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not rewind a temporary file")));
	error_context_stack = &context;
	body = apply_begin_own(&own);
	apply_feed(body, read_piece, f->body);
	(void) apply_end(body);
	error_context_stack = context.previous;
}

static Homecoming fetch(Link *branch, StringInfo request, Fetched *f)
{
	if (!link_ask(branch, 'T', request->data, request->len, take, f))
		return HOME_LOST;
	if (f->why != NULL)
		return HOME_BOUND;
	STOP_EVENT("fetched");
	read_know_tables();
	replay(f);
	return link_ask(branch, 'V', NULL, 0, take, f) ? HOME_DONE : HOME_LOST;
}

Homecoming home_fetch(Link *branch, StringInfo request, const char **why)
{
	Fetched f = {.body = BufFileCreateTemp(false)};
	Homecoming result = fetch(branch, request, &f);

	BufFileClose(f.body);
	*why = f.why;
	return result;
}
