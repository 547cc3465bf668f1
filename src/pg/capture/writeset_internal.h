/*
 * writeset_internal.h: what the files of the write set and of its replay share: columns as they travel, keys of indexes, cached facts of a table.
 */
#ifndef NODEDB_WRITESET_INTERNAL_H
#define NODEDB_WRITESET_INTERNAL_H

#include "nodedb.h"

#include "access/tupdesc.h"
#include "executor/tuptable.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "nodes/bitmapset.h"
#include "nodes/execnodes.h"
#include "storage/lock.h"
#include "value_codec.h"
#include "writeset.h"
#include "utils/rel.h"

/* ---- writeset_value.c: one column value on the wire ---- */

typedef enum ValueForm
{
	VALUE_NULL = 0,
	VALUE_UNCHANGED = 1,
	VALUE_RAW = 2,
	VALUE_TEXT = 3,
	VALUE_COMPRESSED = 4,		/* instead of VALUE_RAW, in a new row only (compressed.h) */
	VALUE_PARTS = 5				/* since rows format 2, which no longer uses VALUE_TEXT (value_codec.h) */
} ValueForm;

/* Which settings the output function of a type may listen to. */
typedef enum TextSettings
{
	TEXT_PLAIN = 0,				/* none */
	TEXT_STYLES,				/* the styles of dates, intervals, floats, bytea, XML and nulls in arrays */
	TEXT_ALL					/* these, the search path, the time zone and the locale of money */
} TextSettings;

typedef struct ValueType
{
	ValueForm	binary_form;	/* VALUE_RAW or VALUE_PARTS */
	ValueForm	form;			/* before rows format 2, and in keys: VALUE_RAW or VALUE_TEXT */
	Oid			base;			/* domains flattened */
	int16		len;
	bool		byval;
	TextSettings settings;		/* VALUE_TEXT */
	FmgrInfo	output;			/* VALUE_TEXT */
	struct ValueReader *reader;	/* VALUE_TEXT; created in cx for the first value */
	MemoryContext cx;
} ValueType;

typedef struct Column
{
	AttrNumber	attnum;
	bool		in_identity;
	bool		in_unique;		/* a key column of a unique index without expressions or a predicate */
	bool		in_index;		/* an index other than GIN may store its value */
	ValueType	type;
} Column;

/* cx keeps what the function look-up allocates. */
extern void value_type_init(ValueType *type, Oid typid, MemoryContext cx);
/* Does a datum of this type hold oids of this node: enum, reg*, aclitem, and whatever contains such or has a composite type's oid in it? */
extern bool value_holds_oids(Oid typid);
/* The same without enums, so true if nodes can sort the values of the type differently. */
extern bool value_holds_oid_aliases(Oid typid);
/* Whether the type, or a part of it, is a base type, an enum or a row type that passes the test. */
extern bool value_holds_type(Oid typid, bool (*matches) (Oid typid));
/* An extension's function may leave parts of a C struct uninitialized, so that each node would compute other bytes. */
extern bool value_may_hold_padding(Oid typid);
/* Lock the relations whose row types are part of the type in ACCESS SHARE mode, which keeps their columns from changing. */
extern void value_lock_row_types(const ValueType *type);
/*
 * Encode a datum in a form that all members read, and return that form. *data points into the datum, into scratch (8 bytes) or into the current
 * memory context. Before all members run 0.7, this needs value_settings_begin().
 */
extern ValueForm value_encode(ValueType *type, Datum value, ValueUse use, char *scratch,
							  const char **data, Size *len);
/* The same for a caller that has chosen the format: that of rows format 2, or the earlier one. */
extern ValueForm value_encode_binary(ValueType *type, Datum value, ValueUse use, char *scratch,
									 const char **data, Size *len);
extern ValueForm value_encode_former(ValueType *type, Datum value, char *scratch, const char **data,
									 Size *len);
/*
 * value_encode() for a column in a body. Returns the form byte, with the value's compression method (compressed.h). `stored` is NULL if the value
 * must travel expanded.
 */
struct StoredRow;
extern uint8 value_encode_column(Column *column, Datum value, struct StoredRow *stored,
								 ValueUse use, char *scratch, const char **data, Size *len);
/* Whether a value of this type can have this form. */
extern bool value_form_fits(const ValueType *type, ValueForm form);
/*
 * The datum for VALUE_RAW, VALUE_PARTS or VALUE_TEXT, in the current memory context. The last needs value_settings_begin(). Raises an error if the
 * form or the bytes do not fit the type.
 */
extern Datum value_decode(ValueType *type, ValueForm form, const char *data, Size len);
/* Whether the datum has exactly this encoding. The form must fit, and VALUE_TEXT needs value_settings_begin(). */
extern bool value_matches(ValueType *type, Datum value, ValueForm form, const char *data, Size len);
/* The same, but ignoring what release 0.6 did not replicate exactly. Always needs value_settings_begin(). */
extern bool value_is_similar(ValueType *type, Datum value, ValueForm form, const char *data,
							 Size len);
/*
 * The bytes that represent a datum in a certification key or a cluster lock, returned as by value_encode(). They are the same on all nodes that
 * have the row, in every release. Needs value_settings_begin().
 */
extern void value_view(ValueType *type, Datum value, char *scratch, const char **data, Size *len);
/* Do both hold the same bytes? false for equal values stored in different ways is allowed. */
extern bool value_same_image(Form_pg_attribute att, Datum a, Datum b);
/* Is it a big value that the update did not touch, so that it need not travel? */
extern bool value_big_unchanged(Form_pg_attribute att, Datum old_value, Datum new_value);
/* Pin what output functions listen to; returns what value_settings_end() wants. Free when nothing has to be changed. */
extern int	value_settings_begin(TextSettings settings);
extern void value_settings_end(int level);

/* ---- writeset_relation.c: facts of a table, kept until its relcache entry changes ---- */

typedef enum HashKind
{
	HASH_EXTENDED,				/* the 64-bit hash function that belongs to the index's equality operator */
	HASH_STANDARD,				/* the same, 32 bits: an operator class without an extended one */
	HASH_TEXT					/* enums and reg*: the text, for the datum differs from node to node */
} HashKind;

typedef struct KeyColumn
{
	AttrNumber	attnum;			/* 0: an expression */
	HashKind	kind;
	Oid			collation;
	Oid			family;			/* of its operators in the index */
	FmgrInfo	hash;			/* HASH_EXTENDED, HASH_STANDARD */
	ValueType	text;			/* HASH_TEXT */
} KeyColumn;

typedef struct KeyIndex
{
	Oid			indexoid;
	uint64		seed;
	bool		nulls_not_distinct;
	bool		deferrable;
	bool		evaluated;		/* expressions or a predicate: needs the executor */
	Bitmapset  *atts;			/* what its columns, expressions and predicate look at, offset by FirstLowInvalidHeapAttributeNumber */
	IndexInfo  *info;			/* of the transaction `info_serial`, when evaluated; the same holds for row */
	TupleTableSlot *row;
	uint64		info_serial;
	int			n_columns;
	KeyColumn	columns[INDEX_MAX_KEYS];
} KeyIndex;

/*
 * Values by which a SERIALIZABLE reader may have looked for rows: of the leading plain columns of an index, the first one alone, the first two, and so on; of a
 * unique index without all of them, for that is a key of its own (writeset_keys.c).
 */
typedef struct ValueIndex
{
	Oid			indexoid;
	uint64		seed;			/* of the table alone: nodes may call the index what they like */
	int			n_columns;		/* at least 1 */
	KeyColumn  *columns;
	int		   *places;			/* of each column in its table, without dropped ones */
	Bitmapset  *atts;			/* all columns on which an index scan's answer depends, offset by FirstLowInvalidHeapAttributeNumber */
	bool		trust_known;
	bool		trusted;		/* trust_known: readset_index_is_named() */
} ValueIndex;

/*
 * A unique index that a foreign key could reference, in a table without an identity index. Heap
 * locks a row exclusively to change such a column, so KEY SHARE keeps the value as it is.
 */
typedef struct NamingIndex
{
	char	   *name;
	KeyIndex   *key;			/* NULL: no hash expresses its values */
	int			n_columns;
	AttrNumber	columns[INDEX_MAX_KEYS];
} NamingIndex;

typedef struct RelationInfo
{
	MemoryContext cx;
	char	   *schema;
	char	   *name;
	int			n_columns;		/* live ones */
	Column	   *columns;
	TextSettings settings;		/* the most that any column asks for */
	bool		has_identity;	/* rows are found by an index: replica identity or primary key */
	KeyIndex   *identity;		/* NULL: none, or one that no hash expresses */
	int			n_uniques;
	KeyIndex  **uniques;		/* all other unique indexes */
	int			n_naming;
	NamingIndex *naming;		/* sorted by name, so that all nodes choose the same index */
	int			n_values;
	ValueIndex **values;
	bool		exclusive;		/* a constraint that no hash expresses: every change takes the relation key alone */
	bool		evaluates;		/* some index has expressions or a predicate */
	struct RelationInfo *next_retired;
} RelationInfo;

/* One table in the eyes of this session; the part below is of the transaction whose serial and epoch it carries. */
typedef struct RelationEntry
{
	Oid			relid;
	bool		hash_known;
	uint64		hash;			/* writeset_relation_hash() of its name */
	NdGroupId	group;			/* with the hash: whose log its changes go through */
	bool		is_reference;	/* with the hash: a reference table (session/reference.h) */
	RelationInfo *info;			/* NULL: not known yet, or out of date */
	uint64		changes;		/* invalidations so far */
	uint64		epoch;			/* of modes and relno */
	uint32		modes;			/* bit per lock mode that has its key; 1 << NoLock: the key that stands for all its values */
	int64		relno;			/* in the body, -1: not announced */
	uint64		row_serial;		/* the transaction that last took row keys here */
	uint64		value_serial;	/* the same of value keys */
	uint64		change_serial;	/* the same of row keys that conflict with checks in a reference table */
} RelationEntry;

extern RelationEntry *relation_entry(Oid relid);		/* with the hash */
extern RelationEntry *relation_entry_full(Relation rel);	/* with info as well */
/* The unique index with this OID, or NULL if there is none or no hash expresses its values. */
extern KeyIndex *relation_find_key_index(Relation rel, Oid index);
extern void relation_each_entry(void (*visit) (RelationEntry *entry));
/* End of the transaction: free what was replaced meanwhile. */
extern void relation_sweep(void);
/* The index by which rows are found: replica identity, or else the primary key; InvalidOid when there is none. */
extern Oid	relation_identity_index(Relation rel);

/* ---- writeset_keys.c ---- */

/* info is handed in: an index expression may run into an invalidation that takes it out of the entry. */
extern void keys_insert(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *values, bool *nulls);
extern void keys_delete(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *values, bool *nulls);
extern void keys_update(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *old_values, bool *old_nulls, Datum *values,
						bool *nulls, bool identity_changed, uint8 mode);
/*
 * The key that names the row: its identity, or else its first value in a naming index. Only an
 * update that locks the row exclusively changes these. A row with neither is named by its image.
 *
 * Returns false if no hash expresses the name. Changes of the row then take the relation key.
 */
extern bool keys_row(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *values, bool *nulls, uint64 *hash);
/*
 * That key changes if a row type in it gains or loses a field, which would void a lock on the row.
 * This makes such a command wait for the transaction. Call it before computing the key.
 */
extern void keys_lock_row_types(const RelationInfo *info, const bool *nulls);
/*
 * A key that every release takes when it changes this version of the row: its identity, or else its
 * image. Returns false if no hash expresses the identity.
 */
extern bool keys_version(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *values, bool *nulls, uint64 *hash);
/* Whether the row has a value without nulls in a naming index, hashable or not. */
extern bool keys_has_unique_value(const RelationInfo *info, const bool *nulls);
/* Hash of the row's value in a unique index. False: the index has none that another row could not have. */
extern bool keys_unique(Relation rel, KeyIndex *key, Datum *values, bool *nulls, uint64 *hash);
/* Hash of a value of a unique index, from the values of its key columns, none null. */
extern uint64 keys_value(KeyIndex *key, Datum *values);
/* For a row lock where keys_row() has no key: the hash of the bytes of the row's key columns. It is no certification key. */
extern uint64 keys_key_image(RelationEntry *entry, RelationInfo *info, Datum *values, bool *nulls);
extern uint64 keys_value_or_null(KeyIndex *key, Datum *values, const bool *nulls);
/* Hashes of the first column's value, of the first two columns', and so on, n of them. The row's values, not the index's: by attribute number. */
extern void keys_prefixes(ValueIndex *index, Datum *values, bool *nulls, uint64 *hashes);
/* Hash of the first n columns' values, in the order of the index. */
extern uint64 keys_prefix(ValueIndex *index, Datum *values, bool *nulls, int n);
/* What stands for all values of the table: in the keys of a writer that does not name its values, and of every reader by values. */
extern uint64 keys_any_value(const RelationEntry *entry);
/*
 * Which of the table's indexes gives this row this key? Fills the values of the index (INDEX_MAX_KEYS of each); they live as long as the row and the
 * transaction. InvalidOid: none.
 */
extern Oid	keys_index(RelationInfo *info, Relation rel, Datum *row_values, bool *row_nulls, uint64 hash, Datum *values, bool *nulls);
extern void keys_lock(Relation rel, RelationEntry *entry, RelationInfo *info, Datum *values, bool *nulls, uint8 mode);

/* ---- writeset.c ---- */

typedef struct WriteKey
{
	uint64		hash;
	uint8		mode;
	bool		row;			/* of a table that the session may escalate */
	bool		value;			/* of a value that a reader may look for: stands for itself until there are too many */
	bool		everywhere;		/* LOCK TABLE: other groups must know of it, too (parts.c) */
	bool		name;			/* from writeset_name_key() */
	bool		reference;		/* of a reference table: stands in every part, in its own mode */
	ItemPointerData tid;		/* row: of the version that gave the key, or that was replaced by it */
	Oid			relid;			/* InvalidOid: of no table of this node */
	NdGroupId	group;			/* of the table; 0: of no table of this node */
} WriteKey;

/* All keys, also those that count no more. */
extern const WriteKey *writeset_taken(uint32 *n);
/* Not if it is of a row, or of a value, and the table stands for them. */
extern bool writeset_key_counts(const WriteKey *key);
/* The group of each announced table, by its number in the body. */
extern const NdGroupId *writeset_relation_groups(int64 *n);

/* Whether the key conflicts with a foreign key check in a reference table. It then gives the transaction a part in every group. */
static inline bool writeset_key_changes_reference(const WriteKey *key)
{
	return key->reference && (key->mode == KEY_ROW_UPDATE || key->mode >= KEY_REL_EXCLUSIVE);
}

/* Whether the transaction has taken such a key, even in a subtransaction that was rolled back. */
extern bool writeset_may_change_reference(void);
/* The reference table in which the running query checks a foreign key, or InvalidOid. */
extern Oid	writeset_checked_reference;
/* How many row locks of such checks have a key but no record. */
extern uint32 writeset_reference_lock_count(void);
/* Changes when the transaction ends, and when a rollback removes keys. */
extern uint64 writeset_epoch(void);

/* A shared key for a name or a row type that a value depends on (value_names.h). */
extern void writeset_name_key(uint64 hash);

/* Identifies the transaction: grows with every writeset_reset(). */
extern uint64 writeset_serial(void);
/* Take the relation key of a lock mode, once. */
extern void writeset_entry_lock(RelationEntry *entry, LOCKMODE mode);
/* A row key or unique value key of this table; becomes the relation's when there are too many. */
extern void writeset_row_key(RelationEntry *entry, uint64 hash, uint8 mode);
/* Are values of this table's rows still to be named? If not, the key that stands for all of them is there. */
extern bool writeset_wants_values(RelationEntry *entry);
extern void writeset_value_key(RelationEntry *entry, uint64 hash);

#endif
