/*
 * lease_clock.c: reads the lease clock, and detects whether the server runs in a virtual machine.
 *
 * On x86, hypervisors set a CPU flag. Other architectures have no indicator that all hypervisors
 * provide, so there the administrator must set nodedb.lease_clock.
 */
#include "lease_clock.h"

#include <stdio.h>
#include <string.h>
#include <time.h>

int nodedb_lease_clock = LEASE_CLOCK_CHECKED;

uint64 lease_clock_us(void)
{
	struct timespec ts;

	/* NTP changes this clock's rate by a few percent at most, and leases tolerate 10%. */
	clock_gettime(CLOCK_BOOTTIME, &ts);
	return (uint64) ts.tv_sec * 1000000 + (uint64) ts.tv_nsec / 1000;
}

/* Return 1 if the line lists CPU flags with "hypervisor", 0 if without, and -1 for other lines. */
static int has_hypervisor(const char *line)
{
	const char *at = line;

	if (strncmp(line, "flags", 5) != 0)
		return -1;
	while ((at = strstr(at, " hypervisor")) != NULL)
	{
		at += strlen(" hypervisor");
		if (*at == ' ' || *at == '\n' || *at == '\0')
			return 1;
	}
	return 0;
}

static const char *detect_virtual_machine(void)
{
	FILE *file = fopen("/proc/cpuinfo", "r");
	char line[8192];
	int found = -1;

	while (found < 0 && file != NULL && fgets(line, sizeof(line), file) != NULL)
		found = has_hypervisor(line);
	if (file != NULL)
		fclose(file);
	if (found == 0)
		return NULL;
	return found > 0 ? "This server runs in a virtual machine, whose clock may stop while other "
					   "nodes keep running."
					 : "This server might run in a virtual machine, whose clock may stop while "
					   "other nodes keep running.";
}

const char *lease_clock_trouble(void)
{
	static bool detected = false;
	static const char *problem = NULL;

	if (nodedb_lease_clock == LEASE_CLOCK_TRUSTED)
		return NULL;
	if (!detected)
		problem = detect_virtual_machine();
	detected = true;
	return problem;
}
