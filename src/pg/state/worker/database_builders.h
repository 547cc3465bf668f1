/*
 * database_builders.h: the table of this node's *builders*, the workers that copy a template before
 * CREATE DATABASE commits (../../ddl/database/README.md).
 *
 * The raft worker starts a builder at the origin's request, and terminates it. The builder keeps its
 * lock on the template after the copy is complete. If the command is BUILDER_HOLD, the OID is that
 * of an existing database, and the builder only locks it like a template.
 *
 *   request  u8 BuilderRequest, u32 OID of the new database, u32 pid of the origin's session,
 *            and for BUILDER_START: the command as by nd_buf_text()
 *   reply    u8 BuilderState, and for BUILDER_FAILED: u32 SQLSTATE, message, detail and hint
 *
 * Invariants:
 * 1. A builder is READY only while it has held the template's lock without a gap since before the
 *    copy. It never becomes READY again.
 * 2. The commit order does not wait for a builder. One that is in its way is terminated.
 * 3. A builder whose origin is silent ends after a bounded time. The origin of a hold is too busy to
 *    send requests, so a READY hold watches its origin instead.
 */
#ifndef NODEDB_DATABASE_BUILDERS_H
#define NODEDB_DATABASE_BUILDERS_H

#include "compat.h"

#include "node/calls.h"

#define BUILDER_COMMAND_BYTES 2048
#define BUILDER_HOLD "HOLD"

/* The values of these two types are part of the wire format. */
typedef enum BuilderRequest
{
	BUILDER_START = 1,
	BUILDER_POLL = 2,
	BUILDER_STOP = 3
} BuilderRequest;

typedef enum BuilderState
{
	BUILDER_NONE = 0, /* there is no such builder, or it is ending */
	BUILDER_STARTING = 1,
	BUILDER_COPYING = 2, /* it has locked the template */
	BUILDER_READY = 3,
	BUILDER_FAILED = 4,

	/* These occur only in replies, if no builder was started. */
	BUILDER_QUEUED = 5,	   /* other builders must end first */
	BUILDER_NO_WORKER = 6, /* there are no others, but no worker slot is free */
	BUILDER_NOT_SERVING = 7
} BuilderState;

typedef struct BuilderJob
{
	NdNodeId origin;
	uint32 origin_pid;
	Oid database;
	char command[BUILDER_COMMAND_BYTES];
} BuilderJob;

/* It fits into a small reply (mailbox.h). */
typedef struct BuilderError
{
	int sqlerrcode;
	char message[400];
	char detail[300];
	char hint[280];
} BuilderError;

extern Size database_builders_shmem_size(void);
extern void database_builders_shmem_init(void *at, bool found);

/* ---- the raft worker ---- */

/* The handler of CALL_DATABASE_BUILDER. */
extern CallStatus database_builders_serve(CallRequest *request, NdBuf *reply);
/* Enforces invariants 2 and 3. Call this at least once in each tick. */
extern void database_builders_watch(void);

/* ---- any process ---- */

/*
 * Whether a builder is READY with a copy that it has made for this command, and with this version of
 * the extension.
 */
extern bool database_builders_have_copy(Oid database, const char *command, const char *version);
/* End the database's builder unless it is READY. */
extern void database_builders_stop_unfinished(Oid database);
/* End the database's builder. Its copy is not removed, because the caller publishes it. */
extern void database_builders_release(Oid database);
/* End all builders of a template, because it may change although they have locked it. */
extern void database_builders_stop_all(Oid template);

/* ---- the builder ---- */

/* Call this first. When the process exits, it leaves READY and only then releases its locks. */
extern const BuilderJob *database_builder_attach(void);
/* Call this before the template is locked. */
extern void database_builder_report_template(Oid template);
/* These two exit the process if it has been told to end. */
extern void database_builder_report_locked(void);
extern void database_builder_report_ready(const char *version);
extern void database_builder_report_error(const ErrorData *error);

#endif
