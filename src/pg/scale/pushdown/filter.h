/*
 * filter.h: lets a replica filter the rows of an ordinary remote scan.
 *
 * A statement that updates, deletes or locks rows has no fragments. Instead, each of its scans sends
 * its portable conditions along, and the branch leaves out the rows that fail them
 * (branch/scan_filter.h). A condition that needs the result of a subquery joins the filter with the
 * first request after the plan has run that subquery.
 *
 * A filter is encoded as PostgreSQL's version, the table, the objects, the settings, the plan of a
 * sequential scan with the conditions, and the inputs. Each part is as in a fragment (message.h).
 */
#ifndef NODEDB_PUSHDOWN_FILTER_H
#define NODEDB_PUSHDOWN_FILTER_H

#include "nodedb.h"

#include "nodes/plannodes.h"

/* Filters are used in the statements that start while `is_on` is true. */
extern void pushdown_filter_init(bool (*is_on)(void));
/* No scan of this new plan will send a filter. */
extern void pushdown_filter_forbid(PlannedStmt *plan);

#endif
