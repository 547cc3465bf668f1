/*
 * takeover.h: the files of a copy take the place of this server's, when the server begins anew.
 */
#ifndef NODEDB_TAKEOVER_H
#define NODEDB_TAKEOVER_H

/* Below the data directory: the copy while it is made, and what it has replaced. */
#define COPY_INCOMING "nodedb_incoming"
#define COPY_REPLACED "nodedb_replaced"
/* In the copy: which one it is (receiver.c). Without this file it is void. */
#define COPY_KEY COPY_INCOMING "/KEY"
/* In the copy: it is whole, ready and durable. From then on every start takes it over first. */
#define COPY_COMPLETE "COMPLETE"
/*
 * By the receiver, for the raft worker: lines of a group and the last entry that the copy's tables
 * show.
 */
#define COPY_VECTOR_FILE COPY_INCOMING "/vector"

/* From _PG_init of the preloaded library: finishes what an earlier start has begun. */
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
