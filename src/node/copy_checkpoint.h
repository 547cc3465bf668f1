/*
 * copy_checkpoint.h: aligns the Raft log with a node copy.
 *
 * A is the donor. D receives the copy, because it needs entries that have been truncated. The host
 * copies, recovers and swaps the tables of all groups at once. For each data group, a copy
 * checkpoint (a "seed" in the code) lets D's log continue from those tables. Three indexes matter:
 *
 *   L  (index)       D needs the log after L. L is committed, and is below every chunk and marker
 *                    that a later entry may refer to.
 *   C  (checkpoint)  The index of the certifier state. Later entries are certified again.
 *   S                The last entry in the copied tables. Entries up to S are not applied again.
 *
 * Group 0 and the sequencer group have no tables. D gets their logs as usual, or through ship.c.
 *
 * The host performs these steps:
 *
 * 1. D: NodeCallbacks.copy_wanted() is called, or a rebuild is requested. D keeps running.
 * 2. A: Call node_copy_checkpoint() with *fresh = 1 to check that A is a usable donor, and discard the result.
 *    Start a backup and send the files. This may take hours, so no log is retained yet.
 * 3. A: After the files, but before the backup ends, send D the result of node_copy_checkpoint() for every
 *    data group. Then end the backup. Its WAL contains everything that was durable before, so S >=
 *    C.
 * 4. D: Call node_hold() with all seeds about once per tick until step 6, so that all members
 *    retain their logs from L. ND_COMPACTED means that the seeds are unusable. New seeds are enough
 *    if A also sends its WAL up to a later point; otherwise D needs a new copy.
 * 5. D: Recover the copy while the old server keeps running. The copy is usable only if its ledger
 *    has reached NodeCopyCheckpoint.last_commit in every group. Set NodeCopyCheckpoint.lacks_rows
 *    for the groups that were not ready on A.
 * 6. D: Transfer leadership (node_set_idle()). Swap the tables only after node_hold() has returned
 *    ND_OK for these seeds in this incarnation.
 * 7. D: At every start that finds seeds, call store_open(), node_plant() for each seed, and
 *    node_planted() until it returns ND_OK. Then remove the seeds and call node_create(). No other
 *    driver code may run between the swap and this step.
 *
 * Invariants:
 * 1. L <= C <= S. A seed uses a durable checkpoint, and a checkpoint is stored only when the tables
 *    durably contain what it covers (deliver.c). node_plant() checks this again.
 * 2. A log that contains the entry at L, or starts above it, is kept with its term and vote. A log
 *    is replaced only if it ends below L or has a different entry there, and then all its committed
 *    entries are at or below L. So D never loses an entry that a commit depends on.
 * 3. A log that is kept gets the seed's checkpoint, which may be older than its own. D therefore
 *    truncates nothing above L after the first node_hold().
 * 4. node_plant() can be interrupted and repeated, because afterward the log has the entry at L.
 * 5. Safety does not depend on the hold. If it is lost, the next leader reports that D needs a
 *    copy.
 * 6. If the copy lacks rows of a placed group, and D has any, node_hold() returns ND_OK only while
 *    another node reports a ready replica.
 */
#ifndef ND_COPY_CHECKPOINT_H
#define ND_COPY_CHECKPOINT_H

#include "node.h"

/*
 * A host that implements these steps sets NodeConfig.formats.newest[WIRE_FORMAT_COPY]. Logs are
 * truncated above lagging members only once all members have set it (truncate.c).
 */
#define NODE_COPY_CHECKPOINT_FORMAT 1
/* A group's alarm while invariant 6 delays a copy. */
#define NODE_COPY_WAITS_ALARM                                                                      \
	"this node needs a node copy, but has the only ready replica of this group"

typedef struct NodeCopyCheckpoint
{
	NdGroupId group;
	uint64_t index;		 /* L */
	uint64_t term;		 /* of the entry at L */
	uint64_t checkpoint; /* C */
	/*
	 * Tables that contain this entry contain everything that C covers, because the entries between
	 * the two do not change tables.
	 */
	uint64_t last_commit;
	/* Not part of the seed. D's host sets it if the recovered copy has only some of the rows. */
	bool lacks_rows;
} NodeCopyCheckpoint;

/*
 * On A: append a data group's seed to `out`. A seed takes about 24 bytes for each key in the
 * certifier's window, often several MB. Write each seed out and let the node run before requesting
 * the next.
 *
 * Set *fresh to 0 at first. The node then takes a new checkpoint, so that few entries have to be
 * certified again. ND_BUSY means that the checkpoint is not durable yet; call again at the next
 * tick with the same *fresh. If the tables make no progress, set *fresh to 1 to use the last
 * checkpoint.
 *
 * Returns ND_NOTFOUND if this node has no such data group, ND_FROZEN if the group has stopped,
 * ND_COMPACTED if this node lags and another donor is needed, or ND_NOMEM.
 */
NdStatus node_copy_checkpoint(Node *n, NdGroupId group, uint64_t *fresh, NdBuf *out);

/* Decode a seed's description. Returns ND_DAMAGED, ND_VERSION or ND_NOMEM on failure. */
NdStatus node_copy_checkpoint_read(const void *seed, size_t len, NodeCopyCheckpoint *out);

/*
 * On D: ask all members to retain the entries after these seeds. The seeds replace those of the
 * previous call, and an empty list releases the hold. A restart also releases it, so if the copy is
 * still being prepared, call this again before the first node_work(). Members keep the hold while
 * this node is connected and for a few minutes afterward, unless their logs grow too large.
 *
 * Returns ND_OK if every connected voter has confirmed the hold and this node's log can be kept or
 * replaced. Returns ND_BUSY if confirmations are missing, too few voters are connected, or
 * invariant 6 forbids the swap. Returns ND_COMPACTED if some node's log starts above a seed or a
 * group has no seed; the host then needs new seeds or another donor.
 */
NdStatus node_hold(Node *n, const NodeCopyCheckpoint *seeds, uint32_t n_seeds);

/*
 * On D: install a seed in the store, creating the group if necessary. `applied` is the applied
 * index of the current tables, as for node_create().
 *
 * Returns ND_INVALID, without changing anything, if the tables lack entries that the seed covers.
 * Returns ND_DAMAGED or ND_VERSION for an unreadable seed. Retry after ND_NOMEM, ND_BUSY or
 * ND_FULL.
 */
NdStatus node_plant(Store *s, const void *seed, size_t len, uint64_t applied);

/*
 * Returns ND_OK once all installed seeds are durable and their files may be removed. After ND_BUSY,
 * call again when the VFS signals a completion, or after a millisecond. Call this after each
 * node_plant() to limit memory use.
 */
NdStatus node_planted(Store *s);

#endif
