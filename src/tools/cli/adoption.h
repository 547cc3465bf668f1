/*
 * adoption.h: predicts what "nodedb init" would refuse, change or leave on this server.
 */
#ifndef NODEDB_CLI_ADOPTION_H
#define NODEDB_CLI_ADOPTION_H

#include "server.h"

/*
 * Print the adoption report as comments, for all databases but those in local_databases, which is
 * as in Options. Adds the number of its rows to *row_count. Returns the number
 * of refusals, or -1 after a failure.
 */
extern int adoption_print_report(Server *server, const char *local_databases, int *row_count);

#endif
