/*
 * setting_save.h: changes a configuration parameter for a while.
 */
#ifndef NODEDB_SETTING_SAVE_H
#define NODEDB_SETTING_SAVE_H

#include "compat.h"

#include "utils/guc.h"

/*
 * Set a parameter until the caller's NewGUCNestLevel() ends, as a function's SET clause does. This
 * checks no privilege.
 */
static inline void setting_save(const char *name, const char *value)
{
	(void) set_config_option(name, value, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
							 false);
}

#endif
