/*
 * places.h: what the remote access method needs from remote.c besides remote.h.
 */
#ifndef NODEDB_REMOTE_PLACES_H
#define NODEDB_REMOTE_PLACES_H

#include "remote.h"

/*
 * A scan that has returned tuple IDs of the group's place, which mean nothing on another node. While
 * it is open, the place cannot change.
 */
typedef struct PlacePin
{
	NdGroupId group; /* 0: nothing is pinned */
	uint64 transaction;
} PlacePin;

extern void remote_pin(PlacePin *pin, NdGroupId group);
/* Also closes the branch's cursor, unless that is 0. Raises no error, and may follow an abort. */
extern void remote_unpin(PlacePin *pin, int cursor);

/* Changes whenever tuple IDs that were read earlier may have come to mean other rows. */
extern uint64 remote_tid_epoch(void);

#endif
