/*
 * names.h: makes the names that PostgreSQL generates mean the same objects on all nodes.
 */
#ifndef NODEDB_DDL_NAMES_H
#define NODEDB_DDL_NAMES_H

#include "ddl_internal.h"

/* At the origin, after a command: record the names of its indexes, constraints and sequences. */
extern void names_record(const DdlCommand *c);
/* The contents of that record as two lists of strings, for the transaction's branches. */
extern void names_describe(const DdlCommand *c, List **descriptions, List **names);
/* On a replica: a replayed command has created this object. */
extern void names_note_created(Oid classid, Oid object);
/* On a replica: give those objects the names of such a record. */
extern void names_apply(const DdlRecord *r);

/* At the origin, before a command: add a result for each internal trigger that it names. */
extern void names_describe_triggers(DdlCommand *c);
/* On a replica: put this node's names of those triggers into the statement. */
extern void names_translate_triggers(Node *stmt, const List *results);

#endif
