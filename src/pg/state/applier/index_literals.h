/*
 * index_literals.h: finds the parts of a function's body that another session may parse differently.
 *
 * The parser turns 'now'::timestamptz or '01/02/2020'::date into a constant, so the watch of
 * index_notes.h sees no call. It asks this file, which looks at the literal's source text.
 * For names, it asks the catalogs what another search path could find. Trying another path instead
 * would run code that the table's owner has not chosen.
 */
#ifndef NODEDB_INDEX_LITERALS_H
#define NODEDB_INDEX_LITERALS_H

#include "compat.h"

#include "nodes/nodes.h"

/*
 * `tree` is an analyzed query or expression, and `text` is its source, or NULL. The SQL functions
 * that the planner may inline are searched too. Unless `counts_backslashes` is set, all sessions are
 * taken to have standard_conforming_strings on. With `has_own_path`, names are not checked.
 */
extern bool index_literals_follow_session(Node *tree, const char *text, bool counts_backslashes,
										  bool has_own_path);
/* Whether the text matches the regular expression, ignoring case. */
extern bool index_literals_match(const char *text, const char *pattern);

#endif
