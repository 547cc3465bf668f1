/*
 * database_update.h: replicates UPDATE statements on pg_database.
 */
#ifndef NODEDB_DATABASE_UPDATE_H
#define NODEDB_DATABASE_UPDATE_H

#include "compat.h"

extern void database_update_init(void);

#endif
