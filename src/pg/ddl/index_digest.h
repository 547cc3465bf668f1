/*
 * index_digest.h: finds out whether an index build has computed other keys than the origin's.
 */
#ifndef NODEDB_DDL_INDEX_DIGEST_H
#define NODEDB_DDL_INDEX_DIGEST_H

#include "nodedb.h"

#include "access/tableam.h"
#include "nodes/execnodes.h"

struct DdlCommand;
struct DdlRecord;

/* Call `run`. If the results say that it builds an index with user code, digest its builds. */
extern void index_digest_run(const List *results, void (*run)(void *arg), void *arg);
/* For the table access method, before it scans for a build. This may replace the callback. */
extern void index_digest_watch(Relation table, Relation index, IndexInfo *info, bool is_parallel,
							   IndexBuildCallback *callback, void **state);
/* For an applier, before it starts a query, which may belong to a function of an index. */
extern void index_digest_note_query(const PlannedStmt *plan);

/* At the origin, after the command's names have been recorded: record the digests. */
extern void index_digest_record(const struct DdlCommand *c);
/* On a replica: compare this node's digests with those of such a record. */
extern void index_digest_compare(const struct DdlRecord *r);

#endif
