/*
 * value_names.h: makes sure that a value means the same at its turn as when it was written.
 *
 * A value in the log depends on the names of the objects that it refers to, on its enum labels and
 * on the fields of its row types. PostgreSQL locks none of these for the writer, and neither does
 * nodedb, so a schema change never waits for such a transaction. The transaction fails with 40001
 * instead, in one of two ways:
 *
 * - A change that its base covers is found by value_names_check(), which reads the catalogs again.
 * - A later change is a certification conflict. The writer has a shared key for each name and row
 *   type, and the schema change has an exclusive key for each one that it ends.
 *
 * The transaction's own schema changes follow its earlier rows in the body, so other nodes decode
 * those rows first. Their names are checked for the last time before the command runs, when its
 * reservation already excludes the other schema changes of the database, and those of the roles.
 */
#ifndef NODEDB_VALUE_NAMES_H
#define NODEDB_VALUE_NAMES_H

#include "value_objects.h"

#include "access/tupdesc.h"
#include "utils/snapshot.h"

/* ---- the transaction that writes values ---- */

/* Raises an error if other nodes may lack the object. Set by ddl/named_objects.c. */
extern void (*value_names_require_replicated)(Oid catalog, Oid object);

/* A value in the write set names the object of this catalog row. `is_stored`: in a new row. */
extern void value_names_use_object(const NameCatalog *catalog, Oid object, HeapTuple row,
								   bool is_stored);
/* A key of a SERIALIZABLE transaction contains that name. Later writers must have the same key. */
extern void value_names_read_object(const NameCatalog *catalog, Oid object, HeapTuple row);
/* Whether, under the snapshot, the object had another name, or its name another object. */
extern bool value_names_differ_under(const NameCatalog *catalog, Oid object, HeapTuple row,
									 Snapshot snapshot);
/* A value in the write set has the fields of this composite type. */
extern void value_names_use_row_type(TupleDesc desc);

/* Whether value_names_check() has anything to check. */
extern bool value_names_are_used(void);
/* Add the shared keys to the write set. Call this at the commit, outside any subtransaction. */
extern void value_names_take_keys(void);
/* Conflict with a rename of this database after the base. The caller checks for an earlier one. */
extern void value_names_use_database(const char *name);
/* Raise an error if anything has changed. Call this after a base is sampled. */
extern void value_names_check(void);
/* The same before a command is added to the write set. What passes is not checked again. */
extern void value_names_before_command(void);
/* The names of the roles that this call would check, as C strings. */
extern List *value_names_unsettled_roles(void);
/*
 * Check before a record of a command's results is added. The command has reserved nothing for the
 * values that it or its event triggers wrote, so these are checked again later.
 */
extern void value_names_after_command(void);

/* ---- the bulk applier ---- */

/*
 * A bulk applier resolves names before its turn, while other schema changes still commit. If two
 * objects swap their names and swap them back, only that applier can notice. It therefore remembers
 * what it resolves from the first call to the end of its transaction. The second call raises an error
 * if a name now means something else, and forgets the names so far. Make it at the turn, and before a
 * command.
 */
extern void value_names_watch_resolved(void);
extern void value_names_check_resolved(void);
/* `schema` is InvalidOid if the catalog's objects are in no schema. */
extern void value_names_note_resolved(const NameCatalog *catalog, Oid object, const char *name,
									  Oid schema);

/* ---- the schema change; the catalogs must still show the old state ---- */

/* The command drops the object, or has altered it, possibly without changing its name. */
extern void value_names_change_object(const NameCatalog *catalog, Oid object, bool is_dropped);
/* The command drops or renames the object with this name. */
extern void value_names_end_name(Oid catalog, const char *name);
/* The command adds a column to the relation, or drops one. */
extern void value_names_change_row_type(Oid relation);

#endif
