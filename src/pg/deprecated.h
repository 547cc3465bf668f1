/*
 * deprecated.h: settings of removed features, which stay accepted (docs/settings.md).
 */
#ifndef NODEDB_DEPRECATED_H
#define NODEDB_DEPRECATED_H

#include "compat.h"

#include "utils/guc.h"

/* The check hook of nodedb.forward_tables. */
extern bool deprecated_check_table_names(char **value, void **extra, GucSource source);

#endif
