/*
 * restored_server.h: the files and the processes of the server that the command restore creates.
 *
 * Invariants:
 * 1. Files are restored only into directories that were empty when the command began.
 * 2. Until restored_server_publish(), the server admits only this user, and runs no subscription
 *    and no pg_cron job. It never archives its WAL.
 * 3. The recovery settings are in no file, so an interrupted restore cannot be started by accident.
 *
 * All functions report their failures.
 */
#ifndef NODEDB_CLI_RESTORED_SERVER_H
#define NODEDB_CLI_RESTORED_SERVER_H

#include "repository.h"
#include "server.h"

#include <sys/types.h>

typedef struct RestoredServer
{
	const Options *options;
	char *data;
	char *tablespaces;
	char *log;
	char *private;		  /* a temporary directory with the socket and pg_hba.conf */
	const Backup *backup; /* whose files are in `data`, or NULL */
	pid_t postmaster;	  /* or 0 */
	Server server;
} RestoredServer;

/* Check and create the directories. */
extern bool restored_server_init(RestoredServer *r, const Options *options);
/* Stop the server, and replace its files with those of the backup. */
extern bool restored_server_fetch(RestoredServer *r, const Backup *backup);

typedef enum Recovery
{
	RECOVERY_FAILED,
	RECOVERY_AT_TARGET,
	RECOVERY_AT_END /* of the archive, which does not have the target */
} Recovery;

/* Recover, and connect. `target` is an option of the server, or NULL. */
extern Recovery restored_server_recover(RestoredServer *r, const char *target);
/* Stop the server, and remove the temporary directory. With `discard`, also remove its files. */
extern void restored_server_close(RestoredServer *r, bool discard);
/* Start the closed server with its own configuration. */
extern bool restored_server_publish(RestoredServer *r);

#endif
