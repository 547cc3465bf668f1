/*
 * aside_list.h: finds, counts and reports the indexes that are set aside (index_aside.h).
 */
#ifndef NODEDB_ASIDE_LIST_H
#define NODEDB_ASIDE_LIST_H

#include "index_aside.h"

#include "lib/stringinfo.h"
#include "port/atomics.h"
#include "storage/lockdefs.h"

/* Each database has its own. Any process sets the flags, and the lease worker resets them. */
typedef struct AsideState
{
	pg_atomic_uint32 index_count; /* written by the lease worker */
	pg_atomic_uint32 has_changed;
	pg_atomic_uint32 wants_comparison;
} AsideState;

typedef struct AsideIndex
{
	Oid index;
	Oid table;
	bool refuses_writes;
	IndexMark mark;
} AsideIndex;

extern Size aside_list_shmem_size(void);
extern void aside_list_shmem_init(void *at, bool found);
extern AsideState *aside_list_state(void);

/* A mark has changed. The lease worker looks at the marks when this transaction has ended. */
extern void aside_list_note_change(void);
/* This node may have a surplus row. The lease worker starts a new round of comparison. */
extern void aside_list_request_comparison(void);
extern void aside_list_count_addition(void);

/*
 * Lock a table because one of its indexes has rejected a row. No certification key announces that lock, so the
 * guard asks aside_list_is_locking() whether to expect certified transactions among its holders.
 */
extern void aside_list_lock_table(Oid relid, LOCKMODE mode);
extern bool aside_list_is_locking(void);

/* The OIDs of the current database's indexes that are set aside. This visits every index. */
extern List *aside_list_indexes(void);
/*
 * Returns false if the index is gone or in use. An invalid index is left to the command that
 * builds it. If another process is replacing or dropping the index, only the OIDs are filled in.
 */
extern bool aside_list_describe(Oid oid, AsideIndex *listed);

/* For the metrics: the indexes that are set aside in all databases, and all since startup. */
extern uint64 aside_list_current_count(void);
extern uint64 aside_list_total_count(void);
/* Append the lines of nodedb.status(). */
extern void aside_list_show_status(StringInfo out);

#endif
