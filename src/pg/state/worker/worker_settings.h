/*
 * worker_settings.h: the settings of a worker that connects to a database.
 *
 * In ascending priority, a value comes from the configuration file, from a stored setting that the
 * worker's row accepts, from the session that it acts for (worker_session.h), or from its row.
 */
#ifndef NODEDB_WORKER_SETTINGS_H
#define NODEDB_WORKER_SETTINGS_H

#include "workers.h"

/* For the entry point. */
extern void worker_settings_before_connection(const WorkerRow *row);
extern void worker_settings_after_connection(const WorkerRow *row);

/* Take the `fixed` settings of a row, for the rest of this process's life. */
extern void worker_settings_fix(const char *fixed);
extern bool worker_settings_is_fixed(char *name);

#endif
