/*
 * writeset.h: what one transaction changed in distributed tables: the body of its entry, and its certification keys.
 *
 * Body: records, each  u32 length (of what follows), u8 op, then
 *   'R' relation: varint relno (dense from 0, in order of first use), string schema, string name, varint natts
 *   'I' insert:   varint relno, tuple
 *   'U' update:   varint relno, u8 old (0: key unchanged, found by the key in the new tuple; 1: old key columns follow; 2: the whole old row follows), [tuple], tuple
 *   'D' delete:   varint relno, u8 old (1 or 2), tuple
 *   'M' move:     like 'D', for a row that an UPDATE moved to another partition. Since rows format 1.
 *   'P' path:     string search path, zero byte, role: under which path and as whom the rows behind it were put into indexes with expressions or predicates,
 *                 which may call functions that look up others by unqualified names. Before the first such row, and when it changes. Version 0.1 writes the
 *                 path alone, and reads as far as the zero byte.
 *   'E' index values: varint relno, u8 flags, then for each expression or partial index: u64 fingerprint, u8 whether the row has an entry, and a tuple with the values of
 *                 its expressions (index_values.h). It belongs to the 'I' or 'U' that follows. Since rows format 2.
 *   'W' where:    varint relno, varint node, varint block, varint offset: the tuple ID under which a branch on that node has changed the row of the 'U', 'D' or
 *                 'M' that follows. Only for a table without a key, and only a hint. Since rows format 2.
 *   'L' row lock: varint relno, u8 mode (LockTupleMode), u8 old (1 or 2), tuple; means nothing without a record that changes something
 *                 Since rows format 1, old may be 3: the tuple has the columns of unique indexes, and all others are "unchanged".
 *   'T' table lock: varint relno, u8 mode (LOCKMODE); likewise
 *   'Z' empty:    varint relno, u8 flags (EMPTY_*): TRUNCATE or REFRESH MATERIALIZED VIEW has discarded the rows. With EMPTY_PARENT, string schema and
 *                 string name follow: the record only tells logical decoding of that partitioned table, and relno says which part has it. Since rows format 2.
 *   'X' utility:  opaque here, src/pg/ddl
 *   'N' notify:   string channel, string payload; since version 0.4, which writes it when all members read entry format 5
 *   'G' message:  string prefix, string content: a transactional message for logical decoding. Since rows format 2.
 * Strings are varint length + bytes. A tuple is varint natts, then per column u8 form: 0 null, 1 unchanged (big value that the update did not touch),
 * 2 raw (the datum's own bytes, for pinned types without OIDs inside: fixed length or flattened varlena payload), 3 text (the type's output
 * function under pinned settings: enums, composites, reg*, extension types), followed for 2 and 3 by varint length and bytes. Dropped and generated columns: generated ones travel as values.
 * Since rows format 1, a new row may have form 4 instead of 2: a compressed value (compressed.h), also with length and bytes. Its form bytes also name compression methods.
 * Since rows format 2, form 3 is no longer written. Every type without OIDs inside has form 2, and the others have form 5 (value_codec.h).
 *
 * Invariants:
 * 1. Only changes of committed subtransactions remain: an aborted one cuts body, relations and keys back to its beginning.
 * 2. Every lock that can block an applier on another node has a key: rows (by heap's lock mode), unique-index values, relations (all modes).
 *    And every row key has a record that makes an applier take its lock, row locks without a change too: else a base that is sampled behind
 *    the entry would cover a parent's deletion whose check never saw the child (docs/internals/rules.md, "Locks and keys").
 *    The exception is a foreign key check in a reference table (session/reference.h).
 * 3. Names, never OIDs, identify relations: hash of "schema.name" is the relation key.
 * A transaction of several data groups has a body like this in each (parts.h).
 */
#ifndef NODEDB_WRITESET_H
#define NODEDB_WRITESET_H

#include "nodedb.h"
#include "access/xact.h"
#include "executor/tuptable.h"
#include "lib/stringinfo.h"
#include "storage/lock.h"
#include "utils/rel.h"

/* The flags of a 'Z' record. */
#define EMPTY_FIRST				0x01	/* it begins a command */
#define EMPTY_PARENT			0x02
#define EMPTY_CASCADE			0x04
#define EMPTY_RESTART_IDENTITY	0x08
#define EMPTY_REFRESH			0x10	/* of a materialized view, whose new rows follow */
#define EMPTY_CONCURRENTLY		0x20
#define EMPTY_NO_DATA			0x40

/* The node whose branch serves a remote group. remote_init() sets this. */
extern NdNodeId (*writeset_remote_place) (NdGroupId group);

extern bool writeset_has_utility(void);		/* a utility command is, or was, among them */
extern bool writeset_changes_schema(void);	/* one is among them, and was not rolled back */
/* Treat the transaction as if it had a utility command: a part in every group, and the whole body in the first. */
extern void writeset_keep_whole(void);
extern bool writeset_has_emptied(void);		/* a 'Z' record is, or was, among them */
extern bool writeset_has_ops(void);			/* rows or utility commands: the transaction must go through the log */
extern uint64 writeset_body_len(void);		/* bytes */
/* The length of the body's prefix that only a rollback can change. */
extern uint64 writeset_stable_len(void);
/* True from writeset_utility() until writeset_command_finished(), which a failed command never calls. */
extern bool writeset_command_is_running(void);
extern void writeset_command_finished(void);
/* Copy a range of the body (from memory or the spill file). */
extern void writeset_read(uint64 offset, void *dst, Size len);
/* The keys of rows become relation keys, as they do above nodedb.bulk_keys. */
extern void writeset_escalate(void);
/* The keys of values become one for each table, as they do when there are nodedb.bulk_keys of them and of rows. */
extern void writeset_join_values(void);
/* From its place in the log on, values of this table are named that were not before. */
extern void writeset_values_begin(Oid relid);
/* What a key stands for. */
typedef struct KeySource
{
	Oid			relid;			/* InvalidOid: nothing that is a table here */
	Oid			index;			/* a value that was looked for by this index; else InvalidOid */
	uint8		mode;			/* KeyMode */
	bool		row;			/* a row, or a value of a unique index; else the table */
	ItemPointerData tid;		/* row: of a version that has the key, or that was replaced by one */
} KeySource;
/* The strongest key with this hash. False: none has it. */
extern bool writeset_key_source(uint64 hash, KeySource *source);
extern void writeset_reset(void);			/* end of transaction */
extern void writeset_subxact(SubXactEvent event);

/* A lock on a distributed relation, taken by this transaction in any mode, reads included. Cheap when repeated. */
extern void writeset_relation_lock(Oid relid, LOCKMODE mode);
/* The same by name, for DDL (old and new names). */
extern void writeset_relation_lock_name(const char *schema, const char *name, LOCKMODE mode);
/* placement_group() of a distributed table, without looking into the catalog again. */
extern NdGroupId writeset_group(Oid relid);
/* The tables that the transaction has changed, locked or recorded reads of. */
extern const Oid *writeset_relation_oids(int64 *n);
extern uint64 writeset_relation_hash(const char *schema, const char *name);
extern void writeset_key(uint64 hash, uint8 mode);
/* For a transaction that writes to the default group. With several groups, writeset_key() keeps its mode only in a schema change. */
extern void writeset_default_group_key(uint64 hash, uint8 mode);
/* Append a utility record ('X'). */
extern void writeset_utility(const char *data, Size len);

/* Append a notification ('N'). Equal ones of a transaction are told once: PostgreSQL sees to it. */
extern void writeset_notification(const char *channel, const char *payload);
/* Append a message for logical decoding ('G'). */
extern void writeset_message(const char *prefix, const char *content, Size len);

/* Row changes, called by the access method after heap has done its part. */
extern void writeset_insert(Relation rel, TupleTableSlot *slot);
extern void writeset_update(Relation rel, HeapTuple old, TupleTableSlot *slot, LockTupleMode mode, bool is_hot);
extern void writeset_delete(Relation rel, HeapTuple old);
/* The deletion that moves a row to another partition. The insertion is reported separately. */
extern void writeset_move(Relation rel, HeapTuple old);
/* A row of a table whose ACCESS EXCLUSIVE key this transaction has (ddl/rewrite.c): an insertion, without keys of its own. */
extern void writeset_rewritten(Relation rel, TupleTableSlot *slot);
/* Before the record that empties it: what a replica needs to make its indexes anew. */
extern void writeset_emptied(Relation rel);
/* Append a 'Z' record and its key. `relid` is the relation itself, or a partitioned table that is truncated with it. */
extern void writeset_empty(Relation rel, Oid relid, uint8 flags);
/* LOCK TABLE: others must not have changed the table meanwhile, nor change it before this transaction has taken effect. */
extern void writeset_table_lock(Relation rel, LOCKMODE mode);
/*
 * The mode in which this row must be locked if a statement asks for `mode`. KEY SHARE allows
 * concurrent updates, so it becomes SHARE if other nodes could not find the row after an update.
 */
extern LockTupleMode writeset_row_lock_mode(Relation rel, TupleTableSlot *slot, LockTupleMode mode);
/*
 * Record a lock that heap has granted. If the mode is weaker than writeset_row_lock_mode(), this
 * first takes the stronger heap lock, and waits for a transaction that is updating the row.
 */
extern void writeset_row_lock(Relation rel, TupleTableSlot *slot, LockTupleMode mode);

#endif
