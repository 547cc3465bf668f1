/*
 * setting_lookup.h: finds PostgreSQL's record of a configuration parameter.
 */
#ifndef NODEDB_SETTING_LOOKUP_H
#define NODEDB_SETTING_LOOKUP_H

#include "compat.h"

#include "utils/guc_tables.h"

/* Raises an error if no parameter has exactly this name. The record is never freed. */
extern struct config_generic *setting_lookup(const char *name);

#endif
