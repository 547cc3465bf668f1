/*
 * link.c: the connections of a session to its branches (link.h).
 */
#include "branch/link.h"

#include "branch/crossing.h"
#include "branch/message.h"
#include "branch/stream.h"
#include "shmem.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "libpq/pqmq.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define CONNECT_MS 5000
#define LOOK_MS 500
/* So long may the node be out of reach of this one's raft worker before an answer is given up. */
#define LOST_MS 3000

#define AGAIN_MS 5000 /* a node that took no branch is not asked each time */
#define LINKS_MAX 16

struct Link
{
	Stream *stream; /* NULL: none */
	NdNodeId node;
	Oid role;
	int version;
	int owed; /* answers that nobody waits for */
	bool busy;
	bool greeted;
	bool said;		 /* that its transaction waits elsewhere */
	bool waits_long; /* for its answer, and the others have heard of it */
	TimestampTz asked_at;
	TimestampTz lost; /* since when the node is out of reach; 0: it is not */
};

static Link *links[LINKS_MAX];
static int n_links = 0;
static Link *asked = NULL; /* whose answer is awaited */
static TimestampTz not_before = 0;

Link *link_new(void)
{
	Assert(n_links < LINKS_MAX);
	return links[n_links++] = MemoryContextAllocZero(TopMemoryContext, sizeof(Link));
}

bool link_is_there(const Link *l)
{
	return l->stream != NULL;
}

NdNodeId link_node(const Link *l)
{
	return l->node;
}

int link_version(const Link *l)
{
	return l->version;
}

void link_close_busy(void)
{
	for (int i = 0; i < n_links; i++)
		if (links[i]->busy)
			link_close(links[i]);
}

void link_say_waiting(bool waits)
{
	uint64 born = pg_hton64(crossing_born());

	for (int i = 0; i < n_links; i++)
	{
		Link *l = links[i];

		/* Who owes an answer holds nothing, and takes any word for the end (serve.c). */
		if (l->stream == NULL || l->busy || l->owed > 0 || l->said == waits || l->version < 2)
			continue;
		l->said = waits;
		stream_put(l->stream, waits ? 'W' : 'w', (char *) &born, waits ? sizeof(born) : 0);
		if (!stream_flush(l->stream))
			link_close(l);
	}
}

void link_close(Link *l)
{
	Stream *s = l->stream;

	memset(l, 0, sizeof(*l));
	stream_close(s);
}

static bool is_connected(void)
{
	bool connected = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == asked->node)
			connected = nodedb_shared->member_connected[i];
	LWLockRelease(nodedb_shared->status_lock);
	return connected;
}

/* A node that vanishes without a word is noticed by the raft worker, long before TCP does. */
static bool while_waiting(void)
{
	TimestampTz now = GetCurrentTimestamp();

	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	if (TimestampDifferenceExceeds(asked->asked_at, now, Min(LOOK_MS, DeadlockTimeout)))
	{
		asked->waits_long = true;
		link_say_waiting(true);
	}
	if (asked->waits_long && TimestampDifferenceExceeds(asked->asked_at, now, DeadlockTimeout))
		crossing_end_younger();
	if (is_connected())
		asked->lost = 0;
	else if (asked->lost == 0)
		asked->lost = now;
	return asked->lost == 0 || !TimestampDifferenceExceeds(asked->lost, now, LOST_MS);
}

/* Raised when the branch is ready again: until then its error waits here. */
static ErrorData *take_error(StringInfo m)
{
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);
	ErrorData *error = palloc0(sizeof(ErrorData));

	pq_parse_errornotice(m, error);
	/* That a branch ends is no reason for this session to end. */
	error->elevel = Min(error->elevel, ERROR);
	MemoryContextSwitchTo(old);
	return error;
}

/* One answer to its end. False: the connection is gone. */
static bool take_answer(Link *l, LinkTake take, void *arg)
{
	ErrorData *error = NULL;
	StringInfoData m;
	char type;
	/* Its last words tell why that process ended. What became of the transaction is asked elsewhere. */
	bool tells = take != NULL && !l->greeted;

	l->lost = 0;
	asked = l;
	l->asked_at = GetCurrentTimestamp();
	l->waits_long = false;
	while ((type = stream_get(l->stream, &m, while_waiting, Min(LOOK_MS, DeadlockTimeout))) !=
			   'Z' &&
		   type != 0)
	{
		if (type == 'E' || type == 'N')
		{
			ErrorData *said = take_error(&m);

			if (type == 'E')
				error = said;
			else if (take != NULL)
				ThrowErrorData(said);
		}
		else if (take != NULL && error == NULL)
			take(type, &m, arg);
		asked = l; /* a call may have asked another one */
	}
	l->busy = false;
	if (l->waits_long)
		link_say_waiting(false);
	if (type == 0)
		link_close(l);
	if (error != NULL && (tells || (take != NULL && type != 0)))
		ThrowErrorData(error);
	return type != 0;
}

bool link_ask(Link *l, char type, const char *body, Size len, LinkTake take, void *arg)
{
	if (l->stream == NULL)
		return false;
	l->busy = true;
	while (l->owed > 0)
	{
		if (!take_answer(l, NULL, NULL))
			return false;
		l->busy = true;
		l->owed--;
	}
	l->said = false;
	stream_put(l->stream, type, body, len);
	if (!stream_flush(l->stream))
	{
		link_close(l);
		return false;
	}
	return take_answer(l, take, arg);
}

void link_reply(Link *l, char type, const char *body, Size len)
{
	stream_put(l->stream, type, body, len);
	(void) stream_flush(l->stream);
}

void link_tell(Link *l, char type)
{
	if (l->stream == NULL)
		return;
	stream_put(l->stream, type, NULL, 0);
	if (stream_flush(l->stream))
		l->owed++;
	else
		link_close(l);
}

/* The first release told no version. */
static void take_version(char type, StringInfo body, void *arg)
{
	if (type == 'v')
		((Link *) arg)->version = pq_getmsgint(body, 4);
}

void link_open(Link *l, NdNodeId node, const char *address)
{
	Oid role = GetSessionUserId();
	const char *name;
	StringInfoData m;

	if (l->stream != NULL && l->node == node && l->role == role &&
		(l->owed > 0 || !stream_has_news(l->stream)))
		return;
	link_close(l);
	l->stream = stream_connect(address, CONNECT_MS);
	l->node = node;
	l->role = role;
	l->version = 1;
	initStringInfo(&m);
	pq_sendint64(&m, nodedb_shared->cluster_id);
	pq_sendint32(&m, BRANCH_VERSION);
	name = GetUserNameFromId(role, false);
	pq_sendbytes(&m, name, (int) strlen(name) + 1);
	if (!link_ask(l, 'H', m.data, m.len, take_version, l))
		ereport(ERROR, (errcode(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION),
						errmsg("the node at \"%s\" has closed the connection", address)));
	l->greeted = true;
}

bool link_could_open(Link *l, NdNodeId node, const char *address)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool could = true;

	if (GetCurrentTransactionStartTimestamp() < not_before)
		return false;
	PG_TRY();
	{
		link_open(l, node, address);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		if (error->sqlerrcode == ERRCODE_QUERY_CANCELED ||
			error->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN ||
			error->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE)
			PG_RE_THROW();
		FlushErrorState();
		link_close(l);
		ereport(DEBUG1, (errmsg_internal("%s", error->message)));
		not_before = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), AGAIN_MS);
		could = false;
	}
	PG_END_TRY();
	return could;
}
