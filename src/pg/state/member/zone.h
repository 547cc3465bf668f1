/*
 * zone.h: the settings that decide where voters and replicas are placed (zone.c).
 */
#ifndef NODEDB_ZONE_H
#define NODEDB_ZONE_H

/* Empty if the node has no zone. The raft worker registers it in the node's member record. */
extern char *nodedb_zone;
extern bool nodedb_keep_all_data;

extern void zone_guc_init(void);
/* Raise an error unless a member with tables is in this zone. */
extern void zone_require_data_node(const char *zone);

#endif
