/*
 * copy_checkpoint.h: a member gets a copy of another member's whole server; what the log must know of it goes
 * by seeds.
 *
 * A is the node that is copied, D the one that gets the copy: a member, or one that has joined and
 * lacks what was cut. PostgreSQL's side copies, recovers and exchanges the tables of all groups at
 * once; here is what makes them fit the log. A seed is of one data group:
 *
 *   index L        the log that D needs begins behind it: it is committed, and below every chunk and
 *                  marker that may still be named
 *   checkpoint C   >= L: the certifier's state then. Entries behind it are certified again
 *   S              >= C: what the tables of the copy show. Entries up to there are not applied again
 *
 * Group 0 and the sequencer's group have no tables: D has its own log of them, whole or by ship.c.
 *
 * What the host does, in this order:
 *
 *   1. D   NodeCallbacks.copy_wanted() is called, or somebody wants D to be rebuilt. D goes on as it
 *          is.
 *   2. A   Would its node_seed() do? Ask once, with *fresh = 1, and throw it away. Begin a backup, send
 *          the files. Nothing is held: it may take hours.
 *   3. A   When the files are there, and before the backup ends: node_seed() of every data group, to
 *          D. Then end the backup: the WAL up to its end has all that A's tables held durably
 *          before, so S >= C.
 *   4. D   node_hold() with all seeds, at every tick or so, up to 6: all members keep their logs from
 *          L on. ND_COMPACTED: these seeds are void. New ones will do, if A sends its WAL up to a
 *          moment behind them as well; otherwise it takes another copy.
 *   5. D   Recover the copy beside the running server. Does its ledger show NodeSeed.last_commit or
 *          more, in each group? If not, the copy is no good.
 *   6. D   Hand leadership over (node_set_idle()). Exchange the tables, for good, only after
 *          node_hold() has said ND_OK for these very seeds in this life of the node.
 *   7. D   At every start that finds seeds: store_open(), node_plant() for each of them,
 *          node_planted() until it says ND_OK, remove the seeds, node_create(). Nothing else of the
 *          node layer may run between the exchange and that.
 *
 * Invariants:
 * 1. L <= C <= S. C <= S, for a seed has a checkpoint that is durable, and one is stored when the
 *    tables durably hold what it covers (deliver.c). node_plant() looks once more.
 * 2. A log that has the entry at L, or begins above it, stays as it is, with term and vote. So D
 *    forgets nothing that it has acknowledged: a log is replaced only when it ends below L, or has
 *    another entry there, and all that is committed of it is then at or below L.
 * 3. A log that stays gets the checkpoint of the seed, which may be older than its own. So from the
 *    first node_hold() on D cuts nothing above L.
 * 4. Planting may be cut off and done again: a log that is planted has the entry at L.
 * 5. A hold is a matter of time, not of safety: when it is lost, the next leader says that D needs a
 *    copy.
 */
#ifndef ND_COPY_CHECKPOINT_H
#define ND_COPY_CHECKPOINT_H

#include "node.h"

/*
 * Hosts that do all of the above say so: NodeConfig.formats.newest[WIRE_FORMAT_COPY]. When all
 * members do, logs are cut above members that lag (truncate.c); until then none is.
 */
#define NODE_SEED_FORMAT 1

typedef struct NodeSeed
{
	NdGroupId group;
	uint64_t index;		 /* L */
	uint64_t term;		 /* of the entry there */
	uint64_t checkpoint; /* C */
	/* Tables that show this entry, or a later one, hold all that C covers: between the two stand
	 * only entries without effect on tables. */
	uint64_t last_commit;
} NodeSeed;

/*
 * A: append the seed of a data group to `out`: some MB, about 24 bytes for each key that the
 * certifier remembers. Write it away before the next one, and let the node work between two.
 *
 * *fresh: 0 at first. Then the node takes a new checkpoint, so that little has to be certified
 * again. ND_BUSY: it is not durable yet; call again at the next tick, with the same *fresh. It
 * waits for the tables: should they stand still, set *fresh to 1, and the last checkpoint will do.
 * ND_NOTFOUND: no data group of this node. ND_FROZEN: it stopped here, ND_COMPACTED: this node lags
 * itself: copy another one. ND_NOMEM.
 */
NdStatus node_seed(Node *n, NdGroupId group, uint64_t *fresh, NdBuf *out);

/* What a seed is. ND_DAMAGED, ND_VERSION (it is a newer version's), ND_NOMEM. */
NdStatus node_seed_read(const void *seed, size_t len, NodeSeed *out);

/*
 * D: let all members keep what stands behind the seeds. They replace those of the last call; none:
 * let go. It ends with the node's life as well: call it again after a start, before the first
 * node_work(), if the copy is still being made ready. Others hold as long as this node is connected,
 * and some minutes longer, unless their log grows too large.
 *
 * ND_OK: every voter that is connected has said that its log reaches down to the seeds, and this
 * node's own log can stay or be replaced. ND_BUSY: not all have said so yet, or too few are
 * connected. ND_COMPACTED: somebody's log begins above a seed, this node's own perhaps, or a group has
 * none: take new seeds, or another A.
 */
NdStatus node_hold(Node *n, const NodeSeed *seeds, uint32_t n_seeds);

/*
 * D: the store takes the seed; a group that it lacks is made. applied: as given to node_create(),
 * of the tables as they are now.
 *
 * ND_INVALID: the tables do not hold what the seed covers, so they are not those that it belongs
 * to; nothing was changed. ND_DAMAGED, ND_VERSION. ND_NOMEM, ND_BUSY, ND_FULL: call it again.
 */
NdStatus node_plant(Store *s, const void *seed, size_t len, uint64_t applied);

/*
 * ND_OK: all that was planted is durable, and the seeds may go. ND_BUSY: call it again when the vfs
 * has news, or a millisecond later. Call it after each node_plant() to bound memory.
 */
NdStatus node_planted(Store *s);

#endif
