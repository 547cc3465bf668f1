/*
 * dispatch.h: passes the callbacks in which nodedb records nothing to the table's storage.
 */
#ifndef NODEDB_TABLEAM_DISPATCH_H
#define NODEDB_TABLEAM_DISPATCH_H

#include "tableam.h"

extern void dispatch_install(TableAmRoutine *routine);

#endif
