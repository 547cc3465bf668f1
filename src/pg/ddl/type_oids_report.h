/*
 * type_oids_report.h: finds the types whose OIDs differ between nodes.
 */
#ifndef NODEDB_DDL_TYPE_OIDS_REPORT_H
#define NODEDB_DDL_TYPE_OIDS_REPORT_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* A periodic task of the lease worker: update this node's rows of nodedb.node_type_oids. */
extern bool type_oids_publish(void);

/* Append this module's part of nodedb.status(), which is empty if no type differs. */
extern void type_oids_show_differences(StringInfo out);

#endif
