/*
 * analyze_requests.c: stores and sends the requests to repeat an ANALYZE (analyze_requests.h).
 */
#include "analyze_requests.h"

#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "transaction_end.h"

#include <fcntl.h>
#include <unistd.h>

#include "miscadmin.h"
#include "pgstat.h"
#include "storage/fd.h"
#include "utils/memutils.h"

#define FILE_PREFIX "nodedb_analyze."
#define TAKEN ".taken"
#define CALL_TIMEOUT_MS 1000
#define CALL_HEADER_BYTES (sizeof(uint32) + sizeof(uint64))
#define BODY_BYTES_MAX (MAILBOX_LARGE_BYTES - CALL_HEADER_BYTES)

typedef struct Uncommitted
{
	AnalyzeRequest name; /* first, for compare_requests(); without a node */
	int position;		 /* a later request for the same table must be written later */
	int len;
	char body[FLEXIBLE_ARRAY_MEMBER];
} Uncommitted;

static List *uncommitted = NIL; /* in TopTransactionContext */

/* ---- files ---- */

static char *print_path(char *path, const AnalyzeRequest *request, const char *suffix)
{
	snprintf(path, MAXPGPATH, PG_STAT_TMP_DIR "/" FILE_PREFIX "%u.%u.%llx%s", request->node,
			 request->database, (unsigned long long) request->table, suffix);
	return path;
}

/* This runs after a commit, so it only logs a failure, and returns false. */
static bool store_request(const AnalyzeRequest *request, const void *body, size_t len)
{
	char path[MAXPGPATH];
	char unfinished[MAXPGPATH];
	int file;
	bool is_written;

	snprintf(unfinished, sizeof(unfinished), PG_STAT_TMP_DIR "/" FILE_PREFIX "new%d", MyProcPid);
	print_path(path, request, "");
	file = BasicOpenFile(unfinished, O_WRONLY | O_CREAT | O_TRUNC | PG_BINARY);
	if (file >= 0)
	{
		errno = ENOSPC; /* a short write does not set it */
		is_written = write(file, body, len) == (ssize_t) len;
		if (close(file) == 0 && is_written && rename(unfinished, path) == 0)
			return true;
	}
	ereport(LOG, (errcode_for_file_access(), errmsg("could not write to file \"%s\": %m", path),
				  errdetail("Node %u may not repeat an ANALYZE.", request->node)));
	(void) unlink(unfinished);
	return false;
}

static int compare_requests(const ListCell *a, const ListCell *b)
{
	const AnalyzeRequest *first = lfirst(a);
	const AnalyzeRequest *second = lfirst(b);

	return (first->table > second->table) - (first->table < second->table);
}

List *analyze_requests_list(void)
{
	DIR *directory = AllocateDir(PG_STAT_TMP_DIR);
	List *requests = NIL;
	struct dirent *entry;

	while ((entry = ReadDirExtended(directory, PG_STAT_TMP_DIR, DEBUG1)) != NULL)
	{
		AnalyzeRequest request;
		unsigned long long table;

		if (sscanf(entry->d_name, FILE_PREFIX "%u.%u.%llx", &request.node, &request.database,
				   &table) != 3)
			continue;
		request.table = table;
		requests = lappend(requests, memcpy(palloc(sizeof(request)), &request, sizeof(request)));
	}
	FreeDir(directory);
	list_sort(requests, compare_requests);
	return requests;
}

bool analyze_requests_has(uint64 table)
{
	AnalyzeRequest request = {nodedb_shared->self, databases_current_id(), table};
	char path[MAXPGPATH];

	return access(print_path(path, &request, ""), F_OK) == 0 ||
		   access(print_path(path, &request, TAKEN), F_OK) == 0;
}

StringInfo analyze_requests_take(const AnalyzeRequest *request)
{
	char newest[MAXPGPATH];
	char taken[MAXPGPATH];
	char buffer[BLCKSZ];
	StringInfo body;
	FILE *file;
	size_t len;

	if (rename(print_path(newest, request, ""), print_path(taken, request, TAKEN)) != 0 &&
		errno != ENOENT)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not rename file \"%s\" to \"%s\": %m", newest, taken)));
	if ((file = AllocateFile(taken, PG_BINARY_R)) == NULL)
		return NULL;
	body = makeStringInfo();
	while ((len = fread(buffer, 1, sizeof(buffer), file)) > 0)
		appendBinaryStringInfo(body, buffer, (int) len);
	FreeFile(file);
	return body;
}

void analyze_requests_finish(const AnalyzeRequest *request)
{
	char path[MAXPGPATH];

	(void) unlink(print_path(path, request, TAKEN));
}

/* Undo analyze_requests_take(), unless a newer request has replaced this one. */
static void put_back(const AnalyzeRequest *request)
{
	char newest[MAXPGPATH];
	char taken[MAXPGPATH];

	if (link(print_path(taken, request, TAKEN), print_path(newest, request, "")) == 0 ||
		errno == EEXIST)
		analyze_requests_finish(request);
}

static void wake_worker(void)
{
	database_workers_wake(WORKER_LEASES, DATABASE_ID_HOME, DATABASE_WORK_ANALYZE);
}

/* ---- the client's backend ---- */

void analyze_requests_add(uint64 table, const StringInfoData *body)
{
	Oid database = databases_current_id();
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Uncommitted *request = palloc(sizeof(Uncommitted) + body->len);

	request->name = (AnalyzeRequest){.database = database, .table = table};
	request->position = list_length(uncommitted);
	request->len = body->len;
	memcpy(request->body, body->data, body->len);
	uncommitted = lappend(uncommitted, request);
	MemoryContextSwitchTo(caller);
}

static int compare_uncommitted(const ListCell *a, const ListCell *b)
{
	int order = compare_requests(a, b);

	return order != 0
			   ? order
			   : ((Uncommitted *) lfirst(a))->position - ((Uncommitted *) lfirst(b))->position;
}

static void store_uncommitted(void)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];
	uint32 count = 0;
	ListCell *cell;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (!nodedb_shared->members[i].witness &&
			nodedb_shared->members[i].node != nodedb_shared->self)
			nodes[count++] = nodedb_shared->members[i].node;
	LWLockRelease(nodedb_shared->status_lock);
	list_sort(uncommitted, compare_uncommitted);
	foreach (cell, uncommitted)
	{
		Uncommitted *request = lfirst(cell);

		for (uint32 i = 0; i < count; i++)
		{
			request->name.node = nodes[i];
			(void) store_request(&request->name, request->body, request->len);
		}
	}
	if (count > 0)
		wake_worker();
}

void analyze_requests_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_COMMIT && uncommitted != NIL)
		store_uncommitted();
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		uncommitted = NIL;
}

/* ---- between nodes ---- */

/* While the members are unknown, every node counts as a member that is not connected. */
static bool is_member(NdNodeId node, bool *is_connected)
{
	bool found;

	*is_connected = false;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	found = nodedb_shared->n_members == 0;
	for (uint32 i = 0; i < nodedb_shared->n_members && !found; i++)
	{
		found = nodedb_shared->members[i].node == node;
		*is_connected = found && nodedb_shared->member_connected[i];
	}
	LWLockRelease(nodedb_shared->status_lock);
	return found;
}

bool analyze_requests_must_wait(const AnalyzeRequest *request)
{
	bool is_connected;

	return request->node != nodedb_shared->self && is_member(request->node, &is_connected) &&
		   !is_connected;
}

/* Returns false if the request must be sent again. */
static bool send_request(const AnalyzeRequest *request)
{
	NodeCall call = {.command = CALL_ANALYZE,
					 .node = request->node,
					 .timeout_ms = CALL_TIMEOUT_MS,
					 .needs_connection = true};
	StringInfo body = analyze_requests_take(request);
	NdBuf *out = mailbox_begin();
	NdReader reply;
	bool is_connected;

	if (body == NULL || body->len > BODY_BYTES_MAX || !is_member(request->node, &is_connected))
		return true;
	nd_buf_u32(out, request->database);
	nd_buf_u64(out, request->table);
	nd_buf_bytes(out, body->data, body->len);
	pfree(body->data);
	return mailbox_call(call, out->len > MAILBOX_SMALL_BYTES, &reply) == NULL;
}

void analyze_requests_send(void)
{
	List *skipped_nodes = list_make1_int((int) nodedb_shared->self);
	ListCell *cell;

	foreach (cell, analyze_requests_list())
	{
		const AnalyzeRequest *request = lfirst(cell);

		if (list_member_int(skipped_nodes, (int) request->node))
			continue;
		if (send_request(request))
			analyze_requests_finish(request);
		else
		{
			put_back(request);
			skipped_nodes = lappend_int(skipped_nodes, (int) request->node);
		}
	}
}

CallStatus analyze_requests_serve(CallRequest *call, NdBuf *reply)
{
	AnalyzeRequest request = {.node = nodedb_shared->self};

	if (nd_reader_left(&call->body) < CALL_HEADER_BYTES)
		return CALL_UNSUPPORTED;
	request.database = nd_read_u32(&call->body);
	request.table = nd_read_u64(&call->body);
	if (!store_request(&request, call->body.p, nd_reader_left(&call->body)))
		return CALL_FAILED;
	wake_worker();
	return CALL_OK;
}
