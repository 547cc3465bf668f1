/*
 * zone.h: the settings that decide where voters and replicas are placed (zone.c).
 */
#ifndef NODEDB_ZONE_H
#define NODEDB_ZONE_H

#include "compat.h"

#include "utils/guc.h"

/* Empty if the node has no zone. The raft worker registers it in the node's member record. */
extern char *nodedb_zone;
extern bool nodedb_keep_all_data;

/* Raise an error unless a member with tables is in this zone. */
extern void zone_require_data_node(const char *zone);

/* The check hook of nodedb.zone. */
extern bool zone_check(char **value, void **extra, GucSource source);

#endif
