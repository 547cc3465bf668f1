/*
 * hardware.c: a library that is preloaded into servers to simulate a slow disk and a long network.
 *
 * A slow call sleeps, as it would for a device, so the calls of several processes overlap and the
 * CPUs are free in the meantime. A slow read ignores the kernel's cache, which leaves
 * shared_buffers as the only cache. After POSIX_FADV_WILLNEED, a block is ready one read time
 * later.
 */
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <linux/magic.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/vfs.h>

#include "hardware.h"

#define BLOCK_BYTES 8192
#define HANG_POLL_US 10000
#define IDLE_LOAD "0.00 0.00 0.00 1/100 1\n"

static Hardware *hardware;
static __typeof__(fsync) *real_fsync;
static __typeof__(fdatasync) *real_fdatasync;
static __typeof__(pwrite) *real_pwrite;
static __typeof__(pread) *real_pread;
static __typeof__(preadv) *real_preadv;
static __typeof__(posix_fadvise) *real_fadvise;
static __typeof__(connect) *real_connect;

/* The constructor of another library can call the functions of this file before this one has run. */
__attribute__((constructor)) static void initialize(void)
{
	if (real_connect != NULL)
		return;
	hardware = hardware_map();
	real_fsync = dlsym(RTLD_NEXT, "fsync");
	real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
	real_pwrite = dlsym(RTLD_NEXT, "pwrite");
	real_pread = dlsym(RTLD_NEXT, "pread");
	real_preadv = dlsym(RTLD_NEXT, "preadv");
	real_fadvise = dlsym(RTLD_NEXT, "posix_fadvise");
	real_connect = dlsym(RTLD_NEXT, "connect");
}

static void sleep_until(uint64_t us)
{
	struct timespec t = timespec_from_us(us);

	while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &t, NULL) == EINTR)
		;
}

static void note_wait(uint64_t us)
{
	if (us > hardware->longest_us)
		hardware->longest_us = (uint32_t) us;
}

static void wait_while_hung(void)
{
	for (uint64_t us = HANG_POLL_US; hardware != NULL && hardware->hangs; us += HANG_POLL_US)
	{
		sleep_until(now_us() + HANG_POLL_US);
		note_wait(us);
	}
}

static int delay_sync(int result)
{
	uint32_t us = hardware != NULL ? hardware->fsync_us : 0;

	wait_while_hung();
	if (us > 0)
	{
		sleep_until(now_us() + us);
		note_wait(us);
	}
	return result;
}

ssize_t pwrite(int fd, const void *from, size_t len, off_t offset)
{
	initialize();
	wait_while_hung();
	return real_pwrite(fd, from, len, offset);
}

int fsync(int fd)
{
	initialize();
	return delay_sync(real_fsync(fd));
}

int fdatasync(int fd)
{
	initialize();
	return delay_sync(real_fdatasync(fd));
}

/* Return the file's inode if reads are slow and the file holds a relation, and otherwise 0. */
static uint64_t slow_inode(int fd)
{
	char link[32];
	char path[512];
	struct stat st;
	ssize_t len;

	if (hardware == NULL || hardware->read_us == 0)
		return 0;
	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	len = readlink(link, path, sizeof(path) - 1);
	path[len < 0 ? 0 : len] = '\0';
	return strstr(path, "/data/base/") != NULL && fstat(fd, &st) == 0 ? st.st_ino : 0;
}

static uint64_t hash_block(uint64_t inode, off_t offset)
{
	return (inode << 24 | (uint64_t) offset / BLOCK_BYTES) * UINT64_C(0x9e3779b97f4a7c15);
}

static Prefetch *prefetch_slot(uint64_t block)
{
	return &hardware->prefetches[block >> (64 - PREFETCH_BITS)];
}

static void delay_read(int fd, off_t offset)
{
	int saved_errno = errno;
	uint64_t inode = slow_inode(fd);

	if (inode != 0)
	{
		uint64_t block = hash_block(inode, offset);
		Prefetch *prefetch = prefetch_slot(block);
		uint64_t ready_us = now_us() + hardware->read_us;

		if (prefetch->block == block)
		{
			ready_us = prefetch->ready_us;
			prefetch->block = 0;
		}
		sleep_until(ready_us);
	}
	errno = saved_errno;
}

/* The only file of /proc that a server reads with pread() is /proc/loadavg. */
static bool reads_simulated_load(int fd)
{
	struct statfs file_system;

	return hardware != NULL && hardware->seems_idle && fstatfs(fd, &file_system) == 0 &&
		   file_system.f_type == PROC_SUPER_MAGIC;
}

ssize_t pread(int fd, void *to, size_t len, off_t offset)
{
	initialize();
	if (reads_simulated_load(fd) && len >= sizeof(IDLE_LOAD))
		return snprintf(to, len, "%s", IDLE_LOAD);
	delay_read(fd, offset);
	return real_pread(fd, to, len, offset);
}

ssize_t preadv(int fd, const struct iovec *to, int count, off_t offset)
{
	initialize();
	delay_read(fd, offset);
	return real_preadv(fd, to, count, offset);
}

int posix_fadvise(int fd, off_t offset, off_t len, int advice)
{
	uint64_t inode;

	initialize();
	inode = advice == POSIX_FADV_WILLNEED ? slow_inode(fd) : 0;
	for (off_t at = offset; inode != 0 && at < offset + len; at += BLOCK_BYTES)
	{
		uint64_t block = hash_block(inode, at);
		Prefetch *prefetch = prefetch_slot(block);

		if (prefetch->block != block)
			*prefetch = (Prefetch){block, now_us() + hardware->read_us};
	}
	return real_fadvise(fd, offset, len, advice);
}

int connect(int fd, __CONST_SOCKADDR_ARG to, socklen_t len)
{
	struct sockaddr_in in;

	initialize();
	if (hardware == NULL || len != sizeof(in) || to.__sockaddr__->sa_family != AF_INET)
		return real_connect(fd, to, len);
	in = *to.__sockaddr_in__;
	for (int i = 0; i < DETOURS_MAX && in.sin_addr.s_addr == htonl(INADDR_LOOPBACK); i++)
		if (hardware->detours[i].port != 0 && in.sin_port == htons(hardware->detours[i].port))
		{
			in.sin_port = htons(hardware->detours[i].delay_port);
			break;
		}
	return real_connect(fd, (struct sockaddr *) &in, len);
}
