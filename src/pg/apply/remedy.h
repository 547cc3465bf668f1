/*
 * remedy.h: tells an administrator which command removes the cause of an applier's error.
 */
#ifndef NODEDB_REMEDY_H
#define NODEDB_REMEDY_H

#include "nodedb.h"

/* Returns complete sentences, palloc'd or constant. It needs no transaction. */
extern const char *remedy_for_error(const ErrorData *error);

#endif
