/*
 * copies_internal.h: what copies.c and its two sides share: copies_out.c, this server is copied;
 * copies_in.c, it gets a copy.
 */
#ifndef NODEDB_COPIES_INTERNAL_H
#define NODEDB_COPIES_INTERNAL_H

#include "raft_worker/copies.h"

#include "node/copy_checkpoint.h"
#include "raft_worker/worker.h"

#define COPY_REQUEST_IDS                                                                           \
	(UINT64_C(1) << 61) /* of our questions; others use lower and higher ones */

extern void copy_answer(uint64 request_id, const WireCopyMessage *m, WireCopyVerdict verdict,
						const char *text);
/* In TopMemoryContext or the current one; NULL: there is none. directory "": that of the data */
extern char *copy_seed_read(const char *directory, NdGroupId group, size_t *len);

extern void copy_out_turn(void);
extern void copy_out_asked(uint64 request_id, const WireCopyMessage *m);
/* copies_queue.c: is it this node's turn to get a copy? Who has no vote need not wait for one. */
extern bool copy_queue_is_mine(void);
extern void copy_queue_turn(void);
extern void copy_queue_asked(uint64 request_id, const WireCopyMessage *m);
extern bool copy_queue_answer(uint64 request_id, bool ok, const uint8 *data, size_t len);

extern void copy_in_turn(void);
extern void copy_in_message(uint64 request_id, const WireCopyMessage *m, const uint8 *data,
							size_t len);

#endif
