/*
 * receiver.c: the process that receives another server's files into a staging directory.
 *
 * The raft worker passes on the messages from the node port. Each piece of a file carries its path
 * and offset, so receiving it twice is harmless.
 *
 * Invariants:
 * 1. Nothing is written outside directories that are named COPY_INCOMING, except by room.c.
 * 2. The file KEY identifies the copy and the current boot of this machine. Acknowledged data is at
 *    least in the kernel's cache, so a copy can resume after any crash except a machine crash.
 * 3. The file ALL means that every piece has arrived and the sender is no longer needed.
 */
#include "operate/copy/receiver.h"
#include "state/member/serving.h"
#include "state/worker/background.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/file_perm.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "port.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/latch_sleep.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "utils/memutils.h"

#define ALL_FILE COPY_INCOMING "/ALL"
#define BOOT_ID "/proc/sys/kernel/random/boot_id"

static uint64 expected = 0;

/* ---- files from an earlier attempt ---- */

static char *key_text(const uint8 key[WIRE_COPY_KEY_BYTES], NdNodeId peer)
{
	char boot[64] = "";
	char hex[2 * WIRE_COPY_KEY_BYTES + 1];
	FILE *file = AllocateFile(BOOT_ID, "r");

	if (file != NULL)
	{
		if (fgets(boot, sizeof(boot), file) == NULL)
			boot[0] = '\0';
		FreeFile(file);
	}
	for (int i = 0; i < WIRE_COPY_KEY_BYTES; i++)
		sprintf(hex + 2 * i, "%02x", key[i]);
	return psprintf("%s %u %s", hex, peer, boot);
}

/* The line from key_text() that is stored in KEY, or an empty string. */
static char *read_key_file(void)
{
	char line[256] = "";
	FILE *file = AllocateFile(COPY_KEY, "r");

	if (file != NULL)
	{
		if (fgets(line, sizeof(line), file) == NULL)
			line[0] = '\0';
		FreeFile(file);
	}
	return pstrdup(line);
}

CopyRest receiver_rest(uint8 key[WIRE_COPY_KEY_BYTES], NdNodeId *peer)
{
	char *here = read_key_file();
	unsigned byte;

	if (access(COPY_INCOMING, F_OK) != 0)
		return COPY_REST_NONE;
	*peer = 0;
	for (int i = 0; i < WIRE_COPY_KEY_BYTES; i++)
	{
		if (sscanf(here + Min(2 * i, (int) strlen(here)), "%2x", &byte) != 1)
			return COPY_REST_VOID;
		key[i] = (uint8) byte;
	}
	if (sscanf(here + 2 * WIRE_COPY_KEY_BYTES, " %u ", peer) != 1 ||
		strcmp(here, key_text(key, *peer)) != 0)
		return COPY_REST_VOID;
	return access(ALL_FILE, F_OK) == 0 ? COPY_REST_ALL : COPY_REST_SOME;
}

static void prepare_directory(void)
{
	char *key = key_text(copy_shared->in_key, copy_shared->in.peer);
	const char *problem;

	if (strcmp(read_key_file(), key) == 0)
		return;
	takeover_remove(COPY_REPLACED);
	takeover_remove(COPY_INCOMING);
	if (MakePGDirectory(COPY_INCOMING) != 0)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not create directory \"%s\": %m", COPY_INCOMING)));
	problem = takeover_trouble();
	if (problem != NULL)
	{
		copy_shared->failure = COPY_FAILURE_REFUSED;
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this server cannot receive a copy: %s", problem),
				 errhint("Correct the layout of the data directory, then call nodedb.rebuild().")));
	}
	copy_write_text(COPY_KEY, key);
}

/* ---- pieces ---- */

/* Returns NULL or an error message. */
static char *make_directory(const char *path)
{
	char *copy = pstrdup(path);

	/* pg_mkdir_p() modifies its argument. */
	return pg_mkdir_p(copy, pg_dir_create_mode) == 0 || errno == EEXIST
			   ? NULL
			   : psprintf("could not create directory \"%s\": %m", path);
}

static char *write_piece(const WireCopyPiece *p)
{
	char path[MAXPGPATH];
	char *problem = NULL;
	int fd;

	snprintf(path, sizeof(path), "%s/%s", COPY_INCOMING, p->path);
	if (p->kind == WIRE_COPY_DIRECTORY)
		return make_directory(path);
	fd = OpenTransientFile(path, O_CREAT | O_WRONLY | PG_BINARY);
	if (fd < 0 && errno == ENOENT)
	{
		char *parent = pstrdup(path);

		get_parent_directory(parent);
		problem = make_directory(parent);
		if (problem != NULL)
			return problem;
		fd = OpenTransientFile(path, O_CREAT | O_WRONLY | PG_BINARY);
	}
	if (fd < 0)
		return psprintf("could not create file \"%s\": %m", path);
	errno = 0;
	if (p->kind == WIRE_COPY_HOLE
			? ftruncate(fd, (off_t) (p->offset + p->len)) != 0
			: pg_pwrite(fd, p->data, p->len, (off_t) p->offset) != (ssize_t) p->len)
	{
		if (errno == 0)
			errno = ENOSPC;
		problem = psprintf("could not write file \"%s\": %m", path);
	}
	/* Write back as data arrives, so that the final sync has little to do. */
	else if (p->kind == WIRE_COPY_DATA && p->len > 0 &&
			 (p->offset + p->len) % COPY_WRITE_BYTES == 0)
		copy_write_out(path, fd, (off_t) (p->offset + p->len - COPY_WRITE_BYTES), COPY_WRITE_BYTES);
	if (CloseTransientFile(fd) != 0 && problem == NULL)
		problem = psprintf("could not write file \"%s\": %m", path);
	return problem;
}

/* The copy must fit next to this server's files. Returns NULL or an error message. */
static char *check_free_space(uint64 total)
{
	uint64 there;

	if (total <= expected)
		return NULL;
	there = copy_free_bytes(COPY_INCOMING) + copy_shared->in.bytes;
	if (there < total + total / 20)
		return psprintf("the copy needs %lld MB, but the data directory's disk has %lld MB "
						"available",
						(long long) (total >> 20) + 1, (long long) (there >> 20));
	expected = total;
	return NULL;
}

static void answer_message(CopySlot *slot, WireCopyVerdict verdict, const char *text)
{
	slot->verdict = verdict;
	strlcpy(slot->text, text != NULL ? text : "", sizeof(slot->text));
	if (text != NULL)
		copy_trouble(&copy_shared->in, "%s", text);
	pg_write_barrier();
	pg_atomic_write_u32(&slot->state, COPY_SLOT_DONE);
	nodedb_wake(&nodedb_shared->raft_latch);
}

/* Returns true if this was the last message of the copy. */
static bool process_message(CopySlot *slot)
{
	WireCopyMessage m;
	WireCopyPiece p;
	NdReader pieces;
	char *problem;
	NdStatus status = wire_copy_get(slot->data, slot->len, &m, &pieces);

	if (status == ND_OK && m.kind == WIRE_COPY_END && m.verdict != WIRE_COPY_OK)
	{
		answer_message(slot, WIRE_COPY_OK, NULL);
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("node %u could not send the copy: %s", m.node, m.text)));
	}
	if (status == ND_OK && m.kind == WIRE_COPY_END)
	{
		copy_write_text(ALL_FILE, "");
		answer_message(slot, WIRE_COPY_OK, NULL);
		return true;
	}
	problem = check_free_space(m.total);
	while (status == ND_OK && problem == NULL &&
		   (status = wire_copy_get_piece(&pieces, &p)) == ND_OK)
		problem = write_piece(&p);
	copy_shared->waits_for_room = problem != NULL;
	copy_moved(&copy_shared->in, 0, m.total);
	if (problem != NULL)
		answer_message(slot, WIRE_COPY_LATER, problem);
	else if (status != ND_NOTFOUND)
		answer_message(slot, WIRE_COPY_OVER, "could not decode a message of the copy");
	else
	{
		copy_step(&copy_shared->in, COPY_FILES);
		copy_moved(&copy_shared->in, slot->len, m.total);
		answer_message(slot, WIRE_COPY_OK, NULL);
		STOP_EVENT("copy-files");
	}
	return false;
}

static void receive_all_files(CopySlot *slots)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb copy", ALLOCSET_DEFAULT_SIZES);
	MemoryContext old = MemoryContextSwitchTo(context);
	TimestampTz received_at = GetCurrentTimestamp();
	bool all = access(ALL_FILE, F_OK) == 0;

	while (!all)
	{
		CHECK_FOR_INTERRUPTS();
		for (int i = 0; i < COPY_SLOTS && !all; i++)
		{
			if (pg_atomic_read_u32(&slots[i].state) != COPY_SLOT_TAKEN)
				continue;
			pg_read_barrier();
			all = process_message(&slots[i]);
			received_at = GetCurrentTimestamp();
			MemoryContextReset(context);
		}
		if (all)
			break;
		if (TimestampDifferenceExceeds(received_at, GetCurrentTimestamp(), COPY_PATIENCE_MS))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("node %u has sent nothing for %d s", copy_shared->in.peer,
								   COPY_PATIENCE_MS / 1000)));
		latch_wait(1000, PG_WAIT_EXTENSION);
	}
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
}

/* ---- the process ---- */

static void enter_state(CopyInState state)
{
	pg_write_barrier();
	pg_atomic_write_u32(&copy_shared->in_state, state);
	nodedb_wake(&nodedb_shared->raft_latch);
}

static void await_approval(void)
{
	while (pg_atomic_read_u32(&copy_shared->in_state) != COPY_IN_APPROVED)
	{
		CHECK_FOR_INTERRUPTS();
		latch_wait(1000, PG_WAIT_EXTENSION);
	}
}

static void at_exit(int code, Datum arg)
{
	copy_shared->receiver_pgprocno = -1;
	copy_shared->waits_for_room = false;
	if (pg_atomic_read_u32(&copy_shared->in_state) != COPY_IN_SEALED)
	{
		copy_end(&copy_shared->in, COPY_FAILED);
		enter_state(COPY_IN_FAILED);
	}
}

void nodedb_copy_receiver_main(Oid database, MemoryContext context)
{
	dsm_segment *segment;

	if (serving_check().ready) /* otherwise it has no clients to yield to */
		copy_stand_back();
	MemoryContextSwitchTo(TopMemoryContext); /* the process ends with the copy */
	before_shmem_exit(at_exit, (Datum) 0);
	PG_TRY();
	{
		receiver_refuse_own();
		segment = dsm_attach(copy_shared->in_slots);
		if (segment == NULL)
			elog(ERROR, "nodedb: the raft worker has canceled this copy");
		if (copy_shared->discards_tables)
			receiver_discard_tables();
		prepare_directory();
		if (copy_shared->keeps_objects)
			(void) unlink(COPY_MAY_DISCARD);
		else
			copy_write_text(COPY_MAY_DISCARD, "");
		copy_shared->receiver_pgprocno = pg_procno(MyProc);
		if (access(ALL_FILE, F_OK) != 0)
			enter_state(COPY_IN_FILES);
		receive_all_files(dsm_segment_address(segment));
		enter_state(COPY_IN_ALL);
		STOP_EVENT("copy-all");
		receiver_make_ready();
		enter_state(COPY_IN_READY);
		STOP_EVENT("copy-ready");
		await_approval();
		receiver_refuse_own(); /* objects may have been created meanwhile */
		receiver_compare_objects();
		receiver_seal();
		STOP_EVENT("copy-sealed");
		copy_end(&copy_shared->in, COPY_READY);
		enter_state(COPY_IN_SEALED);
	}
	PG_CATCH();
	{
		ErrorData *edata;

		MemoryContextSwitchTo(TopMemoryContext);
		edata = CopyErrorData();
		copy_trouble(&copy_shared->in, "%s", edata->message);
		copy_failure_describe(edata);
		/* The next attempt has another key, so these files would only occupy the disk. */
		if (takeover_abandoned() == NULL)
			takeover_remove(COPY_INCOMING);
		PG_RE_THROW();
	}
	PG_END_TRY();
}

/*
 * Remove the files that a copy has replaced. This runs once the node has caught up. If its `extra`
 * is true, remove a partial copy that is no longer needed instead.
 */
void nodedb_copy_cleaner_main(Oid database, MemoryContext context)
{
	copy_stand_back();
	takeover_remove(MyBgworkerEntry->bgw_extra[0] != 0 ? COPY_INCOMING : COPY_REPLACED);
}
