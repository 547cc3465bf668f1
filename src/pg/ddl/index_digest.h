/*
 * index_digest.h: finds out whether an index build has computed other keys than the origin's.
 */
#ifndef NODEDB_DDL_INDEX_DIGEST_H
#define NODEDB_DDL_INDEX_DIGEST_H

#include "nodedb.h"

#include "access/tableam.h"
#include "lib/stringinfo.h"
#include "nodes/execnodes.h"

struct DdlCommand;
struct DdlRecord;

/* The arguments of a table scan for an index build that index_digest_begin() may replace. */
typedef struct BuildScan
{
	IndexInfo *info;
	IndexBuildCallback callback;
	void *state;
} BuildScan;

/* Call `run`. If the results say that it builds an index with user code, digest its builds. */
extern void index_digest_run(const List *results, void (*run)(void *arg), void *arg);
/* Call `run` for any command at its origin. Other nodes do not run it with a command around it. */
extern void index_digest_run_nested(void (*run)(void *arg), void *arg);
/* Digest the builds of this process from now on, or stop doing so. For concurrent builds. */
extern void index_digest_enable(bool is_enabled);

/*
 * The table access method calls this for every index build, even if it will not scan the table. It
 * writes the index's notes (index_notes.h).
 */
extern void index_digest_note_build(Relation index);
/* It then calls these two around a scan that is not parallel. The first may return NULL. */
extern struct DigestedBuild *index_digest_begin(Relation table, Relation index, BuildScan *scan);
extern void index_digest_end(struct DigestedBuild *build);
/*
 * It calls these two around every scan that computes keys, and the second only if the first returns
 * true. They find out whether the index is unverified (index_notes.h).
 */
extern bool index_digest_watch(Relation table, Relation index);
extern void index_digest_end_watch(Relation index, bool has_computed_keys, bool is_digested);
/* For an applier, before it starts a query, which may belong to a function of an index. */
extern void index_digest_note_query(const PlannedStmt *plan);

/* At the origin, after the command's names have been recorded: record the digests. */
extern void index_digest_record(const struct DdlCommand *c);
/* In a branch: answer SCHEMA_REQUEST_DIGEST. */
extern void index_digest_serve(StringInfo request, StringInfo reply);
/* On a replica: compare this node's digests with those of such a record. */
extern void index_digest_compare(const struct DdlRecord *r);

#endif
