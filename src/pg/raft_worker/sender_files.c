/*
 * sender_files.c: selects and sends the files of a node copy.
 *
 * A copy contains the tables and the data that belongs to them. It excludes configuration files,
 * server logs, sockets and the replicated log. For databases that are not replicated, only the file
 * lengths are sent, because recovery expects the files to exist; the receiver then drops those
 * databases. Files may change while they are read, and WAL replay makes them consistent.
 */
#include "raft_worker/sender.h"

#include "state/member/databases.h"
#include "util/catalog_scan.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "catalog/pg_database.h"
#include "common/file_utils.h"
#include "common/relpath.h"
#include "miscadmin.h"
#include "storage/bufpage.h"
#include "storage/checksum.h"
#include "storage/fd.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define BLOCK (256 * 1024)
#define PAGE_READS_MAX 5
#define PAGE_REREAD_US 50000

/* The contents of other directories are recreated at startup, or are specific to this server. */
static const char *const directories[] = {"global",		  "base",		  "pg_xact",
										  "pg_multixact", "pg_commit_ts", "pg_twophase",
										  "pg_tblspc",	  "pg_logical"};

/* OIDs. A database that is created during the copy is not in this list, so it is sent. */
static List *skipped_databases = NIL;
static XLogRecPtr backup_start;

/*
 * Receivers of release 0.5 keep "postgres" and the templates. A database whose name begins with
 * "nodedb_new_" may be about to become replicated.
 */
static bool is_wanted(Form_pg_database form)
{
	const char *name = NameStr(form->datname);

	return databases_is_replicated(form->oid) || form->datistemplate ||
		   strcmp(name, "postgres") == 0 ||
		   strncmp(name, "nodedb_new_", strlen("nodedb_new_")) == 0;
}

static void read_databases(void)
{
	SysScanDesc scan;
	HeapTuple row;

	StartTransactionCommand();
	(void) GetTransactionSnapshot();
	scan = catalog_scan_all(DatabaseRelationId);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(row);
		MemoryContext old;

		if (is_wanted(form))
			continue;
		old = MemoryContextSwitchTo(TopMemoryContext);
		skipped_databases = lappend_oid(skipped_databases, form->oid);
		MemoryContextSwitchTo(old);
	}
	catalog_scan_end(scan);
	CommitTransactionCommand();
}

void sender_check_databases(List *file_copies)
{
	List *incomplete = list_concat_copy(skipped_databases, file_copies);
	ListCell *cell;

	StartTransactionCommand();
	(void) GetTransactionSnapshot();
	foreach (cell, incomplete)
		if (databases_is_replicated(lfirst_oid(cell)))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
							errmsg("database %u was added to the cluster during the copy",
								   lfirst_oid(cell))));
	CommitTransactionCommand();
}

/*
 * Whether a path, such as base/5/1259 or pg_tblspc/16400/PG_15_202209061/5/16401, belongs to a
 * database that is not copied.
 */
static bool is_in_skipped_database(const char *path)
{
	const char *at;
	Oid database;

	if (strncmp(path, "base/", 5) == 0)
		at = path + 5;
	else if (strncmp(path, "pg_tblspc/", 10) == 0 && (at = strchr(path + 10, '/')) != NULL &&
			 (at = strchr(at + 1, '/')) != NULL)
		at++;
	else
		return false;
	database = (Oid) strtoul(at, NULL, 10);
	return list_member_oid(skipped_databases, database);
}

static bool is_left_out(const char *directory, const char *name)
{
	char path[MAXPGPATH];
	struct stat st;
	int digits = (int) strspn(name, "0123456789");

	if (strncmp(name, PG_TEMP_FILE_PREFIX, strlen(PG_TEMP_FILE_PREFIX)) == 0 ||
		strncmp(name, "pg_internal.init", 16) == 0 || strcmp(name, "pg_control") == 0 ||
		looks_like_temp_rel_name(name))
		return true;
	/* A tablespace's location may also contain the files of other servers. */
	if (strncmp(directory, "pg_tblspc/", 10) == 0 && strchr(directory + 10, '/') == NULL)
		return strcmp(name, TABLESPACE_VERSION_DIRECTORY) != 0;
	/* An unlogged table's rows are gone after any recovery. */
	if (digits == 0 || strncmp(name + digits, "_init", 5) == 0)
		return false;
	snprintf(path, sizeof(path), "%s/%.*s_init", directory, digits, name);
	return lstat(path, &st) == 0;
}

/* ---- one file ---- */

void sender_bytes(const char *as, const void *data, size_t len)
{
	WireCopyPiece p = {.kind = WIRE_COPY_DATA};

	strlcpy(p.path, as, sizeof(p.path));
	/* An empty file needs one chunk too. */
	do
	{
		p.len = Min(len - p.offset, BLOCK);
		p.data = (const uint8_t *) data + p.offset;
		sender_put(&p);
		p.offset += p.len;
	} while (p.offset < len);
}

/*
 * A page that has changed since the backup began is replaced by its image in the WAL. A read may
 * overlap with a write and return a mixture, so a page that looks wrong is read again.
 */
static void verify_page(const char *path, int fd, char *page, off_t offset, BlockNumber first_block)
{
	BlockNumber block = first_block + (BlockNumber) (offset / BLCKSZ);

	for (int reads = 1;; reads++)
	{
		if (PageIsNew(page) ||
			(PageGetLSN(page) >= backup_start && PageGetLSN(page) <= GetXLogInsertRecPtr()) ||
			((PageHeader) page)->pd_checksum == pg_checksum_page(page, block))
			return;
		if (reads == PAGE_READS_MAX)
			ereport(ERROR,
					(errcode(ERRCODE_DATA_CORRUPTED),
					 errmsg("checksum verification failed in file \"%s\", block %u", path, block)));
		pg_usleep(PAGE_REREAD_US);
		/* The file was truncated, which the WAL repeats. */
		if (copy_read(path, fd, page, BLCKSZ, offset) < BLCKSZ)
			return;
	}
}

bool sender_file(const char *path, const char *as)
{
	static uint8 *block = NULL;
	WireCopyPiece p = {.kind = WIRE_COPY_DATA};
	uint32 first_block = 0;
	bool has_checksums = DataChecksumsEnabled() && copy_file_has_pages(path, &first_block);
	int fd;

	if (block == NULL)
		block = MemoryContextAlloc(TopMemoryContext, BLOCK);
	fd = OpenTransientFile(path, O_RDONLY | PG_BINARY);
	if (fd < 0 && errno == ENOENT)
		return false; /* dropped meanwhile */
	if (fd < 0)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not open file \"%s\": %m", path)));
	strlcpy(p.path, as, sizeof(p.path));
	p.data = block;
	while (true)
	{
		size_t n = copy_read(path, fd, block, BLOCK, (off_t) p.offset);

		for (size_t at = 0; has_checksums && at + BLCKSZ <= n; at += BLCKSZ)
			verify_page(path, fd, (char *) block + at, (off_t) (p.offset + at), first_block);
		p.len = (uint64) n;
		if (n > 0 || p.offset == 0)
			sender_put(&p);
		if (n < BLOCK)
			break;
		p.offset += (uint64) n;
	}
	CloseTransientFile(fd);
	return true;
}

static void send_length(const char *path, uint64 len)
{
	WireCopyPiece p = {.kind = WIRE_COPY_HOLE, .len = len};

	strlcpy(p.path, path, sizeof(p.path));
	sender_put(&p);
}

/* ---- all files ---- */

static uint64 walk_directory(const char *directory, bool count)
{
	DIR *dir = AllocateDir(directory);
	struct dirent *entry;
	uint64 bytes = 0;

	if (dir == NULL && errno == ENOENT)
		return 0;
	if (!count)
	{
		WireCopyPiece p = {.kind = WIRE_COPY_DIRECTORY};

		strlcpy(p.path, directory, sizeof(p.path));
		sender_put(&p);
	}
	while ((entry = ReadDir(dir, directory)) != NULL)
	{
		char path[MAXPGPATH];
		struct stat st;

		CHECK_FOR_INTERRUPTS();
		if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0 ||
			is_left_out(directory, entry->d_name))
			continue;
		snprintf(path, sizeof(path), "%s/%s", directory, entry->d_name);
		/* A tablespace's link is followed: the copy has it as a directory. */
		if (stat(path, &st) != 0)
		{
			if (errno == ENOENT)
				continue;
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not stat file \"%s\": %m", path)));
		}
		if (S_ISDIR(st.st_mode))
			bytes += walk_directory(path, count);
		else if (!S_ISREG(st.st_mode))
			continue;
		else if (is_in_skipped_database(path) && st.st_size >= BLCKSZ)
		{
			if (!count)
				send_length(path, (uint64) st.st_size);
		}
		else
		{
			bytes += (uint64) st.st_size;
			if (!count)
				(void) sender_file(path, path);
		}
	}
	FreeDir(dir);
	return bytes;
}

uint64 sender_files(bool count, XLogRecPtr start)
{
	uint64 bytes = 0;

	backup_start = start;
	if (count)
		read_databases();
	for (int i = 0; i < lengthof(directories); i++)
		bytes += walk_directory(directories[i], count);
	if (!count)
		(void) sender_file("PG_VERSION", "PG_VERSION");
	return bytes;
}
