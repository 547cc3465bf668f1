/*
 * index_literals.h: finds the parts of a function's body that another session may parse differently.
 *
 * The parser turns 'now'::timestamptz or '01/02/2020'::date into a constant, so the watch of
 * index_notes.h sees no call. It asks this file, which looks at the literal's source text.
 * It does the same for the names of functions. Trying another search path instead would run code
 * that the table's owner has not chosen.
 */
#ifndef NODEDB_INDEX_LITERALS_H
#define NODEDB_INDEX_LITERALS_H

#include "compat.h"

#include "nodes/nodes.h"

/*
 * `tree` is an analyzed query or expression, and `text` is its source, or NULL. The SQL functions
 * that the planner may inline are searched too. Unless `counts_backslashes` is set, all sessions are
 * taken to have standard_conforming_strings on.
 */
extern bool index_literals_follow_session(Node *tree, const char *text, bool counts_backslashes);

#endif
