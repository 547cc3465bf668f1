/*
 * variables.h: functions that may look for what this session has left in its process.
 */
#ifndef NODEDB_BRANCH_VARIABLES_H
#define NODEDB_BRANCH_VARIABLES_H

#include "compat.h"

extern void variables_init(void); /* a hook */
/* Has this session called a function here that may have left something? Cheap. */
extern bool variables_are_set(void);
/* May this function, or a trigger of this table, look for it? */
extern bool variables_matter_to_function(Oid function);
extern bool variables_matter_to_table(Oid relid);

#endif
