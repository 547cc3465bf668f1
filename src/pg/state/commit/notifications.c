/*
 * notifications.c: the spool file and shared memory of notifications.h.
 *
 * The file is a ring of transactions, each a uint64 length followed by that many bytes. Writing
 * restarts at the beginning of the file once everything has been sent. The file has a temporary
 * file's name, so PostgreSQL removes it at startup.
 */
#include "notifications.h"

#include "state/worker/background.h"
#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "shmem.h"
#include "util/latch_sleep.h"

#include "access/xact.h"
#include "common/file_perm.h"
#include "common/file_utils.h" /* the folder of temporary files, from 16 on */
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/procarray.h"
#include "utils/backend_status.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#define FOLDER "base/" PG_TEMP_FILES_DIR
#define SPOOL FOLDER "/" PG_TEMP_FILE_PREFIX "_nodedb_notifications"
#define SPOOL_MAX ((uint64) 8 << 30) /* as much as PostgreSQL's own queue holds by default */
#define KEEP_BYTES ((Size) 16 << 20) /* a file or buffer above this size is not kept for reuse */
#define START_MS 10000
#define SETTLE_MS 200

/* One database's file. The first belongs to the home database, and the others are reused. */
typedef struct Spool
{
	Oid database;	   /* database ID; InvalidOid after the first spool means that it is unused */
	uint64 end;		   /* advanced by the process that holds the turnstile */
	uint64 sent;	   /* advanced by the notifier */
	uint32 generation; /* counts its reuses */
	int notifier_pid;
	Latch *latch;
	pg_atomic_uint32 active; /* sessions may be listening; at home, the notifier is running */
	pg_atomic_uint32 stuck;	 /* the notifier waits for PostgreSQL's queue */
} Spool;

typedef struct Listener
{
	pg_atomic_uint32 pid; /* 0: this slot's backend is not listening */
	const Spool *spool;
} Listener;

typedef struct Notifications
{
	slock_t lock;	  /* protects the spools' first five fields, and listeners' `spool` */
	uint32 spool_end; /* spools from here on have never been used */
	Spool spools[FLEXIBLE_ARRAY_MEMBER]; /* MaxBackends + 1, followed by a Listener for each slot */
} Notifications;

static Notifications *all = NULL;
static Listener *listeners = NULL;
static Spool *shared = NULL; /* this database's, as of the last find_spool() */
static uint32 generation;	 /* of `shared` at that time */
static bool sending = false; /* notifier: it has read notifications that are not marked as sent */
static int spool = -1;		 /* process life */

/*
 * The notifications of the entries that are being applied. This is not a StringInfo, because they
 * can exceed 1 GB, and because running out of memory for them must not stop the applier.
 */
static struct
{
	char *data; /* from malloc() */
	Size size;
	Size capacity;
	bool out_of_memory;	 /* some are missing */
	bool in_transaction; /* the next one belongs to the same transaction as the last */
	Size length_offset;	 /* of that transaction's length */
} collected;

static uint64 written = 0;	/* end of what this process has written for its commit; 0: nothing */
static uint64 read_end = 0; /* notifier: of what it has read last */

Size notifications_shmem_size(void)
{
	return offsetof(Notifications, spools) + (MaxBackends + 1) * (sizeof(Spool) + sizeof(Listener));
}

void notifications_shmem_init(void *at, bool found)
{
	all = at;
	listeners = (Listener *) &all->spools[MaxBackends + 1];
	if (found)
		return;
	memset(all, 0, notifications_shmem_size());
	SpinLockInit(&all->lock);
	all->spool_end = 1;
	for (int i = 0; i <= MaxBackends; i++)
	{
		pg_atomic_init_u32(&all->spools[i].active, 0);
		pg_atomic_init_u32(&all->spools[i].stuck, 0);
		pg_atomic_init_u32(&listeners[i].pid, 0);
	}
}

/* ---- the spools of databases ---- */

static bool is_home_spool(void)
{
	return shared == all->spools;
}

static bool has_listeners_locked(const Spool *candidate)
{
	for (int i = 0; i < MaxBackends; i++)
		if (listeners[i].spool == candidate && pg_atomic_read_u32(&listeners[i].pid) != 0)
			return true;
	return false;
}

static bool find_spool_locked(Oid database)
{
	for (uint32 i = 0; i < all->spool_end; i++)
		if (all->spools[i].database == database)
		{
			shared = &all->spools[i];
			generation = shared->generation;
			return true;
		}
	return false;
}

/* Set `shared`. Returns false if this database has no spool. */
static bool find_spool(void)
{
	Oid database = databases_current_id();
	bool found;

	SpinLockAcquire(&all->lock);
	found = find_spool_locked(database);
	SpinLockRelease(&all->lock);
	return found;
}

/* A spool that is in use has a process other than this one, so some spool is free. */
static void claim_spool_locked(Oid database)
{
	uint32 i = 1;

	while (i < (uint32) MaxBackends &&
		   (all->spools[i].notifier_pid != 0 || pg_atomic_read_u32(&all->spools[i].active) != 0))
		i++;
	all->spool_end = Max(all->spool_end, i + 1);
	shared = &all->spools[i];
	shared->database = database;
	shared->sent = shared->end = 0;
	generation = ++shared->generation;
}

static bool open_spool(void)
{
	static const Spool *opened = NULL;
	char path[MAXPGPATH] = SPOOL;

	if (spool >= 0 && opened == shared)
		return true;
	if (spool >= 0)
		close(spool);
	spool = -1;
	if (mkdir(FOLDER, pg_dir_create_mode) < 0 && errno != EEXIST)
		return false;
	if (!is_home_spool())
		snprintf(path, sizeof(path), SPOOL "_%d", (int) (shared - all->spools));
	spool = open(path, O_RDWR | O_CREAT | O_CLOEXEC, pg_file_create_mode);
	opened = shared;
	return spool >= 0;
}

/* Read or write `size` bytes at a position of the ring. */
static bool spool_io(bool writing, void *data, Size size, uint64 position)
{
	for (Size done = 0; done < size;)
	{
		uint64 offset = (position + done) % SPOOL_MAX;
		Size wanted = Min(size - done, SPOOL_MAX - offset);
		ssize_t n = writing ? pwrite(spool, (char *) data + done, wanted, (off_t) offset)
							: pread(spool, (char *) data + done, wanted, (off_t) offset);

		if (n > 0)
			done += n;
		else if (n == 0 || errno != EINTR)
			return false;
	}
	return true;
}

static bool is_listening(int slot)
{
	uint32 pid = pg_atomic_read_u32(&listeners[slot].pid);

	return pid != 0 && listeners[slot].spool == shared && nodedb_slots[slot].pid == (int) pid &&
		   BackendPidGetProc((int) pid) != NULL;
}

/* Invariant 2. */
static void end_listeners(const char *why)
{
	ereport(LOG, (errmsg("nodedb: terminating listening sessions: %s", why)));
	for (int i = 0; i < MaxBackends; i++)
		if (is_listening(i))
			kill(nodedb_slots[i].pid, SIGTERM);
}

/* ---- applier ---- */

void notifications_transaction(void)
{
	collected.in_transaction = false;
}

static void append_collected(const void *data, Size size)
{
	if (!collected.out_of_memory && collected.size + size > collected.capacity)
	{
		Size capacity = (collected.size + size) * 2;
		char *grown = realloc(collected.data, capacity);

		collected.out_of_memory = grown == NULL;
		if (grown == NULL)
			return;
		collected.data = grown;
		collected.capacity = capacity;
	}
	if (collected.out_of_memory)
		return;
	memcpy(collected.data + collected.size, data, size);
	collected.size += size;
}

void notifications_collect(const char *channel, const char *payload)
{
	uint64 length = 0;

	if (!collected.in_transaction)
	{
		collected.in_transaction = true;
		collected.length_offset = collected.size;
		append_collected(&length, sizeof(length));
	}
	append_collected(channel, strlen(channel) + 1);
	append_collected(payload, strlen(payload) + 1);
	if (collected.out_of_memory)
		return;
	length = collected.size - collected.length_offset - sizeof(length);
	memcpy(collected.data + collected.length_offset, &length, sizeof(length));
}

void notifications_write(void)
{
	uint64 sent;
	uint64 end;
	bool shrink;

	/* The listeners may have changed since the replay began. */
	if ((collected.size == 0 && !collected.out_of_memory) || !find_spool() ||
		pg_atomic_read_u32(&shared->active) == 0)
		return;
	if (collected.out_of_memory)
	{
		end_listeners("out of memory for notifications from other nodes");
		return;
	}
	SpinLockAcquire(&all->lock);
	shrink = shared->sent == shared->end && shared->end > KEEP_BYTES;
	if (shared->sent == shared->end)
		shared->sent = shared->end = 0;
	sent = shared->sent;
	end = shared->end;
	SpinLockRelease(&all->lock);
	if (end - sent + collected.size > SPOOL_MAX)
		end_listeners("notifications from other nodes were not delivered in time");
	else if (!open_spool() || (shrink && ftruncate(spool, 0) != 0) ||
			 !spool_io(true, collected.data, collected.size, end))
		end_listeners("notifications from other nodes could not be written to " SPOOL);
	else
		written = end + collected.size;
}

void notifications_publish(void)
{
	if (written != 0)
	{
		SpinLockAcquire(&all->lock);
		if (shared->generation == generation)
			shared->end = written;
		SpinLockRelease(&all->lock);
		if (is_home_spool())
			nodedb_wake(&shared->latch);
		else
			database_workers_wake(WORKER_NOTIFIER, MyDatabaseId, DATABASE_WORK_ANY);
	}
	notifications_forget();
}

void notifications_forget(void)
{
	written = 0;
	collected.size = 0;
	collected.in_transaction = collected.out_of_memory = false;
	if (collected.capacity > KEEP_BYTES)
	{
		free(collected.data);
		collected.data = NULL;
		collected.capacity = 0;
	}
}

/* ---- sessions ---- */

static void unlisten_at_exit(int code, Datum arg)
{
	notifications_unlisten();
}

static void register_listener(void)
{
	static bool registered = false;
	Listener *listener = &listeners[nodedb_my_slot() - nodedb_slots];
	Oid database = databases_current_id();

	if (!registered)
		before_shmem_exit(unlisten_at_exit, (Datum) 0);
	registered = true;
	SpinLockAcquire(&all->lock);
	if (!find_spool_locked(database))
		claim_spool_locked(database);
	listener->spool = shared;
	pg_atomic_write_u32(&listener->pid, MyProcPid);
	if (!is_home_spool())
		pg_atomic_write_u32(&shared->active, 1);
	SpinLockRelease(&all->lock);
}

void notifications_listen(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), START_MS);
	bool started = false;

	/* Register first, so that a notifier that exits meanwhile terminates this session too. */
	register_listener();
	pg_memory_barrier();
	if (pg_atomic_read_u32(&shared->active) != 0)
		return;
	while (pg_atomic_read_u32(&shared->active) == 0)
	{
		/* Keep trying, because parallel queries may briefly use all worker slots. */
		started = started || worker_start(WORKER_NOTIFIER, DATABASE_ID_HOME, NULL);
		if (GetCurrentTimestamp() > end && !started)
			ereport(ERROR,
					(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
					 errmsg("no background worker is available to deliver notifications from "
							"other nodes"),
					 errhint("Increase max_worker_processes and restart the server. With "
							 "nodedb.notify = local, a session receives only this node's "
							 "notifications.")));
		if (GetCurrentTimestamp() > end)
			ereport(ERROR,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("the process that delivers notifications from other nodes did not "
							"start"),
					 errhint("Try again in a moment, and see the server log.")));
		CHECK_FOR_INTERRUPTS();
		latch_wait(5, PG_WAIT_EXTENSION);
	}
}

void notifications_unlisten(void)
{
	Listener *listener = &listeners[nodedb_my_slot() - nodedb_slots];

	SpinLockAcquire(&all->lock);
	if (pg_atomic_exchange_u32(&listener->pid, 0) != 0 && !is_home_spool() &&
		!has_listeners_locked(shared))
		pg_atomic_write_u32(&shared->active, 0);
	SpinLockRelease(&all->lock);
}

void notifications_settle(void)
{
	TimestampTz end = 0;

	if (!find_spool())
		return;
	while (pg_atomic_read_u32(&shared->active) != 0 && pg_atomic_read_u32(&shared->stuck) == 0)
	{
		bool settled;

		SpinLockAcquire(&all->lock);
		settled = shared->sent == shared->end;
		SpinLockRelease(&all->lock);
		if (settled)
			return;
		if (end == 0)
			end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), SETTLE_MS);
		else if (GetCurrentTimestamp() > end)
			return;
		pg_usleep(50); /* all commits on this node are waiting, so poll often */
	}
}

/* ---- notifier ---- */

static void on_notifier_exit(int code, Datum arg)
{
	if (is_home_spool())
		pg_atomic_write_u32(&shared->active, 0);
	pg_memory_barrier();
	shared->latch = NULL;
	/* A successor could not know whether the last notifications were sent. */
	if (is_home_spool() || sending)
		end_listeners("the notifier is exiting");
	SpinLockAcquire(&all->lock);
	if (sending)
		shared->sent = shared->end;
	shared->notifier_pid = 0;
	SpinLockRelease(&all->lock);
}

bool notifications_attach(void)
{
	Oid database = databases_current_id();
	bool claimed;

	SpinLockAcquire(&all->lock);
	claimed = find_spool_locked(database) && shared->notifier_pid == 0;
	if (claimed)
		shared->notifier_pid = MyProcPid;
	SpinLockRelease(&all->lock);
	if (!claimed)
		return false;
	before_shmem_exit(on_notifier_exit, (Datum) 0);
	if (!open_spool())
		ereport(FATAL,
				(errcode_for_file_access(), errmsg("could not open file \"%s\": %m", SPOOL)));
	pg_atomic_write_u32(&shared->stuck, 0);
	if (!is_home_spool())
		return true;
	/* Discard what was written for the listeners of an earlier notifier. */
	SpinLockAcquire(&all->lock);
	shared->sent = shared->end;
	SpinLockRelease(&all->lock);
	shared->latch = MyLatch;
	pg_atomic_write_u32(&shared->active, 1);
	return true;
}

char *notifications_read(Size *size)
{
	uint64 at;
	uint64 end;
	uint64 length;
	char *data;

	SpinLockAcquire(&all->lock);
	at = shared->sent;
	end = shared->end;
	SpinLockRelease(&all->lock);
	if (at == end)
		return NULL;
	sending = true;
	if (!spool_io(false, &length, sizeof(length), at) || length > end - at - sizeof(length))
		ereport(FATAL,
				(errcode(ERRCODE_DATA_CORRUPTED), errmsg("could not read file \"%s\"", SPOOL)));
	data = MemoryContextAllocHuge(CurrentMemoryContext, length);
	if (!spool_io(false, data, length, at + sizeof(length)))
		ereport(FATAL,
				(errcode(ERRCODE_DATA_CORRUPTED), errmsg("could not read file \"%s\"", SPOOL)));
	*size = length;
	read_end = at + sizeof(length) + length;
	return data;
}

void notifications_delayed(void)
{
	pg_atomic_write_u32(&shared->stuck, 1);
}

void notifications_sent(void)
{
	SpinLockAcquire(&all->lock);
	shared->sent = read_end;
	sending = false;
	SpinLockRelease(&all->lock);
	pg_atomic_write_u32(&shared->stuck, 0);
}

/* In any database, because they share PostgreSQL's queue. */
static bool pid_is_listening(int pid)
{
	for (int i = 0; i < MaxBackends; i++)
		if (pg_atomic_read_u32(&listeners[i].pid) == (uint32) pid)
			return true;
	return false;
}

bool notifications_end_slowest(void)
{
	int slowest = 0;
	TimestampTz since = 0;

	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *b = pg_backend_status(i);

		if (b != NULL && b->st_xact_start_timestamp != 0 && pid_is_listening(b->st_procpid) &&
			(slowest == 0 || b->st_xact_start_timestamp < since))
		{
			slowest = b->st_procpid;
			since = b->st_xact_start_timestamp;
		}
	}
	if (slowest == 0)
		return false;
	ereport(LOG, (errmsg("nodedb: the notification queue is full: terminating process %d, which "
						 "is listening and has an open transaction",
						 slowest)));
	kill(slowest, SIGTERM);
	return true;
}
