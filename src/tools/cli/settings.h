/*
 * settings.h: the part of the command status that concerns settings.
 */
#ifndef NODEDB_CLI_SETTINGS_H
#define NODEDB_CLI_SETTINGS_H

#include "server.h"

/*
 * Print `status`, which is text or a JSON object, and add the settings that differ or are pending.
 * They are left out if the user may not read them, or if the extension is older than 0.7.
 */
extern void settings_print_status(Server *server, const char *status, bool as_json);
/* Warn if this server has settings that wait for a restart. */
void settings_warn_of_restart(Server *server);

#endif
