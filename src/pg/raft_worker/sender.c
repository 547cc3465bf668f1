/*
 * sender.c: the process that sends a copy of this server to another node while this server stays in
 * service.
 *
 * The copy is a base backup: the files as they are, then the WAL from the start to the end of the
 * backup. A temporary replication slot retains that WAL. The slot and the backup both end with this
 * process. PostgreSQL stops when its WAL disk is full, so the copy is aborted before that.
 *
 * The sender opens its own connection to the receiver's node port, so that files pass through
 * neither its raft worker nor the nodes' Raft connection. It resends unanswered messages until the
 * receiver has been silent for COPY_PATIENCE_MS, so a chunk may arrive twice.
 */
#include "raft_worker/sender.h"
#include "state/worker/background.h"
#include "util/malloc_policy.h"

#include "state/replica/automatic_moves.h"
#include "state/member/node_keys.h"
#include "state/commit/order_gaps.h"
#include "state/worker/libraries.h"
#include "shmem.h"
#include "transport/transport.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xlogreader.h"
#include "access/xlogutils.h"
#include "catalog/pg_control.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands_xlog.h"
#include "commands/tablespace.h"
#include "miscadmin.h"
#include "postmaster/bgwriter.h"
#include "replication/slot.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

#define ANSWER_MS 20000
#define RESEND_MS 500
#define SMALL_COPY_BYTES (256 << 20) /* too short to disturb clients */
#define SLOT_NAME "nodedb_copy"
#define ROOM_SEGMENTS 16 /* abort if fewer WAL segments fit on the disk ... */
#define KEPT_SEGMENTS 4	 /* ... and the copy retains at least this many */

typedef struct Message
{
	NdBuf bytes;
	uint64 id;		   /* 0: free */
	bool asked;		   /* sent, and awaiting the answer */
	TimestampTz again; /* when to resend it otherwise */
} Message;

static Transport *transport = NULL;
static Message window[COPY_WINDOW];
static Message *filling = NULL;
static uint64 last_id = 0;
static uint64 total = 0;
static TimestampTz answered_at;
static TimestampTz next_send_at;			  /* when the rate allows the next message */
static char refusal[WIRE_COPY_TEXT_MAX + 64]; /* the receiver's reason to refuse, or empty */

/* ---- messages ---- */

static void on_answer(void *ctx, uint64_t id, bool ok, const uint8_t *data, size_t len)
{
	Message *m = NULL;
	WireCopyMessage answer;
	NdReader rest;

	for (int i = 0; i < COPY_WINDOW; i++)
		if (window[i].id == id)
			m = &window[i];
	if (m == NULL)
		return;
	m->asked = false;
	m->again = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), RESEND_MS);
	if (!ok)
	{
		copy_trouble(&copy_shared->out, "node %u does not answer", copy_shared->out.peer);
		return;
	}
	if (wire_copy_get(data, len, &answer, &rest) != ND_OK || answer.kind != WIRE_COPY_ANSWER)
	{
		strlcpy(refusal, "its version of nodedb does not support this copy protocol",
				sizeof(refusal));
		return;
	}
	if (answer.verdict == WIRE_COPY_OVER)
	{
		strlcpy(refusal, answer.text, sizeof(refusal));
		return;
	}
	answered_at = GetCurrentTimestamp();
	if (answer.verdict == WIRE_COPY_LATER)
	{
		copy_trouble(&copy_shared->out, "%s", answer.text);
		return;
	}
	copy_moved(&copy_shared->out, m->bytes.len, total);
	m->id = 0;
}

static void on_refused(void *ctx, const char *address, const char *text)
{
	copy_trouble(&copy_shared->out, "connection with %s refused: %s", address, text);
}

static void on_log(void *ctx, int level, const char *text)
{
	elog(level >= 2 ? WARNING : DEBUG1, "nodedb copy sender: %s", text);
}

static void send_message(Message *m)
{
	NdStatus status = transport->ops->request(transport, copy_shared->out_address, m->id,
											  m->bytes.data, m->bytes.len, ANSWER_MS);

	if (status != ND_OK && status != ND_BUSY && status != ND_NOMEM)
		elog(ERROR, "nodedb: could not send a message of %zu bytes: %s", m->bytes.len,
			 nd_status_text(status));
	m->asked = status == ND_OK;
	m->again = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), RESEND_MS);
}

/* The WAL that is kept for the copy must not fill the disk. */
static void check_wal_disk(TimestampTz now)
{
	static TimestampTz checked_at = 0;
	uint64 kept;
	uint64 room;

	if (MyReplicationSlot == NULL || !TimestampDifferenceExceeds(checked_at, now, 500))
		return;
	checked_at = now;
	kept = GetXLogWriteRecPtr() - MyReplicationSlot->data.restart_lsn;
	room = copy_free_bytes("pg_wal");
	if (kept < (uint64) KEPT_SEGMENTS * wal_segment_size ||
		room >= (uint64) ROOM_SEGMENTS * wal_segment_size)
		return;
	ReplicationSlotRelease();
	ReplicationSlotDrop(SLOT_NAME, true);
	/* The checkpoint removes the WAL that is no longer needed. */
	RequestCheckpoint(CHECKPOINT_IMMEDIATE | CHECKPOINT_FORCE);
	ereport(ERROR, (errcode(ERRCODE_DISK_FULL),
					errmsg("the sender's WAL disk has only %lld MB left, and %lld MB of WAL were "
						   "retained for the copy",
						   (long long) (room >> 20), (long long) (kept >> 20))));
}

/* The cluster may start to require TLS, or remove the receiver, during a copy. */
static void update_trust(void)
{
	const NodedbShared *s = nodedb_shared;
	TransportTrust trust = {0};

	LWLockAcquire(s->status_lock, LW_SHARED);
	trust.require_tls = node_keys->tls_required;
	trust.n_members = s->n_members;
	for (uint32 i = 0; i < s->n_members; i++)
	{
		trust.members[i].node = s->members[i].node;
		memcpy(trust.members[i].fingerprint, s->members[i].key.bytes, WIRE_KEY_BYTES);
	}
	LWLockRelease(s->status_lock);
	transport->ops->set_trust(transport, &trust);
}

/* Process interrupts and answers, and resend the messages that are due. */
static void process_events(void)
{
	TimestampTz now;

	CHECK_FOR_INTERRUPTS();
	background_reload_config();
	update_trust();
	transport->ops->poll(transport);
	if (refusal[0] != '\0')
		ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED),
						errmsg("node %u refused the copy: %s", copy_shared->out.peer, refusal)));
	now = GetCurrentTimestamp();
	check_wal_disk(now);
	for (int i = 0; i < COPY_WINDOW; i++)
		if (window[i].id != 0 && &window[i] != filling && !window[i].asked &&
			now >= window[i].again)
			send_message(&window[i]);
	if (TimestampDifferenceExceeds(answered_at, now, COPY_PATIENCE_MS))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("node %u has not responded for %d s", copy_shared->out.peer,
							   COPY_PATIENCE_MS / 1000)));
}

static void wait_a_moment(long ms)
{
	(void) WaitLatchOrSocket(MyLatch,
							 WL_LATCH_SET | WL_SOCKET_READABLE | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH,
							 transport->ops->fd(transport), ms, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
}

/* Wait until nodedb.copy_rate allows another message. */
static void throttle(size_t bytes)
{
	TimestampTz now = GetCurrentTimestamp();

	/* process_events() may reload the setting. */
	while (nodedb_copy_rate != 0 && now < next_send_at)
	{
		wait_a_moment(Min(TimestampDifferenceMilliseconds(now, next_send_at) + 1, 1000));
		process_events();
		now = GetCurrentTimestamp();
	}
	if (nodedb_copy_rate == 0)
		return;
	next_send_at = now + (TimestampTz) (bytes * USECS_PER_SEC / ((uint64) nodedb_copy_rate << 10));
}

static void begin_message(WireCopyKind kind)
{
	WireCopyMessage head = {.kind = kind, .node = nodedb_shared->self, .total = total};

	while (filling == NULL)
	{
		process_events();
		for (int i = 0; i < COPY_WINDOW && filling == NULL; i++)
			if (window[i].id == 0)
				filling = &window[i];
		if (filling == NULL)
			wait_a_moment(100);
	}
	memcpy(head.key, copy_shared->out_key, sizeof(head.key));
	filling->id = ++last_id;
	filling->asked = false;
	nd_buf_reset(&filling->bytes);
	wire_copy_put(&filling->bytes, &head);
}

static void end_message(void)
{
	Message *m = filling;

	if (m == NULL)
		return;
	if (m->bytes.failed)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	throttle(m->bytes.len);
	filling = NULL;
	send_message(m);
}

void sender_put(const WireCopyPiece *piece)
{
	size_t need = strlen(piece->path) + 32 + (piece->kind == WIRE_COPY_DATA ? piece->len : 0);

	if (filling != NULL && filling->bytes.len + need > COPY_MESSAGE_BYTES)
		end_message();
	if (filling == NULL)
		begin_message(WIRE_COPY_PIECES);
	wire_copy_put_piece(&filling->bytes, piece);
}

void sender_flush(void)
{
	end_message();
	for (int i = 0; i < COPY_WINDOW; i++)
		while (window[i].id != 0)
		{
			process_events();
			if (window[i].id != 0)
				wait_a_moment(100);
		}
}

/* ---- the backup ---- */

static void connect_to_receiver(void)
{
	TransportConfig config = {.cluster_id = nodedb_shared->cluster_id,
							  .tls_cert_file =
								  nodedb_tls_cert_file[0] ? nodedb_tls_cert_file : NULL,
							  .tls_key_file = nodedb_tls_key_file[0] ? nodedb_tls_key_file : NULL,
							  .tls_ca_file = nodedb_tls_ca_file[0] ? nodedb_tls_ca_file : NULL,
							  .send_queue_bytes_max = 16 << 20,
							  .grpc = nodedb_transport == TRANSPORT_GRPC,
							  .grpc_library = libraries_lasting_path("nodedb_grpc"),
							  .keepalive_ms = 1000,
							  .node_key_file = node_keys_path()};
	TransportCallbacks callbacks = {.answer = on_answer, .refused = on_refused, .log = on_log};
	char error[256] = "";

	if (transport_tcp_create(&config, &callbacks, &transport, error, sizeof(error)) != ND_OK)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("could not prepare a connection: %s", error)));
	update_trust();
	for (int i = 0; i < COPY_WINDOW; i++)
		nd_buf_init(&window[i].bytes);
	answered_at = next_send_at = GetCurrentTimestamp();
}

/*
 * Send each group's copy checkpoint, from which the receiver's log continues. The backup ends
 * later, so its WAL contains everything that was durable in the tables when the raft worker wrote
 * the checkpoint.
 */
static void send_seeds(void)
{
	for (NdGroupId g = 1; g < pg_atomic_read_u32(&nodedb_shared->n_groups); g++)
	{
		dsm_segment *segment;
		char name[MAXPGPATH];

		copy_shared->seed_group = g;
		pg_write_barrier();
		pg_atomic_write_u32(&copy_shared->seed_state, COPY_SEED_WANTED);
		while (pg_atomic_read_u32(&copy_shared->seed_state) != COPY_SEED_GIVEN)
		{
			process_events();
			wait_a_moment(20);
		}
		pg_read_barrier();
		segment = copy_shared->seed == DSM_HANDLE_INVALID ? NULL : dsm_attach(copy_shared->seed);
		if (segment == NULL)
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("group %u is not operational on this node", g)));
		snprintf(name, sizeof(name), "%s%u", COPY_SEED_FILE, g);
		sender_bytes(name, dsm_segment_address(segment), copy_shared->seed_len);
		dsm_detach(segment);
		pg_atomic_write_u32(&copy_shared->seed_state, COPY_SEED_NONE);
	}
}

/*
 * The backup is a snapshot of this node, and `clock` was read before it ended. Its WAL can contain a
 * commit whose gap has opened after the files were sent.
 */
static void send_order_gaps(uint64 clock)
{
	for (NdGroupId g = 1; g < pg_atomic_read_u32(&nodedb_shared->n_groups); g++)
		if (order_gaps_closed_at(g) > clock)
			sender_bytes(psprintf(ORDER_GAP_FILE "%u", g), "", 0);
}

static void keep_wal(void)
{
	pg_create_temporary_slot(SLOT_NAME);
	ReplicationSlotReserveWal();
	ReplicationSlotMarkDirty();
	ReplicationSlotSave();
}

/* Send the complete WAL segments from `from` to `to`. Recovery reads nothing after `to`. */
static void send_wal(XLogRecPtr from, XLogRecPtr to, TimeLineID timeline)
{
	XLogSegNo segment;
	XLogSegNo last;

	XLByteToSeg(from, segment, wal_segment_size);
	XLByteToPrevSeg(to, last, wal_segment_size);
	for (; segment <= last; segment++)
	{
		char name[MAXFNAMELEN];
		char path[MAXPGPATH];

		XLogFileName(name, timeline, segment, wal_segment_size);
		snprintf(path, sizeof(path), "pg_wal/%s", name);
		if (!sender_file(path, path))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("the sender no longer retains the WAL that the copy needs"),
							errhint("Increase max_slot_wal_keep_size.")));
	}
}

/*
 * Replaying CREATE TABLESPACE would make the receiver write to a path of this machine. Replaying
 * CREATE DATABASE with STRATEGY file_copy would copy the template as it was sent, which may include
 * later changes.
 */
static void check_wal(XLogRecPtr from, XLogRecPtr to)
{
	List *file_copies = NIL;
	XLogReaderState *reader = XLogReaderAllocate(wal_segment_size, NULL,
												 XL_ROUTINE(.page_read = read_local_xlog_page,
															.segment_open = wal_segment_open,
															.segment_close = wal_segment_close),
												 NULL);

	if (reader == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	XLogFlush(to);
	XLogBeginRead(reader, from);
	for (uint32 records = 0; reader->EndRecPtr < to; records++)
	{
		char *error = NULL;

		if (records % 10000 == 0)
			process_events();
		if (XLogReadRecord(reader, &error) == NULL)
			ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
							errmsg("could not read WAL: %s", error != NULL ? error : "no record")));
		if (XLogRecGetRmid(reader) == RM_TBLSPC_ID &&
			(XLogRecGetInfo(reader) & ~XLR_INFO_MASK) == XLOG_TBLSPC_CREATE)
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("a tablespace was created during the copy")));
		if (XLogRecGetRmid(reader) == RM_DBASE_ID &&
			(XLogRecGetInfo(reader) & ~XLR_INFO_MASK) == XLOG_DBASE_CREATE_FILE_COPY)
		{
			const xl_dbase_create_file_copy_rec *record = (void *) XLogRecGetData(reader);

			if (record->src_db_id != record->db_id && record->src_db_id != Template0DbOid)
				file_copies = lappend_oid(file_copies, record->db_id);
		}
	}
	XLogReaderFree(reader);
	sender_check_databases(file_copies);
}

/* pg_control is overwritten in place, so read it under its lock. */
static void send_control(void)
{
	char data[PG_CONTROL_FILE_SIZE];
	ssize_t n;
	int fd;

	LWLockAcquire(ControlFileLock, LW_SHARED);
	fd = OpenTransientFile(XLOG_CONTROL_FILE, O_RDONLY | PG_BINARY);
	n = fd < 0 ? -1 : read(fd, data, sizeof(data));
	LWLockRelease(ControlFileLock);
	if (n != sizeof(data))
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not read file \"%s\": %m", XLOG_CONTROL_FILE)));
	CloseTransientFile(fd);
	sender_bytes(XLOG_CONTROL_FILE, data, sizeof(data));
}

static void send_copy(void)
{
	PG_BACKUP backup = pg_backup_new();
	char *label;
	StringInfo tablespaces = makeStringInfo();
	List *list = NIL;
	TimeLineID timeline;
	XLogRecPtr from;
	XLogRecPtr to;
	uint64 gap_clock;

	keep_wal();
	register_persistent_abort_backup_handler();
	pg_begin_backup(backup, from, &timeline, &list, tablespaces);
	copy_step(&copy_shared->out, COPY_FILES);
	total = sender_files(true, from);
	if (total > SMALL_COPY_BYTES)
		copy_stand_back();
	(void) sender_files(false, from);
	send_seeds();
	send_control();
	/* Ending this backup removes the record of the last real one. */
	(void) copy_backup_is_needed();
	gap_clock = order_gaps_clock();
	pg_end_backup(backup, to, &timeline);
	send_order_gaps(gap_clock);
	copy_step(&copy_shared->out, COPY_WAL);
	send_wal(from, to, timeline);
	check_wal(from, to);
	label = pg_backup_label(backup);
	sender_bytes("backup_label", label, strlen(label));
	sender_flush();
	begin_message(WIRE_COPY_END);
	sender_flush();
}

/* Report the failure, so that the receiver does not have to wait for its timeout. */
static void report_failure(const char *why)
{
	WireCopyMessage m = {
		.kind = WIRE_COPY_END, .node = nodedb_shared->self, .verdict = WIRE_COPY_OVER};
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), 3000);
	NdBuf bytes;

	if (transport == NULL || refusal[0] != '\0')
		return;
	memcpy(m.key, copy_shared->out_key, sizeof(m.key));
	strlcpy(m.text, why, sizeof(m.text));
	nd_buf_init(&bytes);
	wire_copy_put(&bytes, &m);
	for (int i = 0; i < COPY_WINDOW; i++)
		window[i].id = 0;
	window[0].id = ++last_id;
	(void) transport->ops->request(transport, copy_shared->out_address, last_id, bytes.data,
								   bytes.len, 3000);
	nd_buf_free(&bytes);
	while (window[0].id != 0 && refusal[0] == '\0' && GetCurrentTimestamp() < end)
	{
		wait_a_moment(100);
		transport->ops->poll(transport);
	}
}

static void at_exit(int code, Datum arg)
{
	pg_atomic_write_u32(&copy_shared->seed_state, COPY_SEED_NONE);
	if (copy_shared->out.ended == 0)
		copy_end(&copy_shared->out, COPY_FAILED);
	if (transport != NULL)
		transport->ops->destroy(transport);
	transport = NULL;
}

void nodedb_copy_sender_main(Oid database, MemoryContext context)
{
	before_shmem_exit(at_exit, (Datum) 0);
	malloc_keep_memory(true);
	PG_TRY();
	{
		connect_to_receiver();
		send_copy();
		copy_end(&copy_shared->out, COPY_READY);
		ereport(LOG, (errmsg("nodedb has sent a copy of this server to node %u",
							 copy_shared->out.peer)));
	}
	PG_CATCH();
	{
		ErrorData *edata;

		MemoryContextSwitchTo(TopMemoryContext);
		edata = CopyErrorData();
		copy_trouble(&copy_shared->out, "%s", edata->message);
		report_failure(edata->message);
		PG_RE_THROW();
	}
	PG_END_TRY();
}
