/*
 * takeover.h: replaces this server's files with those of a copy when the server restarts.
 */
#ifndef NODEDB_TAKEOVER_H
#define NODEDB_TAKEOVER_H

/* In the data directory: the incoming copy, and the files that a copy has replaced. */
#define COPY_INCOMING "nodedb_incoming"
#define COPY_REPLACED "nodedb_replaced"
/* Identifies the copy (receiver.c). Without this file the copy is invalid. */
#define COPY_KEY COPY_INCOMING "/KEY"
/* Marks the copy as complete, prepared and durable. Every start then installs it first. */
#define COPY_COMPLETE "COMPLETE"
/* Written for the raft worker. Each line has a group and its last entry in the copy's tables. */
#define COPY_VECTOR_FILE COPY_INCOMING "/vector"
/* Also for the raft worker. Each line has a group whose rows are not ready in the copy. */
#define COPY_UNREADY_FILE COPY_INCOMING "/unready"

/* Called from _PG_init(). Completes or undoes a pending takeover. */
extern void takeover_init(void);

/* In the copy: the files that are added to this server's pg_wal. */
#define COPY_WAL_FILES "wal"

/* Why this server's directories cannot be exchanged; NULL if they can. COPY_INCOMING must exist. */
extern const char *takeover_trouble(void);
/* With the copy shut down: mark its directories, stage its WAL, and make all of it durable. */
extern void takeover_prepare(void);
/* Write COMPLETE. */
extern void takeover_seal(void);
extern bool takeover_sealed(void);
/* The reason why the postmaster has put the old files back; NULL if it has not. */
extern char *takeover_abandoned(void);
/* Remove COPY_INCOMING or COPY_REPLACED, in the data directory, in pg_wal and in tablespaces. */
extern void takeover_remove(const char *name);

#endif
