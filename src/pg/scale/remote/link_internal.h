/*
 * link_internal.h: the state of a link, which link.c, link_direct.c and link_offer.c share.
 */
#ifndef NODEDB_REMOTE_LINK_INTERNAL_H
#define NODEDB_REMOTE_LINK_INTERNAL_H

#include "channels.h"
#include "link.h"

#include "lib/ilist.h"

typedef struct DirectLink
{
	Channel *channel;	   /* NULL: the link uses the relay */
	StringInfoData kept;   /* the records for the channel that are not known to have arrived */
	uint32 first_kept;	   /* the number of the first one */
	int written_bytes;	   /* of `kept`, on the current path */
	uint32 received_count; /* on the channel */
	uint32 skip_count;	   /* of those, how many the relay will deliver again */
	bool was_closed;	   /* the other end knows that the link has ended */
	bool is_torn;		   /* a part of a batch was not handled */

	Lane *lane; /* at the coordinator, like all that follow; set while the link holds it */
	LanePeer *peer;
	uint32 stream_epoch;
	uint64 waits_since_ms; /* 0 after any progress */
	bool has_answer;
	bool owes_open; /* to the relay, after a move */
	bool owes_move;
} DirectLink;

struct Link
{
	dlist_node node;
	NdNodeId peer;
	uint64 id;
	LinkOpen open;
	uint32 other_branches;
	DirectLink direct;
	BranchSlot *slot; /* set only at a branch's end */
	bool announced;	  /* the raft worker must be told when the coordinator closes it */
	bool awaits_check;
	bool has_passed_check;
	bool is_urgent;
	bool is_spare;
	bool was_reclaimed;
	LinkLoss loss; /* 0 while the link works */
	int64 credit;  /* bytes that may be sent now */
	uint32 credit_owed;
	uint32 messages_sent;
	uint32 messages_received;
	dlist_head messages; /* received; only the last one can be incomplete */
};

/* ---- link.c ---- */

extern uint32 link__wait_event;

extern Link *link__add(NdNodeId peer, uint64 id);
/* Whether any link of this process has asked for a branch, and is not lost. */
extern bool link__has_others(void);
/* End the link through the relay. This is safe in a signal handler. */
extern void link__disconnect(Link *link);
/* Returns false if the ring is full. */
extern bool link__relay_record(Link *link, LinkRecordKind kind, uint32 value, const void *payload,
							   Size len);
extern void link__wake_relay(void);
/* Handle a record. Returns where the caller must copy its payload, or NULL. */
extern char *link__take_record(Link *link, const LinkRecord *record);

/* ---- link_direct.c ---- */

extern void link__keep_record(Link *link, LinkRecord record, const void *payload);
/* Write the kept records without waiting. Returns true if none is left to write. */
extern bool link__flush(Link *link);
/* Handle what has arrived, flush, and move the link if its channel has failed. */
extern void link__read_channel(Link *link);
/* The coordinator is about to wait for the channel. Returns true if it has waited too long. */
extern bool link__move_if_silent(Link *link);
/* The following do nothing if the link has no channel. */
extern void link__move(Link *link);
extern void link__follow_move(Link *link, uint32 received_count, uint32 first_repeated);
/* Call this before link__disconnect(), which then may not need the relay. */
extern void link__close_directly(Link *link);
extern void link__release_channel(Link *link);

/* ---- link_offer.c ---- */

/* Give a link that has sent nothing a channel and a new ID, if possible. Serves interrupts. */
extern void link__choose_channel(Link *link);
extern void link__release_lane(Link *link);
/* Note a request for which there was no channel. */
extern void link__count_relayed(void);
/* Serve a link with LINK_OFFERS_CHANNEL. */
extern void link__answer_offer(Link *link);

#endif
