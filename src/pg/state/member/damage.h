/*
 * damage.h: the tables that are out of service on this node because a majority of the voters has
 * different rows. The repair worker or the applier adds a table to the list, and the repair worker
 * removes it (../../operate/repair/README.md).
 *
 * Invariants:
 * 1. Only replay and nodedb's own workers, other than branches, read or change a listed table.
 * 2. The list survives a restart. It does not survive a node copy, which replaces the tables.
 * 3. A table leaves the list only if its mismatch count has not changed since it was verified.
 * 4. Once this node has begun to discard its tables (operate/copy/room.c), all of them are out of
 *    service until a node copy replaces them. That includes its standbys and restored backups.
 */
#ifndef NODEDB_DAMAGE_H
#define NODEDB_DAMAGE_H

#include "compat.h"

#include "port/atomics.h"
#include "storage/spin.h"
#include "utils/relcache.h"

#define DAMAGE_TABLES_MAX 4096

typedef struct DamageShared
{
	/* The list. Written under `lock`; `keys` and the counts are also read without it. */
	slock_t lock;
	pg_atomic_uint32 table_count;	/* PG_UINT32_MAX until the file has been read */
	pg_atomic_uint32 slots_used;	/* no slot at or above this one was ever used */
	uint64 keys[DAMAGE_TABLES_MAX]; /* the database ID, then the table's OID; 0 if free */
	uint64 mismatches[DAMAGE_TABLES_MAX];

	volatile bool are_discarded; /* invariant 4; loaded with the list */

	pg_atomic_uint64 repaired_rows; /* the repair workers: rows deleted or inserted */
} DamageShared;

/* Each database has its own, and so its own repair worker. */
typedef struct RepairState
{
	int repair_pid;					   /* see worker_claim() */
	pg_atomic_uint32 repair_failed;	   /* the repair worker: a listed table could not be repaired */
	pg_atomic_uint32 differing_tables; /* housekeeping.c: of nodedb.differing_tables */
	pg_atomic_uint32 tied_tables;	   /* likewise: this node's tied tables (compare/ties.h) */
} RepairState;

extern DamageShared *damage_shared;

extern Size damage_shmem_size(void);
extern void damage_shmem_init(void *at, bool found);

/* The state of the current database, and sums over all databases. */
extern RepairState *damage_repair_state(void);
extern bool damage_repair_has_failed(void);
extern uint32 damage_differing_table_count(void);
extern uint32 damage_tied_table_count(void);

/* The number of listed tables in all databases. Needs no database connection and raises no error. */
extern int damage_table_count(void);
/* The IDs of the databases that have listed tables (databases.h). */
extern struct List *damage_databases(void);
/* Remove the tables of databases that are no longer replicated. Needs a transaction. */
extern void damage_forget_dropped_databases(void);
/* For CREATE DATABASE, in its transaction: a new database has its template's damaged tables. */
extern void damage_copy_database(Oid template_id, Oid new_id);

/* Invariant 4. */
extern bool damage_tables_are_discarded(void);
extern void damage_refuse_if_discarded(void);
/* Returns when the mark is durable. */
extern void damage_mark_discarded(void);

/* The following functions refer to the current database. */
extern bool damage_is_listed(Oid relid);
/* The OIDs of the listed tables. */
extern struct List *damage_tables(void);

/* Raise an error if the table is out of service for this process. */
extern void damage_refuse_if_listed(Relation rel);

static inline void damage_check_access(Relation rel)
{
	if (unlikely(damage_shared != NULL && (pg_atomic_read_u32(&damage_shared->table_count) != 0 ||
										   damage_shared->are_discarded)))
		damage_refuse_if_listed(rel);
}

/* Raise an error if this transaction used a table before it was taken out of service. */
extern void damage_check_commit(void);

/*
 * Take a table out of service, and log that with its name and a reason. Raises an error if the list
 * is full. This function and damage_remove() need a transaction.
 */
extern void damage_add(Oid relid, const char *name, const char *reason);

/*
 * For a command that moves rows between tables: test whether any source table is listed, and add
 * the target tables to the list.
 */
extern bool damage_any_listed(struct List *relids);
extern void damage_inherit(struct List *relids);

/*
 * Record a mismatch: a row was supplied or removed so that a change could be applied. Any part of
 * the table may differ afterwards. Returns false if the table is not listed.
 */
extern bool damage_note_mismatch(Oid relid);
extern uint64 damage_mismatch_count(Oid relid);

/* Return a table to service, unless its mismatch count differs from the given one. */
extern bool damage_remove(Oid relid, uint64 mismatch_count);

#endif
