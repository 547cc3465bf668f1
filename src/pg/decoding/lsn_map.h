/*
 * lsn_map.h: maps log entries to LSNs in this node's WAL. A consumer that has all entries up to
 * `entry` needs nothing before the corresponding `lsn`.
 */
#ifndef NODEDB_LSN_MAP_H
#define NODEDB_LSN_MAP_H

#include "nodedb.h"

#include "access/xlogdefs.h"

#define LSN_MAP_POINTS_MAX 1024

typedef struct LsnMapPoint
{
	uint64 entry;
	XLogRecPtr lsn;
} LsnMapPoint;

/* Points in log order. A full map drops every second point. Initialize it with zeros. */
typedef struct LsnMap
{
	int n;
	LsnMapPoint at[LSN_MAP_POINTS_MAX];
} LsnMap;

extern void lsn_map_note(LsnMap *p, uint64 entry, XLogRecPtr lsn);
/* The LSN of the last point at or before this entry, or 0 if there is none. */
extern XLogRecPtr lsn_map_find(const LsnMap *p, uint64 entry);

#endif
