/*
 * oid_hashes.h: recognizes the immutable functions whose results can differ between nodes. The hash
 * of an enum value or a privilege is that of its OID, also within another value.
 */
#ifndef NODEDB_OID_HASHES_H
#define NODEDB_OID_HASHES_H

#include "nodedb.h"

#include "nodes/nodes.h"

/* Whether the function hashes OIDs for some type of argument. */
extern bool oid_hashes_in_function(Oid function);
/* Whether the expression, or list of expressions, passes such a function a value with OIDs. */
extern bool oid_hashes_in_expression(Node *expression);

#endif
