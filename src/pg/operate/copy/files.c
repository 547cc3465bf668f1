/*
 * files.c: file, directory and memory helpers for node copies.
 */
#include "operate/copy/copy.h"
#include "operate/copy/takeover.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "miscadmin.h"
#include "storage/fd.h"

/*
 * The kernel discards data that it could not write and reports that only once, so after a failed
 * flush no part of the copy can be trusted.
 */
pg_noreturn static void invalidate_copy(const char *path);
static void invalidate_copy(const char *path)
{
	int error = errno;

	(void) unlink(COPY_KEY);
	errno = error;
	ereport(ERROR,
			(errcode_for_file_access(), errmsg("could not flush file \"%s\" to disk: %m", path)));
}

/* Wait for each chunk, so that a concurrent commit is delayed by at most one chunk. */
void copy_write_out(const char *path, int fd, off_t from, off_t len)
{
	for (off_t end = from + len; from < end; from += COPY_WRITE_BYTES)
		if (sync_file_range(fd, from, Min(COPY_WRITE_BYTES, end - from),
							SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE |
								SYNC_FILE_RANGE_WAIT_AFTER) != 0 &&
			errno != ENOSYS && errno != EINVAL) /* not supported by all file systems */
			invalidate_copy(path);
}

/* Write a file's dirty pages to disk. */
static void write_out(const char *path, off_t len)
{
	int fd = OpenTransientFile(path, O_RDONLY | PG_BINARY);

	if (fd < 0)
		return; /* the later fsync reports the error */
	copy_write_out(path, fd, 0, len);
	CloseTransientFile(fd);
}

/* Write back all files, or with `wait`, fsync them. Writing first keeps each fsync short. */
static void flush_tree(const char *directory, bool wait)
{
	DIR *dir = AllocateDir(directory);
	struct dirent *entry;

	while ((entry = ReadDir(dir, directory)) != NULL)
	{
		char path[MAXPGPATH];
		struct stat st;

		CHECK_FOR_INTERRUPTS();
		if (strcmp(entry->d_name, ".") == 0 || strcmp(entry->d_name, "..") == 0)
			continue;
		snprintf(path, sizeof(path), "%s/%s", directory, entry->d_name);
		if (lstat(path, &st) != 0)
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not stat file \"%s\": %m", path)));
		if (S_ISDIR(st.st_mode))
			flush_tree(path, wait);
		else if (S_ISREG(st.st_mode) && wait && fsync_fname_ext(path, false, false, LOG) != 0)
			invalidate_copy(path);
		else if (S_ISREG(st.st_mode) && !wait)
			write_out(path, st.st_size);
	}
	FreeDir(dir);
	if (wait && fsync_fname_ext(directory, true, false, LOG) != 0)
		invalidate_copy(directory);
}

void copy_sync(const char *directory)
{
	flush_tree(directory, false);
	flush_tree(directory, true);
}

size_t copy_read(const char *path, int fd, void *data, size_t len, off_t offset)
{
	size_t done = 0;

	while (done < len)
	{
		ssize_t n = pg_pread(fd, (char *) data + done, len - done, offset + (off_t) done);

		if (n == 0)
			break;
		if (n < 0 && errno != EINTR)
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not read file \"%s\": %m", path)));
		done += (size_t) Max(n, 0);
	}
	return done;
}

void copy_write_text(const char *path, const char *text)
{
	FILE *file = AllocateFile(path, "w");

	if (file == NULL || fputs(text, file) < 0 || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", path)));
}

void copy_remove_tree(const char *path)
{
	if (access(path, F_OK) == 0 && !rmtree(path, true))
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not remove directory \"%s\"", path)));
}

void copy_make_directory(const char *path)
{
	if (MakePGDirectory(path) != 0 && errno != EEXIST)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not create directory \"%s\": %m", path)));
}

List *copy_list_directory(const char *path, int elevel)
{
	DIR *dir = AllocateDir(path);
	struct dirent *entry;
	List *names = NIL;

	if (dir == NULL && (errno == ENOENT || errno == ENOTDIR))
		return NIL;
	while ((entry = ReadDirExtended(dir, path, elevel)) != NULL)
		if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
			names = lappend(names, pstrdup(entry->d_name));
	FreeDir(dir);
	return names;
}

uint64 copy_free_bytes(const char *directory)
{
	struct statvfs fs;

	if (statvfs(directory, &fs) != 0)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not determine the free space in \"%s\": %m", directory)));
	return (uint64) fs.f_bavail * fs.f_frsize;
}
