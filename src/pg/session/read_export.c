/*
 * read_export.c: makes an exported snapshot carry its cluster snapshot.
 *
 * pg_export_snapshot() writes a file that describes this node's tables. The view is appended to that
 * file. PostgreSQL ignores what follows its own fields, and removes the file when the exporting
 * transaction ends. The importer keeps the cluster snapshot open by itself, and has its branches
 * take their snapshots at once, so that it can read however late it likes.
 *
 * Invariant: an importer that finds no view cannot read remote groups (40001).
 */
#include "read_partial.h"

#include "remote/view.h"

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

static void append_view(const char *path, const ReadView *view, Snapshot snapshot)
{
	StringInfoData out;
	FILE *file;

	initStringInfo(&out);
	appendStringInfoString(&out, VIEW_MARKER);
	pq_sendint64(&out, cluster_snapshot_number(view->cluster));
	pq_sendint64(&out, view->change_count);
	pq_sendint32(&out, view->group_count);
	remote_view_send_groups(&out, view->local);
	send_running(&out, snapshot);
	cluster_snapshot_encode(&out, view->cluster);
	file = AllocateFile(path, PG_BINARY_A);
	if (file == NULL || fwrite(out.data, out.len, 1, file) != 1 || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write to file \"%s\": %m", path)));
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

/* Returns false if the file is gone or has no view. */
static bool read_appended_view(const char *name, StringInfo in)
{
	FILE *file = AllocateFile(psprintf(EXPORT_DIRECTORY "/%s", name), PG_BINARY_R);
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
	Bitmapset *covered = NULL;
	StringInfoData in;
	MemoryContext caller;
	ReadView *view;

	/* The transaction's end releases the imported snapshot, which only keeps the original open. */
	if (!read_appended_view(name, &in) ||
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
	read_partial_set_transaction_view(view);
	read_order_note_node(READ_MANY_NODES);
	for (NdGroupId group = 1; group < view->group_count; group++)
		if (cluster_snapshot_covers(view->cluster, group))
			covered = bms_add_member(covered, (int) group);
	read_remote_pin(view, covered);
}
