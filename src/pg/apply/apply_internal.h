/*
 * apply_internal.h: declarations shared by the files that replay a write set.
 */
#ifndef NODEDB_APPLY_INTERNAL_H
#define NODEDB_APPLY_INTERNAL_H

#include "nodedb.h"

#include "access/genam.h"
#include "access/skey.h"
#include "access/tableam.h"
#include "executor/executor.h"
#include "util/rights.h"
#include "apply.h"
#include "capture/compressed.h"
#include "capture/writeset_internal.h"

/* A column's value in a write set. `data` points into the record. */
typedef struct WireValue
{
	ValueForm form;
	const char *data;
	Size len;
	WireMethod text_method; /* see compressed.h for these two */
	WireMethod default_method;
} WireValue;

/* Decode parts of a record into the current memory context. Both raise an error on bad input. */
extern char *apply_read_name(NdReader *r);
extern WireValue *apply_read_tuple(NdReader *r, uint64 n_columns);

/* How a record names its row. The numbers are those of "old" in writeset.h. */
typedef enum SearchForm
{
	SEARCH_IDENTITY = 1,
	SEARCH_IMAGE = 2,
	SEARCH_UNIQUE = 3
} SearchForm;

typedef struct ApplyColumn
{
	Column column;
} ApplyColumn;

/* A row that may have a duplicate under a deferrable constraint. */
typedef struct ApplyRecheck
{
	Oid index;
	Oid file; /* the table's file at that time */
	ItemPointerData tid;
} ApplyRecheck;

/* The rechecks of one body. */
typedef struct ApplyRechecks
{
	MemoryContext cx;
	ApplyRecheck *items;
	int64 n;
	int64 cap;
} ApplyRechecks;

/* A table of the body: announced by 'R', opened at its first row. */
typedef struct ApplyTable
{
	struct ApplyTable *next; /* of ApplyTables */
	char *schema;
	char *name;
	uint64 n_columns;		 /* as announced */
	ApplyRechecks *rechecks; /* of the body */
	bool repairing;			 /* opened by the repair worker, which applies no entry */
	bool moving;			 /* its replica is being loaded, which logical decoding must not see */

	Relation rel;	/* NULL: closed; the rest is valid only when open */
	bool skipped;	/* this node does not store its rows, so only `rel` is valid */
	uint64 opening; /* differs each time that any table is opened (apply_held.c) */
	MemoryContext cx;
	ResultRelInfo *result_rel;
	EState *estate;
	ApplyColumn *columns;
	TextSettings settings;
	bool evaluates;				/* some index has expressions or a predicate */
	struct ApplyIndex *indexes; /* if `writable` */
	int n_indexes;
	NdReader *sent;			 /* the 'E' record for the next row, or NULL */
	ItemPointerData place;	 /* from a 'W' record for the next search, or invalid */
	TupleTableSlot *found;	 /* the row that a search has found */
	TupleTableSlot *changed; /* its new version */
	bool writable;			 /* the table lock is one for changes, and its indexes are open */
	SnapshotData dirty;		 /* shows uncommitted rows, so that a search can wait for them */

	Relation index;		/* `identity`, a unique index that narrows an image search, or NULL */
	Relation identity;	/* index by which rows are found; NULL: by their image */
	IndexScanDesc scan; /* of `index`; NULL if there is none, or it is set aside */
	int n_keys;
	ScanKeyData keys[INDEX_MAX_KEYS];
	int key_columns[INDEX_MAX_KEYS]; /* positions in columns */
	BlockNumber near;				 /* a search without an index begins at the last match */
	struct RowHints *hints;			 /* NULL before the first search by image */

	MemoryContext batch_cx; /* values of the rows that wait for insertion */
	TupleTableSlot **batch; /* cap: APPLY_BATCH_ROWS, created when needed */
	NdReader **batch_sent;	/* the 'E' record of each */
	int n_batch;
	int n_batch_slots;
	Size batch_bytes;
	WireMethod batch_method; /* the origin's default_toast_compression for those rows */
} ApplyTable;

#define APPLY_BATCH_ROWS 500
#define APPLY_BATCH_BYTES (256 * 1024)

/* The role and search path from the body's last 'P' record (apply_rights.c). */
typedef struct ApplyWriter
{
	char *path; /* NULL if there was no such record */
	Oid role;	/* InvalidOid means the table's owner */
} ApplyWriter;

extern const ApplyWriter *apply_writer; /* of the body that is being read */
/* The materialized view whose rows follow, if it is refreshed concurrently. */
extern Oid apply_concurrently_refreshed;
extern void apply_writer_read(ApplyWriter *writer, const char *bytes, Size len);

/*
 * These enclose code that searches a table's indexes or evaluates their expressions. Values are read
 * outside of them, under fixed settings.
 */
extern Rights apply_as_writer(Relation rel);
extern void apply_as_end(const Rights *before);

/* These enclose a schema change. They set only the path, because its role controls the table. */
extern int apply_path_begin(void);
extern void apply_path_end(int level);

/* Call one when an attempt ends. The second is for PG_CATCH(): the writer may lack a privilege. */
extern void apply_writer_done(void);
extern void apply_writer_failed(void);
/* Call this if a subtransaction has caught an error that may come from an expression. */
extern void apply_writer_was_caught(void);

/* Without `writable`, rows can only be locked. A second call can make the table writable. */
extern void apply_table_open(ApplyTable *table, bool writable);
extern void apply_table_close(ApplyTable *table);
/* Between two records, only the table's index scan has pinned pages. */
extern void apply_table_release_pins(ApplyTable *table);

static inline WireMethod apply_default_method(const ApplyTable *table, const WireValue *tuple)
{
	return table->n_columns > 0 ? tuple[0].default_method : WIRE_METHOD_NONE;
}

/* Add a row to a batch with the same default method. Returns true if the batch is full. */
extern bool apply_insert(ApplyTable *table, const WireValue *tuple);
/* Insert the waiting rows. */
extern void apply_flush(ApplyTable *table);
/* Find the row by key columns or by its whole image and replace it. */
extern void apply_update(ApplyTable *table, const WireValue *search, SearchForm form,
						 const WireValue *tuple);
/* moved: the row went to another partition. Heap reports that to sessions that find it here. */
extern void apply_delete(ApplyTable *table, const WireValue *search, SearchForm form, bool moved);

/* ---- apply_held.c ---- */

#define HELD_NONE (-1)

/* A row's identity key, and what the transaction is known to hold on that row. */
typedef struct HeldRow
{
	uint64 opening;		 /* of the table; 0: the row cannot be remembered */
	ItemPointerData tid; /* invalid: unknown */
	uint16 position;	 /* in the cache */
	int8 mode;			 /* LockTupleMode or HELD_NONE */
	uint8 key_len;
	uint8 key[46];
} HeldRow;

extern uint64 apply_held_new_opening(void);
/* Fill `row` for the identity key in `tuple`. */
extern void apply_held_find(const ApplyTable *table, const WireValue *tuple, HeldRow *row);
/* The transaction has taken this lock. `tid` is the row's current version, or NULL if unknown. */
extern void apply_held_remember(HeldRow *row, LockTupleMode mode, ItemPointer tid);
extern void apply_held_forget(const HeldRow *row);

/* Find the row and lock it, as its origin did. `held` is from apply_held_find(). */
extern void apply_lock(ApplyTable *table, const WireValue *search, SearchForm form,
					   LockTupleMode mode, HeldRow *held);

/* base: the row that unchanged values are taken from; NULL when there may be none. */
extern void apply_fill_slot(ApplyTable *table, TupleTableSlot *slot, const WireValue *tuple,
							TupleTableSlot *base);
/* If the table's rows are found through this index, find them by scanning from now on. */
extern void apply_stop_searching(ApplyTable *table, Relation index);

/* ---- apply_index.c ---- */

extern void apply_indexes_open(ApplyTable *table);
/* This releases the locks of the indexes, as the end of a statement does. */
extern void apply_indexes_close(ApplyTable *table);
/* Whether the caller should close other tables before it opens one, to make room for its locks. */
extern bool apply_index_locks_are_many(void);
/* Set aside the indexes that an earlier attempt could not search. Call this before opening them. */
extern void apply_indexes_set_aside_condemned(ApplyTable *table);

/* Keep the rest of an 'E' record for the table's next row, which takes and frees it. */
extern void apply_index_read_values(ApplyTable *table, NdReader *r);
extern NdReader *apply_index_take_values(ApplyTable *table);
/* Index a stored row. `sent` is its 'E' record, or NULL. */
extern void apply_insert_index_entries(ApplyTable *table, TupleTableSlot *slot,
									   const NdReader *sent, bool update, bool summaries);
/* Report the indexes in which an updated row may have other keys than on its origin. */
extern void apply_index_check_update(ApplyTable *table, const NdReader *sent, bool is_hot);

extern Relation apply_index_relation(const ApplyTable *table, int number);
/* Find a row that would keep `slot` out of a unique or exclusion index. */
extern bool apply_index_find_conflict(ApplyTable *table, int number, TupleTableSlot *slot,
									  ItemPointer conflict);

/* ---- apply_index_failure.c ---- */

typedef enum IndexUse
{
	INDEX_USE_NONE,
	INDEX_USE_INSERT, /* or a recheck */
	INDEX_USE_SEARCH,
	INDEX_USE_BUILD
} IndexUse;

/* Say to which index the next error is due. Only a search and a build need the relations. */
extern void apply_index_use(IndexUse use, Relation table, Relation index);
/* Call this in PG_CATCH(), outside ErrorContext. It may ask the applier to repeat the entry alone. */
extern void apply_index_failed(void);
/* Whether index operations must run in subtransactions. `table` may be NULL. */
extern bool apply_index_is_careful(const ApplyTable *table);
/* Whether such an error in a careful attempt is a reason to set the index aside. */
extern bool apply_index_error_lasts(int sqlerrcode);
/* The error for which this attempt must set the index aside, or NULL. */
extern const char *apply_index_condemnation(Relation table, Relation index);
/* These enclose a replayed schema change, whose index builds may fail. */
extern void apply_index_begin_schema_change(void);
extern void apply_index_end_schema_change(void);

/*
 * apply_repair.c. Both do nothing unless the table is out of service (damage.h), or is taken out
 * because of apply_entry_stands.
 *
 * apply_supply_row() inserts a placeholder for a row that `search` did not find, and returns true
 * if it did.
 * apply_remove_conflicts() deletes the rows, other than `replaced`, that would keep `slot` out of a
 * unique or exclusion index.
 */
extern bool apply_supply_row(ApplyTable *table, const WireValue *search);
extern void apply_remove_conflicts(ApplyTable *table, TupleTableSlot *slot, ItemPointer replaced);

/*
 * Whether a row that a schema change cannot find may have been lost in the recovery of its group.
 * No other node has the group's rows then, so the caller can skip the row's change.
 */
extern bool apply_accept_lost_row(const ApplyTable *table);

/* Remember that this index must check the row at `tid` again at the end of the entry. */
extern void apply_recheck_add(ApplyRechecks *rechecks, Relation rel, ItemPointer tid, Oid index);
/* Call this before the table is emptied, because it may keep its file. */
extern void apply_recheck_forget(ApplyRechecks *rechecks, Oid relid);
/* Run the rechecks, after all batches are flushed. Waits for uncommitted rows. */
extern void apply_recheck(ApplyRechecks *rechecks);

/* Raises the error that the body does not fit this replica. */
pg_noreturn extern void apply_damaged(const ApplyTable *table, const char *what);

#endif
