/*
 * read_export.c: makes an exported snapshot carry its cluster snapshot.
 *
 * pg_export_snapshot() writes a file that describes this node's tables. The view is appended to that
 * file. PostgreSQL ignores what follows its own fields, and removes the file when the exporting
 * transaction ends. The importer keeps the cluster snapshot open by itself.
 *
 * A replica can materialize the snapshot only for nodedb.snapshot_history commits, but the workers of
 * pg_dump import it much later than their leader has locked the tables. So whenever a branch of the
 * exporter or of an importer has been told to materialize groups, a *loan* is appended to the file.
 * A later importer reads those groups on the same node, where its branch copies the snapshot.
 *
 * Invariants:
 * 1. An importer that finds no view cannot read remote groups (40001).
 * 2. A loan is appended with one write. An importer ignores an incomplete one at the file's end.
 * 3. A loan whose branch has ended is harmless, because the borrowing branch checks that.
 */
#include "read_partial.h"

#include "scale/remote/view.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "storage/fd.h"
#include "storage/proc.h"
#include "utils/snapmgr.h"

#define EXPORT_DIRECTORY "pg_snapshots"
#define VIEW_MARKER "nodedb:1\n" /* the number is the format of what follows */

static LocalTransactionId exporting_lxid = InvalidLocalTransactionId;
static int exported_count; /* files of that transaction that have their view */

void read_export_expect(void)
{
	if (exporting_lxid != pg_lxid(MyProc))
		exported_count = 0;
	exporting_lxid = pg_lxid(MyProc);
}

/* Returns silently if the exporter has ended and removed the file. */
static void append_to_file(const char *path, const StringInfoData *out)
{
	int file = OpenTransientFile(path, O_WRONLY | O_APPEND | PG_BINARY);

	if (file < 0 && errno == ENOENT)
		return;
	if (file >= 0)
		errno = ENOSPC; /* a short write does not set it */
	if (file < 0 || write(file, out->data, out->len) != out->len || CloseTransientFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write to file \"%s\": %m", path)));
}

static void remember_file(ReadView *view, const char *path)
{
	MemoryContext caller = MemoryContextSwitchTo(view->memory);

	view->files = lappend(view->files, pstrdup(path));
	MemoryContextSwitchTo(caller);
}

/* ---- loans ---- */

static SnapshotLoan *add_loan(ReadView *view, NdNodeId node, const Bitmapset *groups, StringInfo in)
{
	int len = in->len - in->cursor;
	MemoryContext caller = MemoryContextSwitchTo(view->memory);
	SnapshotLoan *loan = palloc0(sizeof(SnapshotLoan) + len);

	loan->node = node;
	loan->groups = bms_copy(groups);
	loan->len = len;
	pq_copymsgbytes(in, loan->bytes, len);
	view->loans = lappend(view->loans, loan);
	MemoryContextSwitchTo(caller);
	return loan;
}

/* A 32-bit length, and then the node, the groups and the branch's bytes. */
static void send_loan(StringInfo out, const SnapshotLoan *loan)
{
	StringInfoData record;

	initStringInfo(&record);
	pq_sendint32(&record, loan->node);
	remote_view_send_groups(&record, loan->groups);
	pq_sendbytes(&record, loan->bytes, loan->len);
	pq_sendint32(out, (uint32) record.len);
	pq_sendbytes(out, record.data, record.len);
	pfree(record.data);
}

static void receive_loans(ReadView *view, StringInfo in)
{
	while (in->len - in->cursor >= (int) sizeof(uint32))
	{
		StringInfoData record = {.len = (int) pq_getmsgint(in, 4)};
		NdNodeId node;
		Bitmapset *groups;

		if (record.len > in->len - in->cursor)
			return;
		record.data = (char *) pq_getmsgbytes(in, record.len);
		node = pq_getmsgint(&record, 4);
		groups = remote_view_receive_groups(&record);
		(void) add_loan(view, node, groups, &record);
	}
}

const SnapshotLoan *read_export_find_loan(const ReadView *view, NdGroupId group, NdNodeId node)
{
	ListCell *cell;

	foreach (cell, view->loans)
	{
		const SnapshotLoan *loan = lfirst(cell);

		if (!loan->is_own && (node == 0 || loan->node == node) &&
			bms_is_member((int) group, loan->groups))
			return loan;
	}
	return NULL;
}

void read_export_lend(ReadView *view, NdNodeId node, const Bitmapset *groups, StringInfo reply)
{
	SnapshotLoan *loan;
	StringInfoData out;
	ListCell *cell;

	if (reply->cursor == reply->len)
		return;
	loan = add_loan(view, node, groups, reply);
	loan->is_own = true;
	initStringInfo(&out);
	send_loan(&out, loan);
	foreach (cell, view->files)
		append_to_file(lfirst(cell), &out);
	pfree(out.data);
}

/* ---- exporting ---- */

static void send_xids(StringInfo out, const TransactionId *xids, int count)
{
	for (int i = 0; i < count; i++)
		pq_sendint32(out, xids[i]);
}

/*
 * A snapshot in a standby's form has all its transactions in subxip, which PostgreSQL's own format
 * can lose. It also adds the exporter to xip, which such a snapshot ignores.
 */
static void send_running(StringInfo out, Snapshot snapshot)
{
	TransactionId own = GetTopTransactionIdIfAny();
	TransactionId *children;
	int child_count = xactGetCommittedChildren(&children);

	pq_sendbyte(out, snapshot->takenDuringRecovery);
	if (!snapshot->takenDuringRecovery)
		return;
	pq_sendint32(out, (uint32) (snapshot->subxcnt + child_count + TransactionIdIsValid(own)));
	send_xids(out, snapshot->subxip, snapshot->subxcnt);
	send_xids(out, children, child_count);
	send_xids(out, &own, TransactionIdIsValid(own));
}

static void append_view(const char *path, ReadView *view, Snapshot snapshot)
{
	StringInfoData out;
	ListCell *cell;

	initStringInfo(&out);
	appendStringInfoString(&out, VIEW_MARKER);
	pq_sendint64(&out, cluster_snapshot_number(view->cluster));
	pq_sendint64(&out, view->change_count);
	pq_sendint32(&out, view->group_count);
	remote_view_send_groups(&out, view->local);
	send_running(&out, snapshot);
	cluster_snapshot_encode(&out, view->cluster);
	foreach (cell, view->loans)
		send_loan(&out, lfirst(cell));
	append_to_file(path, &out);
	remember_file(view, path);
}

void read_export_after_run(QueryDesc *query)
{
	ReadView *view;
	char path[MAXPGPATH];

	if (exporting_lxid != pg_lxid(MyProc))
		return;
	view = read_view_of(query->snapshot);
	if (view == NULL || view->cluster == NULL || !view->all_groups)
		return;
	for (;;)
	{
		snprintf(path, sizeof(path), EXPORT_DIRECTORY "/%08X-%08X-%d", pg_vxid_backend(MyProc),
				 pg_lxid(MyProc), exported_count + 1);
		if (access(path, F_OK) != 0)
			return;
		view->hold_count++; /* until the transaction ends */
		append_view(path, view, query->snapshot);
		exported_count++;
	}
}

/* ---- importing ---- */

/* Returns false if the file is gone or has no view. */
static bool read_appended_view(const char *path, StringInfo in)
{
	FILE *file = AllocateFile(path, PG_BINARY_R);
	char buffer[BLCKSZ];
	const char *marker;
	size_t len;

	if (file == NULL)
		return false;
	initStringInfo(in);
	while ((len = fread(buffer, 1, sizeof(buffer), file)) > 0)
		appendBinaryStringInfo(in, buffer, (int) len);
	FreeFile(file);
	marker = strstr(in->data, VIEW_MARKER);
	if (marker != NULL)
		in->cursor = (int) (marker - in->data + strlen(VIEW_MARKER));
	return marker != NULL;
}

static void receive_running(StringInfo in)
{
	Snapshot snapshot = GetTransactionSnapshot();
	uint32 count;
	TransactionId *xids;

	if (!pq_getmsgbyte(in))
		return;
	count = pq_getmsgint(in, 4);
	xids = palloc(count * sizeof(TransactionId));
	for (uint32 i = 0; i < count; i++)
		xids[i] = pq_getmsgint(in, 4);
	snapshot->subxip = xids;
	snapshot->subxcnt = (int32) count;
}

void read_export_import(const char *name)
{
	const char *path = psprintf(EXPORT_DIRECTORY "/%s", name);
	StringInfoData in;
	MemoryContext caller;
	ReadView *view;

	/* The transaction's end releases the imported snapshot, which only keeps the original open. */
	if (!read_appended_view(path, &in) ||
		cluster_snapshot_import((uint64) pq_getmsgint64(&in)) == NULL)
		return;
	view = read_view_create(&exporting_lxid);
	caller = MemoryContextSwitchTo(view->memory);
	view->all_groups = true;
	view->change_count = (uint64) pq_getmsgint64(&in);
	view->group_count = pq_getmsgint(&in, 4);
	view->local = remote_view_receive_groups(&in);
	receive_running(&in);
	MemoryContextSwitchTo(caller);
	view->cluster = cluster_snapshot_decode(&in);
	receive_loans(view, &in);
	remember_file(view, path);
	read_partial_set_transaction_view(view);
	read_order_note_node(READ_MANY_NODES);
}
