/*
 * postmaster_status.c: reads the postmaster's state from its lock file (postmaster_status.h).
 */
#include "postmaster_status.h"

#include "utils/pidfile.h"

PostmasterStatus postmaster_status_read(void)
{
	FILE *file = fopen("postmaster.pid", "r");
	char line[MAXPGPATH];
	int number = 0;

	if (file == NULL)
		return POSTMASTER_STARTING;
	while (number < LOCK_FILE_LINE_PM_STATUS && fgets(line, sizeof(line), file) != NULL)
		number++;
	(void) fclose(file);
	if (number < LOCK_FILE_LINE_PM_STATUS)
		return POSTMASTER_STARTING;
	if (strcmp(line, PM_STATUS_STOPPING "\n") == 0)
		return POSTMASTER_STOPPING;
	return strcmp(line, PM_STATUS_READY "\n") == 0 ? POSTMASTER_ACCEPTING : POSTMASTER_STARTING;
}
