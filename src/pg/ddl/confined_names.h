/*
 * confined_names.h: the keys of the names that a schema change looks up or creates.
 *
 * A new object changes the replay of a concurrent command if that command has found an object of
 * the same name later in its search path, or a function that fits less well. So a lookup takes the
 * name's key in each schema that it searches, and conflicts with the creation of that name there.
 */
#ifndef NODEDB_DDL_CONFINED_NAMES_H
#define NODEDB_DDL_CONFINED_NAMES_H

#include "ddl_internal.h"

/* Each `keys` is a list of EntryKey *, which may contain duplicates. */
extern void confined_add_key(List **keys, uint64 hash, uint8 mode);

/* Add the key for the creation of this name. */
extern void confined_add_new_name(List **keys, Oid schema, const char *name);
/* The same for an existing relation, type or function. Other objects add nothing. */
extern void confined_add_name_of(List **keys, const ObjectAddress *object);
/* Whether a lookup that has found another object can have the key of this object's name. */
extern bool confined_name_is_shared(const ObjectAddress *object);

/*
 * Add the lookups in a part of a raw statement: an expression, a RangeVar or an IndexElem, or a list
 * of them. Returns false if an expression may refer to a relation, as a type or by a constant.
 */
extern bool confined_add_lookups(List **keys, Node *raw);
/*
 * Add the lookups that a new index could divert in any command, by treating each word of its text
 * as a name. `schemas` has OIDs.
 */
extern void confined_add_words(List **keys, const List *schemas, const char *text);

#endif
