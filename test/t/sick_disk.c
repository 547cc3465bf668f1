/*
 * sick_disk.c: preloaded into the servers by 300_sick_nodes.py.
 *
 * The file "sick_disk" next to the data directory holds "log MS" or "data MS". Each sync of the
 * replicated log, or each write to a table or to WAL, then takes so many milliseconds longer. With
 * HANGS it waits until the file changes. With IS_FULL, syncs of the log or extensions of tables fail.
 */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define HANGS (-1)
#define IS_FULL (-2)

static int (*real_fdatasync)(int);
static ssize_t (*real_pwrite)(int, const void *, size_t, off_t);
static ssize_t (*real_pwritev)(int, const struct iovec *, int, off_t);

__attribute__((constructor)) static void initialize(void)
{
	real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
	real_pwrite = dlsym(RTLD_NEXT, "pwrite");
	real_pwritev = dlsym(RTLD_NEXT, "pwritev");
}

static int read_fault(const char *disk)
{
	char text[32] = "";
	int fd = open("../sick_disk", O_RDONLY | O_CLOEXEC);
	ssize_t len = fd < 0 ? 0 : read(fd, text, sizeof(text) - 1);

	if (fd >= 0)
		close(fd);
	return len > 0 && strncmp(text, disk, strlen(disk)) == 0 ? atoi(text + strlen(disk)) : 0;
}

static bool path_has(int fd, const char *part)
{
	char link[32];
	char path[1024] = "";

	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	return readlink(link, path, sizeof(path) - 1) > 0 && strstr(path, part) != NULL;
}

/* Returns whether the disk is full. */
static bool wait_for_disk(const char *disk)
{
	int fault;

	while ((fault = read_fault(disk)) == HANGS)
		usleep(20000);
	if (fault > 0)
		usleep((useconds_t) fault * 1000);
	return fault == IS_FULL;
}

static bool write_fails(int fd, off_t offset)
{
	struct stat file;

	return read_fault("data") != 0 && (path_has(fd, "/base/") || path_has(fd, "/pg_wal/")) &&
		   wait_for_disk("data") && path_has(fd, "/base/") && fstat(fd, &file) == 0 &&
		   offset >= file.st_size;
}

static int no_space(void)
{
	errno = ENOSPC;
	return -1;
}

int fdatasync(int fd)
{
	bool fails = read_fault("log") != 0 && path_has(fd, ".seg") && wait_for_disk("log");

	return fails ? no_space() : real_fdatasync(fd);
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
	return write_fails(fd, offset) ? no_space() : real_pwrite(fd, data, len, offset);
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
	return write_fails(fd, offset) ? no_space() : real_pwritev(fd, parts, count, offset);
}
