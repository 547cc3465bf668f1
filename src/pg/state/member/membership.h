/*
 * membership.h: tells a member whose log is missing from a restored backup.
 *
 * Both have a member's tables and no usable log. The member must not answer strong reads, because
 * its clients expect the cluster's current rows. The backup must answer them, because it was
 * restored to be read. Two files in the data directory decide:
 *
 *   nodedb.member/identity   Written by the raft worker when the server becomes a member, and
 *                            checked at every start.
 *   nodedb.restored          Written by the postmaster when it finds backup_label, recovery.signal
 *                            or standby.signal, which PostgreSQL removes later. An administrator
 *                            creates it in a copy of a stopped server, which has none of them.
 *
 *   log                     nodedb.restored   the server is
 *   where it was written    ignored           a member
 *   missing, or a copy      present           a restored backup or a standby, in no cluster
 *   missing                 absent            a member that waits for its log
 *   a copy                  absent            a copy of a member, which refuses to take part
 *
 * Invariants:
 * 1. A server counts as restored only on positive evidence. The absence of a file, or a different
 *    inode number, is no such evidence: a member that was moved to another disk looks the same.
 * 2. nodedb.restored is durable before PostgreSQL removes the evidence, and a member removes it.
 *    A crash between the two steps of either pair repeats the first step at the next start.
 * 3. Releases up to 0.5 did not always write nodedb.member. Such a member is recognized by its
 *    ledger, which only backends can read (membership_log_is_lost()).
 */
#ifndef NODEDB_MEMBERSHIP_H
#define NODEDB_MEMBERSHIP_H

#include "shmem.h"

#define NODEDB_RESTORED_FILE "nodedb.restored"
/*
 * An administrator's confirmation that a copied log replaces its original. The next start removes
 * the file, so that later copies lack it. Peers detect an outdated copy by the log positions that
 * the node last reported to them (disk_rollback.c).
 */
#define NODEDB_MOVED_FILE "nodedb.moved"
/* In the data directory: a program that carries the node's state over is running pg_upgrade. */
#define NODEDB_UPGRADING_FILE "nodedb.upgrading"

/* What an administrator does about a missing log. */
#define MEMBERSHIP_LOST_LOG_HINT                                                                   \
	"Mount the log disk or put the directory back. If the log is lost, call nodedb.remove_node() " \
	"on another node, and join again from a new data directory. If this server is a backup, "      \
	"create the file \"" NODEDB_RESTORED_FILE "\" in its data directory and restart it."

/*
 * Examine the data directory, and return the state that backends see until the raft worker sets
 * another. The postmaster calls this when it initializes shared memory, before recovery begins.
 */
extern MemberState membership_first_state(void);

/* Did this server start as a restored backup or a standby? Any process can ask. */
extern bool membership_is_restored(void);

/* Durably create nodedb.restored. It takes effect at the next start. */
extern void membership_record_restore(int elevel);

/* This server is a member now, so a missing log no longer means that it was restored. */
extern void membership_forget_restore(void);

/*
 * Is this a member of an earlier release whose log is missing? The raft worker takes it for a
 * server in no cluster. Call this in a transaction in the replicated database.
 */
extern bool membership_log_is_lost(void);

/*
 * End a login if pg_upgrade has started this server and would lose its state, which fails
 * pg_upgrade's check. NODEDB_UPGRADING_FILE lifts this guard.
 */
extern void membership_refuse_pg_upgrade(void);

#endif
