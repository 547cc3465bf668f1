/*
 * online.h: the rows of a table are spread beside its writers: each node prepares the files that its shards will have, and only their exchange takes the table (ACCESS EXCLUSIVE).
 *
 * On one node, of three kinds of processes:
 *   session   wants it: has the lease worker tell all nodes by rows of nodedb.shard_builds, waits until all that are worth waiting for are ready, issues the schema change (wait.c)
 *   builder   a background worker of each node for itself: copies the rows, builds indexes, follows the writers, in one transaction (builder.c, copy.c)
 *   switcher  whoever runs the schema change, the session or the applier: gets the table's lock, has the builder finish, takes the files (switch.c)
 *
 * Phases (who moves them):
 *   IDLE -> STARTING              lease worker, which then starts the process
 *   STARTING -> COPYING -> INDEXING -> FOLLOWING -> READY    builder; of an array SORTING, which reads the rows, comes before COPYING
 *   READY -> YIELDED              builder, asked by a switcher: it has let go of its lock, and does not look at the table
 *   YIELDED -> DONE               builder, told that the switcher has the lock: the last changes are copied, its transaction is committed
 *   any -> FAILED                 builder: it has rolled back, and will not try again for this session
 *   any but DONE, FAILED -> IDLE  builder, when it ends; it is started again while the session waits
 *
 * Invariants:
 * 1. The copy is the builder's transaction, open from the first row to the switch: what ends the builder before (an error, a crash, a session that is gone) leaves nothing of it. Rows of the
 *    copy are younger than every snapshot that was taken before the last moment: those get 40001 (state/replica/resharded.h); a snapshot
 *    taken later sees all of them, and meanwhile nobody else can change the table.
 * 2. A copy is taken by a switcher only that has changed nothing in its transaction, so that what is committed is all that there is to see; by an applier only when the schema change is
 *    alone in its transaction and it is its turn (apply_alone), so that it is not begun again behind the builder's commit. A bulk applier takes it while it prepares the schema change,
 *    because the last pass grows with the table and must not delay other commits. All others, and a preparation that starts again, copy the rows under the lock.
 * 3. Whether a node takes what it has prepared or copies under the lock, the same rows end in the same tables. No node needs another's copy.
 * 4. The builder holds ACCESS SHARE on the table and its local shards until it yields, and gives up its copy for any session that waits for a conflicting lock.
 * 5. A ready builder instead releases those locks while a sharding asks for the table. Before its next pass, it checks that the shards, columns and files are unchanged.
 */
#ifndef NODEDB_DDL_SHARDS_ONLINE_H
#define NODEDB_DDL_SHARDS_ONLINE_H

#include "ddl/ddl_internal.h"

#include "shards.h"

#include "storage/dsm.h"
#include "storage/spin.h"
#include "utils/rel.h"

#define SHARDS_PREFIX "shard_build_"	/* of the names of the builder's tables, in schema nodedb */
#define SHARDS_OWNER_GONE_MS 30000	/* after this time, the sessions of a disconnected node count as ended */

typedef enum ShardsPhase
{
	SHARDS_IDLE = 0,
	SHARDS_STARTING,
	SHARDS_SORTING,
	SHARDS_COPYING,
	SHARDS_INDEXING,
	SHARDS_FOLLOWING,
	SHARDS_READY,
	SHARDS_YIELDED,
	SHARDS_DONE,
	SHARDS_FAILED
} ShardsPhase;

typedef struct ShardsJob
{
	char		session[NAMEDATALEN];	/* node.incarnation.pid.number; empty: none */
	char		schema[NAMEDATALEN];
	char		table[NAMEDATALEN];
	char		column[DIMENSIONS_TEXT_MAX];	/* the partition key's text (arrays/arrays.h); empty: one table */
	int			n_shards;		/* of the new ones; 1 for one table */
	int			modulus;		/* their base modulus (layout.h) */
} ShardsJob;

typedef struct ShardsShared
{
	slock_t		lock;			/* all of it */

	/* session */
	NameData	driver;			/* of the queue (queue.c); empty: none */
	bool		has_had_driver; /* since the server started; read without the lock */
	int			want_pid;		/* 0: none */
	uint32		want_number;
	ShardsJob	want;
	dsm_handle	want_description;	/* worker_session_describe() */

	/* lease worker, while there is no builder */
	ShardsJob	job;
	bool		unwanted;		/* lease worker, switcher: the builder ends */
	bool		gives_way;		/* a schema change of the table has canceled the builder's attempt */

	/* builder */
	int			pid;			/* 0: none */
	int			pgprocno;
	ShardsPhase phase;
	Oid			relid;
	int64		rows;			/* copied, by the first pass */
	int64		rows_estimated;
	int			passes;
	char		message[256];	/* FAILED: why; READY: the transaction that the switch should wait for, if any */

	/* switcher */
	int			switcher_pid;	/* 0: none */
	int			switcher_pgprocno;
	LocalTransactionId switcher_lxid;
	TransactionId switcher_xid; /* it has the lock; it is over when this is */
} ShardsShared;

/* Each database has its own, and so its own builder. */
extern ShardsShared *ddl_shards_state(void);
#define shards_shared (ddl_shards_state())

extern void ddl_shards_init(void);	/* _PG_init */
extern Size ddl_shards_shmem_size(void);
extern void ddl_shards_shmem_init(void *at, bool found);
/* For the builder, in a transaction: adopt the session that has asked for the job (worker_session.h). */
extern void ddl_shards_adopt_session(const ShardsJob *job);
/* The phase, and a word to the lease worker, which tells the other nodes. */
extern void ddl_shards_set_phase(ShardsPhase phase);
/* For the builder: it is ready, and a sharding waits for the table or has locked it (invariant 5). */
extern bool ddl_shards_switch_waits(void);
/* Of a builder's table, and of its index that stands for one of the table's. */
extern char *ddl_shards_hidden_name(int shard, Oid index);

/* ---- wait.c: the session ---- */
/* Returns when all nodes are ready, or at once where that is not to be had: then the rows are copied under the lock. ereports what a node reports. */
extern void ddl_shards_prepare(const Sharding *p, bool awaits_blockers);

/* Has a builder left tables or files in this database? Needs an SPI connection. */
extern bool ddl_shards_have_leftovers(void);

/* ---- blockers.c ---- */
/* The process of a long transaction that uses the table, or 0. Cancels autovacuum. Pass the same variable each time, at first with 0. */
extern int	ddl_shards_find_blocker(Oid relid, TimestampTz *blocked_since);

/* ---- switch.c ---- */
/* Another schema change of these tables is about to run here: the builder of one of them begins anew behind it. */
extern void ddl_shards_give_way(List *relids);
extern bool ddl_shards_are_prepared(void);
/* Before the table is locked: true: this node's builder has what is needed, and has let go of its lock. */
extern bool ddl_shards_yield(const Sharding *p);
/* With the table locked: true: the builder's tables have all rows. */
extern bool ddl_shards_finish(void);
/* The shards, in order of remainders, take the builder's files, with indexes for those of `table`; or one table does. */
extern void ddl_shards_take(Oid table, const Oid *shards, int n_shards);

/* ---- copy.c: the rows, in the builder's transaction ---- */
typedef struct ShardsCopy ShardsCopy;

/* Locks the table and its shards (ACCESS SHARE), and makes the hidden tables. Allocates in the current context. */
extern ShardsCopy *ddl_shards_copy_begin(const ShardsJob *job);
/* The first pass reads all rows before it writes them. */
extern bool ddl_shards_copy_sorts(const ShardsCopy *c);
extern Oid	ddl_shards_copy_relid(const ShardsCopy *c);
extern double ddl_shards_copy_estimate(const ShardsCopy *c);
/* The rows that are committed now go into the hidden tables, or what has changed since the last pass does; returns how many. */
extern int64 ddl_shards_copy_pass(ShardsCopy *c);
/* After the first pass. */
extern void ddl_shards_copy_index(ShardsCopy *c);
/* ereports when somebody waits for a lock that ours stands in the way of; looks twice a second. */
extern void ddl_shards_copy_give_way(ShardsCopy *c);
extern void ddl_shards_copy_unlock(ShardsCopy *c);
/* If the locks were released, takes them again and calls ddl_shards_copy_check(). Returns false instead of waiting. */
extern bool ddl_shards_copy_try_lock(ShardsCopy *c);
/* Raises an error if the table's shards, columns or files are not those that were copied. */
extern void ddl_shards_copy_check(ShardsCopy *c);
extern void ddl_shards_copy_end(ShardsCopy *c);

/* ---- files.c: what a crash would leave ---- */
/* The builder has made these tables (their TOAST tables are listed as well), or indexes. */
extern void ddl_shards_files_add(const List *relids);
/* Its transaction is over, or PostgreSQL is about to roll it back. */
extern void ddl_shards_files_forget(void);
/* Was there a crash? */
extern bool ddl_shards_files_left(void);
/* Then drop what nobody owns; returns how many. In a transaction. */
extern int	ddl_shards_files_drop(void);

#endif
