/*
 * type_oids.h: gives the types that a replicated command creates the same OIDs on every node.
 */
#ifndef NODEDB_DDL_TYPE_OIDS_H
#define NODEDB_DDL_TYPE_OIDS_H

#include "nodedb.h"

#include "util/type_oid_range.h"

#include "nodes/nodes.h"

/* A block that no command gets, for types that all nodes create in the same order without one. */
#define TYPE_OIDS_FIXED_BLOCK TYPE_OIDS_FIRST

typedef void (*TypeOidsCallback)(void *arg);

/*
 * At the origin, with the schema reserved: choose a block of OIDs for a command, and return its
 * first OID. Returns InvalidOid if the command creates no types, or if some member cannot read a
 * record with a block.
 */
extern Oid type_oids_choose_block(Node *stmt);

/*
 * Call `callback`. The types that its utility commands create get their OIDs from the block that
 * starts at `first`, in order. With InvalidOid they get ordinary OIDs. Calls may be nested.
 */
extern void type_oids_run(Oid first, TypeOidsCallback callback, void *arg);

/* For code inside type_oids_run() that executes `stmt` without calling ProcessUtility(). */
extern void type_oids_run_statement(Node *stmt, TypeOidsCallback callback, void *arg);

extern Size type_oids_shmem_size(void);
extern void type_oids_shmem_init(void *at, bool found);
extern void type_oids_init(void);

#endif
