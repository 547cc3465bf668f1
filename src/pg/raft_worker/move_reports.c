/*
 * move_reports.c: exchanges the movers' progress between nodes (move_reports.h).
 *
 * A report is a message of WIRE_SERVICE_MOVES: u32 group, u32 source node, u32 tables done, u32
 * tables in total, u64 bytes done, u64 bytes in total, the error as varint length and bytes, and
 * since 0.7 u32 blocked PID. A receiver ignores further bytes. Reports are repeated, so one that is
 * lost does no harm.
 */
#include "move_reports.h"

#include "state/replica/move_state.h"
#include "node/messages.h"
#include "worker.h"

#include "utils/timestamp.h"

#define REPORT_MS 500

static uint64 send_at = 0;

static void store_report(const MoveReport *report)
{
	MoveReport *place = &move_shared->reports[0];

	for (int i = 0; i < MOVE_REPORTS; i++)
	{
		MoveReport *other = &move_shared->reports[i];
		bool is_same = other->node == report->node && other->group == report->group;

		if (is_same || other->received_at < place->received_at)
			place = other;
		if (is_same)
			break;
	}
	SpinLockAcquire(&move_shared->lock);
	*place = *report;
	SpinLockRelease(&move_shared->lock);
}

static void receive_report(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	MoveReport report = {.node = from, .received_at = GetCurrentTimestamp()};
	NdReader reader;

	nd_reader_init(&reader, data, len);
	report.group = nd_read_u32(&reader);
	report.progress.source = nd_read_u32(&reader);
	report.progress.tables_done = nd_read_u32(&reader);
	report.progress.tables_total = nd_read_u32(&reader);
	report.progress.bytes_done = nd_read_u64(&reader);
	report.progress.bytes_total = nd_read_u64(&reader);
	if (!nd_read_text(&reader, report.progress.error, MOVE_ERROR_BYTES))
		return;
	report.progress.blocked_pid = nd_read_u32(&reader); /* 0 if the report ends before it */
	store_report(&report);
}

void move_reports_start(void)
{
	node_message_set_handler(rw.node, WIRE_SERVICE_MOVES, receive_report, NULL);
}

static void send_report(NdGroupId group)
{
	MoveProgress progress;
	NdBuf message;

	move_progress_get(group, &progress);
	nd_buf_init(&message);
	nd_buf_u32(&message, group);
	nd_buf_u32(&message, progress.source);
	nd_buf_u32(&message, progress.tables_done);
	nd_buf_u32(&message, progress.tables_total);
	nd_buf_u64(&message, progress.bytes_done);
	nd_buf_u64(&message, progress.bytes_total);
	nd_buf_text(&message, progress.error);
	nd_buf_u32(&message, progress.blocked_pid);
	/* Only this process writes the list of members. */
	for (uint32 i = 0; !message.failed && i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node != nodedb_shared->self)
			(void) node_message_send(rw.node, nodedb_shared->members[i].node, WIRE_SERVICE_MOVES,
									 message.data, message.len);
	nd_buf_free(&message);
}

void move_reports_send(uint64 now_ms)
{
	if (now_ms < send_at)
		return;
	send_at = now_ms + REPORT_MS;
	for (NdGroupId group = 2; group < raft_worker_groups(); group++)
		if (move_is_needed(group))
			send_report(group);
}
