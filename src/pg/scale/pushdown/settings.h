/*
 * settings.h: gives a fragment the session's values of the settings that it can depend on.
 */
#ifndef NODEDB_PUSHDOWN_SETTINGS_H
#define NODEDB_PUSHDOWN_SETTINGS_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/parsenodes.h"

/* With `of_extensions`, also the session's settings of other extensions whose library is loaded. */
extern void fragment_settings_put(StringInfo out, bool of_extensions);
/* Returns the names and values, in turn, that differ from this process's. */
extern List *fragment_settings_get(StringInfo in);
/* Until the branch's request ends. Returns NULL, or a setting whose value is invalid here. */
extern const char *fragment_settings_apply(const List *settings);

/* Whether the query may change a setting that it reads. A replica would use the old value. */
extern bool fragment_settings_may_change(Query *query);

#endif
