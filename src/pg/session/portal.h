/*
 * portal.h: the portal that runs a client's message, for what runs its statement once more: is it alone in its transaction, and how its text is planned
 * again.
 */
#ifndef NODEDB_PORTAL_H
#define NODEDB_PORTAL_H

#include "compat.h"

#include "executor/execdesc.h"
#include "utils/portal.h"

/*
 * Does nothing follow in this transaction? Extended protocol: Sync must be the next message, and have arrived. The simple protocol, whose portals are
 * hidden, makes a block of several statements.
 */
extern bool portal_is_last(Portal portal);
/* Whether a lagging node has converted a parameter under an old schema, and the result may depend on it, as for an enum or a domain. */
extern bool portal_has_outdated_values(Portal portal);
/*
 * Plans the active portal's text under the current schema, in a transaction with a snapshot. Returns NULL if it is not one plannable statement, or if
 * its parameters may have another meaning now.
 */
extern PlannedStmt *portal_plan_again(const char *text, ParamListInfo params, QueryEnvironment *environment);

#endif
