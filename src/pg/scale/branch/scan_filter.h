/*
 * scan_filter.h: evaluates the conditions that a coordinator sends with a scan (pushdown/filter.h).
 */
#ifndef NODEDB_BRANCH_SCAN_FILTER_H
#define NODEDB_BRANCH_SCAN_FILTER_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

typedef struct ScanFilter ScanFilter;

/*
 * Read a 32-bit length and a filter into the current memory context. Returns NULL if there is none,
 * or if this node cannot evaluate it.
 */
extern ScanFilter *scan_filter_read(StringInfo request, Relation rel);
/* Adopt the session's settings until the end of this request. Returns false if one is rejected. */
extern bool scan_filter_apply_settings(const ScanFilter *filter);
extern bool scan_filter_passes(const ScanFilter *filter, TupleTableSlot *row);

#endif
