/*
 * table_search.h: lets a branch answer the scans of an index that is set aside from its table.
 */
#ifndef NODEDB_BRANCH_TABLE_SEARCH_H
#define NODEDB_BRANCH_TABLE_SEARCH_H

#include "compat.h"

#include "utils/relcache.h"

/* If the index is set aside, make this process answer its scans from the table for that long. */
extern void table_search_install(Relation index);

/*
 * Call this for each scan or fragment, with whether it may need such a search. Returns true if it has
 * called branch_decline(), because another replica may have the index.
 */
extern bool table_search_declines(bool is_needed);

#endif
