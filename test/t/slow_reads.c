/*
 * slow_reads.c: preloaded into a server by 173_prefetch.py.
 *
 * An applier sleeps in each read of a table or index, as it would with a slow disk. The file that
 * SLOW_READS_LOG names gets a line "read INODE BLOCK" for each such read, and a line
 * "request INODE BLOCK" for each page that any process asks the kernel to prefetch.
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

#define PAGE_BYTES 8192
#define READ_US 2000

static ssize_t (*real_pread)(int, void *, size_t, off_t);
static ssize_t (*real_preadv)(int, const struct iovec *, int, off_t);
static int (*real_fadvise)(int, off_t, off_t, int);
static int log_fd = -1;

__attribute__((constructor)) static void initialize(void)
{
	const char *path = getenv("SLOW_READS_LOG");

	real_pread = dlsym(RTLD_NEXT, "pread");
	real_preadv = dlsym(RTLD_NEXT, "preadv");
	real_fadvise = dlsym(RTLD_NEXT, "posix_fadvise");
	if (path != NULL)
		log_fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
}

static bool is_applier(void)
{
	char title[256] = "";
	int fd = open("/proc/self/cmdline", O_RDONLY);
	bool found = read(fd, title, sizeof(title) - 1) > 0 && strstr(title, "applier") != NULL;

	close(fd);
	return found;
}

/* Returns false if the file is not a table or an index. */
static bool log_page(const char *event, int fd, off_t offset)
{
	char link[32];
	char path[1024] = "";
	struct stat status;

	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	if (readlink(link, path, sizeof(path) - 1) < 0 || strstr(path, "/base/") == NULL ||
		fstat(fd, &status) != 0)
		return false;
	dprintf(log_fd, "%s %lu %ld\n", event, (unsigned long) status.st_ino,
			(long) (offset / PAGE_BYTES));
	return true;
}

static void delay_read(int fd, off_t offset)
{
	int saved = errno;

	if (is_applier() && log_page("read", fd, offset))
		usleep(READ_US);
	errno = saved;
}

ssize_t pread(int fd, void *buf, size_t nbytes, off_t offset)
{
	delay_read(fd, offset);
	return real_pread(fd, buf, nbytes, offset);
}

ssize_t preadv(int fd, const struct iovec *iovec, int count, off_t offset)
{
	delay_read(fd, offset);
	return real_preadv(fd, iovec, count, offset);
}

int posix_fadvise(int fd, off_t offset, off_t len, int advise)
{
	if (advise == POSIX_FADV_WILLNEED)
		(void) log_page("request", fd, offset);
	return real_fadvise(fd, offset, len, advise);
}
