/*
 * places.h: what the remote access method needs from remote.c besides remote.h.
 */
#ifndef NODEDB_REMOTE_PLACES_H
#define NODEDB_REMOTE_PLACES_H

#include "remote.h"

/*
 * A scan that has returned tuple IDs of the group's place, which mean nothing on another node. While
 * it is open, the place can change only by a failover (redo.h), and only if the pin is loose.
 */
typedef struct PlacePin
{
	NdGroupId group; /* 0: nothing is pinned */
	uint64 transaction;
	bool is_loose; /* the branch keeps nothing for the scan */
} PlacePin;

extern void remote_pin(PlacePin *pin, NdGroupId group);
extern void remote_set_pin_loose(PlacePin *pin, bool is_loose);
/* Also closes the branch's cursor, unless that is 0. Raises no error, and may follow an abort. */
extern void remote_unpin(PlacePin *pin, int cursor);

/* Changes whenever tuple IDs that were read earlier may have come to mean other rows. */
extern uint64 remote_tid_epoch(void);

/* ---- for write_queue.c ---- */

/* Choose the group's place, and treat it as holding changes. */
extern void remote_keep_place(NdGroupId group);
/* Send the group's queued changes, if it has any, in a request of their own. */
extern void remote_send_queue(NdGroupId group);
extern bool remote_can_fail_over(NdGroupId group);
/* Whether remote_show_tids() has been called in this transaction. */
extern bool remote_shows_tids(void);
/* As in RemoteHeader. */
extern const char *remote_current_role(void);

#endif
