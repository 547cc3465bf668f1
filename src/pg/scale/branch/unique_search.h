/*
 * unique_search.h: searches a unique index for one value, under a dirty snapshot.
 *
 * Such a scan copies a page's entries, and then visits their rows. If an update adds an entry and
 * commits in between, the scan finds neither version. An empty result therefore counts only if no
 * transaction has ended meanwhile.
 */
#ifndef NODEDB_BRANCH_UNIQUE_SEARCH_H
#define NODEDB_BRANCH_UNIQUE_SEARCH_H

#include "nodedb.h"

#include "access/skey.h"
#include "utils/rel.h"
#include "utils/snapshot.h"

typedef struct UniqueSearch
{
	uint64 ended_count; /* of this node's transactions, when the scan began */
	int repeats;
} UniqueSearch;

/* Call this before the scan starts. */
extern UniqueSearch unique_search_begin(void);
/* Whether the caller must start a scan again that has found nothing. */
extern bool unique_search_must_repeat(UniqueSearch *search);

/* The row versions that have a value. */
typedef struct ValueVersions
{
	bool has_settled; /* committed or this transaction's own, and without a running writer */
	bool has_removed; /* one that a running transaction has deleted or replaced */
	bool has_added;	  /* one that a running transaction has added, and not removed again */
	/* The last version with a running writer, which the snapshot names. Invalid if there is none. */
	ItemPointerData busy_tid;
	SnapshotData busy;
} ValueVersions;

extern ValueVersions unique_search_versions(Relation rel, Relation index, ScanKey keys, int count);
/* Wait for the writer that a dirty snapshot has just reported. Returns false if there is none. */
extern bool unique_search_await_writer(Relation rel, ItemPointer tid, const SnapshotData *dirty);

#endif
