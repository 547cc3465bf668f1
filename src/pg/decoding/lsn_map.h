/*
 * lsn_map.h: places in a node's WAL: who has all entries of the log up to one has all in front of it.
 */
#ifndef NODEDB_LSN_MAP_H
#define NODEDB_LSN_MAP_H

#include "nodedb.h"

#include "access/xlogdefs.h"

#define PLACES_MAX 1024

typedef struct Place
{
	uint64 entry;
	XLogRecPtr lsn;
} Place;

/* In their order; the older, the fewer. Zero at the beginning. */
typedef struct Places
{
	int n;
	Place at[PLACES_MAX];
} Places;

extern void lsn_map_note(Places *p, uint64 entry, XLogRecPtr lsn);
/* The last place of an entry up to this one; 0: not known. */
extern XLogRecPtr lsn_map_find(const Places *p, uint64 entry);

#endif
