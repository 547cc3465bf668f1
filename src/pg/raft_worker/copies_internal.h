/*
 * copies_internal.h: declarations shared by copies.c, the sending side (copies_out.c), the
 * receiving side (copies_in.c) and the queue (copies_queue.c).
 */
#ifndef NODEDB_COPIES_INTERNAL_H
#define NODEDB_COPIES_INTERNAL_H

#include "raft_worker/copies.h"

#include "node/copy_checkpoint.h"
#include "raft_worker/worker.h"

#define COPY_REQUEST_IDS                                                                           \
	(UINT64_C(1) << 61) /* first ID of copy requests; other requests use other ranges */

extern void copy_answer(uint64 request_id, const WireCopyMessage *m, WireCopyVerdict verdict,
						const char *text);
/*
 * Read a group's copy checkpoint into the current memory context, or return NULL if there is none.
 * An empty `directory` means the data directory.
 */
extern char *copy_seed_read(const char *directory, NdGroupId group, size_t *len);

extern void copy_out_turn(void);
extern bool copy_out_is_sending(void);
extern void copy_out_asked(uint64 request_id, const WireCopyMessage *m);
/* copies_queue.c: whether this node may receive a copy now. A non-voter does not have to queue. */
extern bool copy_queue_is_mine(void);
extern void copy_queue_turn(void);
extern void copy_queue_asked(uint64 request_id, const WireCopyMessage *m);
extern bool copy_queue_answer(uint64 request_id, bool ok, const uint8 *data, size_t len);

/* copies_room.c: while this node is starved of disk space, measure whether a copy of `donor` fits. */
extern void copy_room_turn(NdNodeId donor);
/* Whether this node should now discard its tables to make room for a copy. */
extern bool copy_room_may_discard(void);

extern void copy_in_turn(void);
extern void copy_in_message(uint64 request_id, const WireCopyMessage *m, const uint8 *data,
							size_t len);

#endif
