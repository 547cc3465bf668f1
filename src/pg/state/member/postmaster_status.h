/*
 * postmaster_status.h: whether the postmaster accepts connections.
 *
 * During a smart shutdown the postmaster refuses connections while nodedb's workers still run. It
 * publishes that state only in its lock file, where pg_ctl reads it too.
 */
#ifndef NODEDB_POSTMASTER_STATUS_H
#define NODEDB_POSTMASTER_STATUS_H

#include "compat.h"

typedef enum PostmasterStatus
{
	POSTMASTER_STARTING, /* includes recovery, a standby, and a file that cannot be read */
	POSTMASTER_ACCEPTING,
	POSTMASTER_STOPPING
} PostmasterStatus;

/* Reads the file, and raises no error. */
extern PostmasterStatus postmaster_status_read(void);

#endif
