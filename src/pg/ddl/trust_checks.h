/*
 * trust_checks.h: keeps a replayed command from making checks that its statement does not ask for.
 */
#ifndef NODEDB_DDL_TRUST_CHECKS_H
#define NODEDB_DDL_TRUST_CHECKS_H

#include "nodedb.h"

#include "access/relscan.h"
#include "nodes/pg_list.h"
#include "utils/snapshot.h"

/* Call `run`, which analyzes and runs the statement. `results` are those of its record. */
extern void trust_checks_run(Node *stmt, const List *results, void (*run)(void *arg), void *arg);

/* Whether a replayed command is adding a partition. Its validation scans must find no rows. */
extern bool trust_checks_adds_partition;
/* Whether a branch is adding a partition, and so may evaluate the partition key for its rows. */
extern bool trust_checks_branch_validates;
/* Whether a scan is PostgreSQL's validation of a partition, and not a function's query. */
extern bool trust_checks_is_validation(Relation rel, Snapshot snapshot, uint32 flags);

#endif
