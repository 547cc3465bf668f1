/*
 * zone.h: the setting nodedb.zone (zone.c).
 */
#ifndef NODEDB_ZONE_H
#define NODEDB_ZONE_H

/* Empty if the node has no zone. The raft worker registers it in the node's member record. */
extern char *nodedb_zone;

extern void zone_guc_init(void);
/* Raise an error unless a member with tables is in this zone. */
extern void zone_require_data_node(const char *zone);

#endif
