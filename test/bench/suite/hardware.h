/*
 * hardware.h: the properties of the simulated disk and network.
 *
 * They are in the file that NODEDB_HARDWARE names. hardware.c and delay.c map that file, so
 * hardware.py can change them while the servers run.
 */
#ifndef BENCH_HARDWARE_H
#define BENCH_HARDWARE_H

#include <fcntl.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

#define DETOURS_MAX 32
#define PREFETCH_BITS 14

/* A server that connects to port is connected to the delay line at delay_port instead. */
typedef struct Detour
{
	uint16_t port;
	uint16_t delay_port;
} Detour;

/* A block that the disk has been asked to read ahead. A hash collision only loses the prefetch. */
typedef struct Prefetch
{
	uint64_t block;
	uint64_t ready_us;
} Prefetch;

typedef struct Hardware
{
	volatile uint32_t fsync_us;	  /* added to each fsync */
	volatile uint32_t read_us;	  /* added to each read of a table or an index */
	volatile uint32_t one_way_us; /* how long a delay line holds data */
	volatile uint32_t seems_idle; /* not 0: /proc/loadavg shows only one runnable thread */
	Detour detours[DETOURS_MAX];
	volatile uint32_t hangs;	  /* not 0: each fsync and pwrite waits until it is 0 */
	volatile uint32_t longest_us; /* the longest wait in a hung call or an fsync */
	Prefetch prefetches[1 << PREFETCH_BITS];
} Hardware;

_Static_assert(offsetof(Hardware, detours) == 16 && offsetof(Hardware, hangs) == 144 &&
				   sizeof(Hardware) <= 1 << 19,
			   "hardware.py depends on this layout");

/* Map the file. Returns NULL if there is none. */
static inline Hardware *hardware_map(void)
{
	const char *path = getenv("NODEDB_HARDWARE");
	int fd = path == NULL ? -1 : open(path, O_RDWR | O_CLOEXEC);
	void *map;

	if (fd < 0)
		return NULL;
	map = mmap(NULL, sizeof(Hardware), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	close(fd);
	return map == MAP_FAILED ? NULL : map;
}

static inline uint64_t now_us(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (uint64_t) t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

static inline struct timespec timespec_from_us(uint64_t us)
{
	return (struct timespec){(time_t) (us / 1000000), (long) (us % 1000000 * 1000)};
}

#endif
