/*
 * idle_cores.c: counts idle cores from the kernel's number of runnable threads (idle_cores.h).
 *
 * Invariant: when in doubt, no core is idle. In a container, the threads of the whole machine are
 * counted against the cores that the container may use.
 */
#include "idle_cores.h"

#include "storage/fd.h"

#include <fcntl.h>
#include <linux/magic.h>
#include <sched.h>
#include <sys/vfs.h>
#include <unistd.h>

#define LOAD_FILE "/proc/loadavg"

static long usable_cores; /* 0: not known */
static bool load_is_current;
static int load_fd = -1;

static bool read_text(int fd, char *text, size_t size)
{
	ssize_t length = pread(fd, text, size - 1, 0);

	text[Max(length, 0)] = '\0';
	return length > 0;
}

/* Returns the file's number at this position, counted from 0, or 0 if there is none. */
static long read_number(const char *path, int position)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC);
	char text[64];
	char *rest = text;
	long number = 0;

	if (fd < 0)
		return 0;
	if (read_text(fd, text, sizeof(text)))
		for (int i = 0; i <= position; i++)
			number = strtol(rest, &rest, 10);
	close(fd);
	return number;
}

/* Spinning would use up a container's CPU quota, however idle the machine is. */
static void limit_to_quota(long quota, long period)
{
	if (quota > 0 && period > 0)
		usable_cores = Min(usable_cores, quota / period);
}

void idle_cores_init(void)
{
	cpu_set_t allowed;
	struct statfs file_system;

	usable_cores = 0;
	/* LXCFS replaces the file with one that is slow to read and seconds old. */
	load_is_current =
		statfs(LOAD_FILE, &file_system) == 0 && file_system.f_type == PROC_SUPER_MAGIC;
	if (sched_getaffinity(0, sizeof(allowed), &allowed) != 0)
		return;
	usable_cores = CPU_COUNT(&allowed);
	limit_to_quota(read_number("/sys/fs/cgroup/cpu.max", 0),
				   read_number("/sys/fs/cgroup/cpu.max", 1));
	limit_to_quota(read_number("/sys/fs/cgroup/cpu/cpu.cfs_quota_us", 0),
				   read_number("/sys/fs/cgroup/cpu/cpu.cfs_period_us", 0));
}

int idle_cores_usable(void)
{
	return (int) usable_cores;
}

static bool open_load_file(void)
{
	if (load_fd >= 0)
		return true;
	if (!AcquireExternalFD())
		return false;
	load_fd = open(LOAD_FILE, O_RDONLY | O_CLOEXEC);
	if (load_fd < 0)
		ReleaseExternalFD();
	return load_fd >= 0;
}

int idle_cores_count(void)
{
	char text[128];
	char *field;
	long runnable;

	if (usable_cores < 2 || !load_is_current || !open_load_file() ||
		!read_text(load_fd, text, sizeof(text)))
		return -1;
	/* The text is like "0.92 1.93 3.76 6/205 17207", where 6 threads are runnable. */
	field = strchr(text, '/');
	if (field == NULL)
		return -1;
	while (field > text && field[-1] != ' ')
		field--;
	runnable = strtol(field, NULL, 10);
	/* A sandbox that does not count threads reports 0. */
	return runnable > 0 ? (int) (usable_cores - runnable) : -1;
}
