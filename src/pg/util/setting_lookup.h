/*
 * setting_lookup.h: finds PostgreSQL's record and the values of a configuration parameter.
 */
#ifndef NODEDB_SETTING_LOOKUP_H
#define NODEDB_SETTING_LOOKUP_H

#include "compat.h"

#include "utils/array.h"
#include "utils/guc_tables.h"

/* Returns NULL if no parameter has this name. Only the record of a placeholder is ever freed. */
extern struct config_generic *setting_search(const char *name);
/* Like setting_search(), but raises an error if there is no such parameter. */
extern struct config_generic *setting_lookup(const char *name);
/* Like GetConfigOption(), which would round a real number to six digits. Never NULL. */
extern const char *setting_exact_value(const struct config_generic *setting);
/* The items "name=value" that are stored for the pair. InvalidOid stands for all. Never NULL. */
extern ArrayType *setting_stored_array(Oid database, Oid role);
/* What ALTER DATABASE has stored now, or with InvalidOid ALTER ROLE ALL. NULL if nothing. */
extern char *setting_stored_value(Oid database, const char *name);

#endif
