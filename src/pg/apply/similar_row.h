/*
 * similar_row.h: finds a row whose values release 0.6 has replicated inexactly.
 */
#ifndef NODEDB_SIMILAR_ROW_H
#define NODEDB_SIMILAR_ROW_H

#include "apply_internal.h"

/*
 * Call this if no row matches `search`. Returns the search values of a row that matches as release
 * 0.6 compared rows, or NULL. It may raise the error of apply_ask_alone() instead.
 */
extern const WireValue *similar_row_find(ApplyTable *table, const WireValue *search,
										 SearchForm form);

#endif
