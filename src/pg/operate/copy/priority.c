/*
 * priority.c: lowers the priority of a copy's processes in favor of this server's clients.
 *
 * The processes get idle CPU time and a small guaranteed share, so the copy still finishes. The
 * kernel derives their I/O priority from the same nice value.
 */
#include "operate/copy/copy.h"

#include <fcntl.h>
#include <sys/resource.h>
#include <unistd.h>

#define NICE 10 /* about a tenth of a backend's CPU share */

void copy_stand_back(void)
{
	List *threads = lcons("0", copy_list_directory("/proc/self/task", DEBUG1));
	ListCell *cell;
	char text[8];
	int len = snprintf(text, sizeof(text), "%d", NICE);
	int fd;

	/* On Linux each thread has its own nice value. 0 stands for the calling thread. */
	foreach (cell, threads)
		if (setpriority(PRIO_PROCESS, (id_t) atooid(lfirst(cell)), NICE) != 0 && errno != ESRCH)
			elog(LOG, "nodedb: could not lower the priority of the copy: %m");
	/*
	 * Each PostgreSQL process is its own session. With autogroup scheduling, the kernel divides CPU
	 * time among sessions first, so the session's nice value must be set too.
	 */
	fd = open("/proc/self/autogroup", O_WRONLY);
	if (fd < 0)
		return; /* no autogroup scheduling */
	if (write(fd, text, len) != len)
		elog(DEBUG1, "nodedb: could not lower the priority of the copy's session: %m");
	close(fd);
}
