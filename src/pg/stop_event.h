/*
 * stop_event.h: named places where a developer can make a process wait, so that tests arrange interleavings instead of sleeping.
 *
 * A process stops at the events that its nodedb.stop_at lists, shows itself in nodedb.stop_events and goes on after nodedb.continue_from(). With the
 * setting empty, as it is outside tests, an event costs one branch.
 *
 *   backend   reserved           a schema change owns what it will lock, and has not run
 *             nothing-to-do      a command with IF EXISTS or IF NOT EXISTS is not going to be replicated, and has not run
 *             index-announced    CREATE INDEX CONCURRENTLY has written its rows, and has not committed; no interrupt is served here
 *             index-built        ... every node has it, and it is no part of the schema yet
 *             index-looked       ... and the early look for duplicates, of a unique one, is over
 *             index-adopting     ... and the last step has its snapshot, but no lock yet
 *             shards-ready       a table is about to be distributed: every node has its rows prepared, nothing is reserved
 *             shards-cluster-locked  ... it has the cluster's locks, and has not strengthened this node's yet; the applier as well
 *             shards-taken       ... the builder has committed what this transaction takes, which is locked and not changed yet; the applier as well
 *             split-planned      split_group() has chosen the tables, and has not locked them yet
 *             split-added        split_group() has its locks and the new group, and has given it no table yet
 *             snapshot-taken     a cluster snapshot is taken and applied here, but not materialized
 *             lock-again         a table lock request was given up, and is about to be made again
 *             before-retry       a statement that lost a conflict is about to run again, in a new transaction
 *             remote-speculative a branch has a row of INSERT ... ON CONFLICT, which is checked and not confirmed
 *             dirty-fetch        a search for a conflict has read an index entry, but not its row; also in a branch
 *             remote-duplicate   a branch has reported a possible duplicate, which is not confirmed yet
 *             remote-received    a branch's reply has arrived, and is not decoded yet
 *             remote-replied     one of several requests to branches is answered, and that branch's next one is not sent
 *             branches-released  the bases of remote groups are known, and the branches roll back
 *             gathered-drop      a schema change that commits is about to drop the remote rows that it has gathered
 *             before-ask         the chunks are in the log, the other nodes have not been asked about them
 *             before-propose     the write set is encoded, nothing is in the log
 *             proposed           the raft worker has the request; the verdict is open
 *             granted            the verdict is "commit": the ticket is ours, no ledger row yet
 *             before-turn        the ledger row is inserted
 *             in-turn            the turnstile is ours: last moment before the commit
 *             before-advance     committed and visible, the turnstile not moved; no interrupt is served here
 *             before-rollback    the client's ROLLBACK has begun; the locks are still held
 *             roles-in-turn      role commands of another database are in the log, and their session has not committed
 *             roles-committed    ... and now it has, but its worker has not
 *   any       database-begin     CREATE DATABASE is committed in the log, and this node has done nothing yet
 *             database-copying   ... the template's files are copied, and the hidden database is not committed
 *             database-copied    ... the hidden database is committed
 *             database-named     ... it is prepared, named and marked, which is not committed
 *             database-hidden    DROP DATABASE has hidden the database, which is not committed
 *             database-cleanup   the cleanup worker has started, and has removed nothing
 *             indexes-listing    the search for indexes that are set aside has its snapshot, and has looked at no file
 *             locks-released     a commit has had its turn and released its locks, and has not told the readers that it is over
 *             before-unlink      an applier has committed and released its locks, and has not deleted the files that it dropped
 *   backend   object-missing     a large object that it is about to change has no row in nodedb.large_objects
 *   leases    roles-read         this node's roles differ from its published ones, and the new rows are not committed
 *   builder   shards-copied      of a table that is being distributed: the rows of the first pass are copied
 *             shards-locked      ... and it is locked: last moment before the last pass
 *   applier   apply-read         about to replay a batch
 *             apply-commit       replayed, in turn: last moment before the commit
 *   parallel  run-read           about to replay a run
 *   applier   run-replayed       ... it is replayed, and its turn may not have come
 *             run-commit         ... in turn: last moment before the commit
 *   bulk      bulk-read          about to replay a large transaction ahead of its turn
 *   applier   bulk-waits         all pieces that are there are replayed, its turn has not come
 *             bulk-commit        replayed, in turn: last moment before the commit
 *   prefetch  prefetch-round     the prefetcher has requested pages, and still holds its table locks
 *   repair    repair-begin       a table is out of service, and a range of it is about to be fetched
 *             repair-patch       ... the majority's rows are here, and none is changed yet
 *   mover     move-phase         a group's rows have entered a new phase, which is committed
 *             move-switch        all tables of a group are locked, and its new locality is not committed
 *             move-emptied       a table has new, empty files, which is not committed
 *             move-rows          a batch of a table's rows is stored
 *             move-loaded        ... all of them are, and the changes since are not replayed
 *             move-hand-over     ... the table is complete and marked, which is not committed
 *   branch    move-source        about to send a batch of a table's rows
 *   receiver  copy-discard       the tables are marked as discarded, and none is truncated yet
 *             copy-files         a copy of another server comes in: a message of it is written
 *             copy-all           every file is here
 *             database-may-be-dropped  about to inspect one of this server's databases
 *             copy-ready         it is this server's and durable, but does not count yet
 *             copy-sealed        from now on every start takes it over
 *   backend   adoption-prepared, adoption-ledger, adoption-founded, adoption-converted, leaving-converted, leaving-forgotten, abandoned: after these steps of operate/adoption/README.md
 *   task      adoption-relation  a relation has been converted, in either direction. A subscription's worker: table-synchronized, before its table's last commit
 */
#ifndef NODEDB_STOP_EVENT_H
#define NODEDB_STOP_EVENT_H

#include "compat.h"

#include "state/commit/slow_commits.h"

extern char *nodedb_stop_at;

extern Size stop_event_shmem_size(void);
extern void stop_event_shmem_init(void *at, bool found);
extern void stop_event_wait(const char *name);

/* The steps of a commit are timed at these places, too. */
#define STOP_EVENT(name) \
	do { \
		slow_commits_step(name); \
		if (unlikely(nodedb_stop_at[0] != '\0')) \
			stop_event_wait(name); \
	} while (0)

#endif
