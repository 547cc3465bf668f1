/*
 * attach.h: value locks whose keys only the leader knows, because it draws them from a sequence.
 *
 * The owner first asks for an anchor, which is a LOCKS_VALUE lock on a key that nothing else uses.
 * The leader's host attaches the real locks to it and informs the owner, which then lists them.
 *
 * Invariants:
 * 1. Locks are attached only if the leader could grant all of them at once.
 * 2. They end with their anchor, so a late or repeated attachment leaves no lock behind.
 * 3. A new session loses an attached lock that its owner has not listed yet.
 */
#ifndef ND_LOCKS_ATTACH_H
#define ND_LOCKS_ATTACH_H

#include "locks.h"

typedef struct LockAnchor
{
	NdGroupId group;
	NdNodeId node;
	LockOwnerId owner;
	uint32_t number;
} LockAnchor;

/* On the leader: whether the anchor still waits, as it does for a recalled table grant. */
bool locks_anchor_waits(Locks *locks, const LockAnchor *anchor);
/*
 * On the leader: locks these values of the anchor's table, and sets the index to apply. After false
 * the owner must release the anchor and ask as usual.
 */
bool locks_attach(Locks *locks, const LockAnchor *anchor, const uint64_t *keys, uint32_t count,
				  uint64_t *index);
/* On the owner's node: like locks_note(), but tells the leader, which may be a new one. */
NdStatus locks_note_attached(Locks *locks, const LockRequest *request);

#endif
