/*
 * subsets.h: simulates clusters whose data groups are on changing subsets of the nodes.
 *
 * These runs have a world of their own, because the checkers of sim.h compare every group on every
 * host. Time advances in ticks, and frames travel over the loopback transport, which loses them only
 * when a connection breaks. Every choice comes from the seed.
 *
 *   subsets.c             options, faults, the operator, clients and the phases of a run
 *   subsets_host.c        one server: its applier, its tables, and how it loads and drops rows
 *   subsets_checks.c      the oracle
 *   subsets_snapshots.c   cluster snapshots and their checks
 *   subsets_healing.c     the runs in which the cluster moves replicas by itself
 *   subsets_links.c       detours, and links that stay broken
 *   subsets_large.c       the run with 50 nodes and 256 groups
 *   subsets_leaders.c     the check that the leaders spread out
 *   subsets_capacity.c    the frames of each node under load, by the number of nodes
 */
#ifndef ND_SIM_SUBSETS_H
#define ND_SIM_SUBSETS_H

#include "../../src/node/placement/healing.h"
#include "../../src/node/placement/replica_goal.h"
#include "../../src/node/routes.h"
#include "../../src/node/snapshots.h"
#include "../../src/transport/loopback.h"
#include "memvfs.h"

#define SUBSETS_SEED_FIRST UINT64_C(2000000)
#define SUBSETS_HEALING_SEED_FIRST UINT64_C(2900000)
#define SUBSETS_LARGE_SEED_FIRST UINT64_C(3000000) /* 50 nodes and 256 groups, without faults */
#define SUBSETS_DETOUR_BLOCK 50000 /* every second block of so many seeds has detours */
#define SUBSETS_CAPACITY_SEED UINT64_C(3000100) /* plus the number of nodes, from 3 */
#define SUBSETS_SEED_LAST (SUBSETS_CAPACITY_SEED + SUBSETS_NODES_MAX)

#define SUBSETS_NODES_MAX 50
#define SUBSETS_GROUPS_MAX 256
#define SUBSETS_TXNS_MAX 32768
#define SUBSETS_SMALL_TXNS_MAX 4096 /* in the runs with faults */
#define SUBSETS_READS_MAX 2048
#define SUBSETS_TICKETS_MAX 64
#define SUBSETS_SMALL_GROUPS_MAX 8 /* in all runs but the large one */
#define SUBSETS_SNAPSHOTS_MAX 2048
#define SUBSETS_OPEN_MAX 2		/* snapshots of one server */
#define SUBSETS_HOLDS_MAX 16384 /* later ones are not checked */
#define SUBSETS_ELECTION 10
#define SUBSETS_PATIENCE 6000 /* ticks */

typedef struct World World;

/* One group's tables on one server. Their rows are a hash of the transactions applied, in order. */
typedef struct Tables
{
	ReplicaState state;
	bool loaded; /* COPYING: the rows are those of load_index or later */
	uint64_t load_index;
	uint64_t busy_until; /* the tick until which a transaction keeps loaded rows from being READY */
	uint64_t ledger;	 /* given to node_create() */
	uint64_t watermark;
	uint64_t rows;
} Tables;

typedef struct ServerTicket
{
	bool applies;
	uint64_t txn;
	uint32_t count;
	NodePart parts[2];
} ServerTicket;

typedef struct Server
{
	World *world;
	NdNodeId id;
	uint32_t incarnation;
	bool gone; /* removed from the cluster */
	bool leaving;
	bool keep_all_data;
	uint64_t paused_until;
	uint64_t starts_at; /* if it is down */
	MemVfs *disk;		/* NULL: this ID is not in use */
	Store *store;
	Node *node; /* NULL: down */
	NodeSnapshots *snapshots;
	uint64_t open_snapshots[SUBSETS_OPEN_MAX]; /* their numbers; 0: unused */
	Transport *transport;
	TransportCallbacks link_callbacks; /* with detours: those of the detour */
	uint64_t frames;				   /* sent and received */
	Tables tables[SUBSETS_GROUPS_MAX + 1];
	Tables durable[SUBSETS_GROUPS_MAX + 1];
	ServerTicket tickets[SUBSETS_TICKETS_MAX]; /* a ring */
	uint64_t tickets_issued;
	uint64_t tickets_applied;
	bool has_followed[SUBSETS_GROUPS_MAX + 1]; /* it has delivered an entry of the group */
	bool wants_copy[SUBSETS_GROUPS_MAX + 1];
	uint64_t ready_after[SUBSETS_GROUPS_MAX + 1]; /* tickets_issued + 1 when in_step was seen */
} Server;

typedef struct WorldTxn
{
	NdGroupId groups[2]; /* the second is 0 if it has one part */
	uint64_t indexes[2]; /* where each part took effect; 0: not seen */
	bool acknowledged;
	bool refused;	   /* its origin was told that it has aborted */
	uint64_t shown_at; /* World.clock when a client could first know of it; 0: not yet */
} WorldTxn;

typedef struct WorldRead
{
	NdGroupId group;
	uint64_t began_at; /* World.clock */
	uint64_t index;	   /* the answer; 0: none */
} WorldRead;

/* The arrays are by group. */
typedef struct WorldSnapshot
{
	uint64_t began_at; /* World.clock */
	bool ended;
	bool succeeded;
	SnapshotCut cuts[SUBSETS_SMALL_GROUPS_MAX + 1];
	uint64_t held[SUBSETS_SMALL_GROUPS_MAX + 1]; /* the highest watermark at the start of a hold */
} WorldSnapshot;

typedef struct WorldHold
{
	uint64_t watermarks[SUBSETS_SMALL_GROUPS_MAX + 1];
} WorldHold;

/* A group's state after one entry. */
typedef struct HistoryEntry
{
	uint64_t rows;
	uint64_t decision; /* of the last OUTCOME */
} HistoryEntry;

typedef struct GroupHistory
{
	HistoryEntry *entries; /* from index 1 */
	uint32_t count;
	uint32_t capacity;
} GroupHistory;

/* A link that stays broken until world_repair_link(). */
typedef struct BrokenLink
{
	NdNodeId from; /* 0: none is */
	NdNodeId to;
	bool is_one_way;
	uint64_t closes_at; /* until this tick it is only silent */
} BrokenLink;

struct World
{
	uint64_t seed;
	bool print;
	bool large;
	uint32_t measured_nodes; /* in a run of subsets_capacity.c; otherwise 0 */
	NdRandom random;
	uint64_t tick;
	uint64_t clock; /* orders the events that clients can observe */
	bool calm;		/* no faults, and fast hosts */
	NodeConfig config;
	NodeHealingSettings healing;
	uint32_t zones;
	uint32_t groups;  /* the most that any node has */
	NdNodeId last_id; /* given so far */
	LoopbackHub *hub;
	bool has_detours;
	BrokenLink broken;
	Server servers[SUBSETS_NODES_MAX + 1];
	uint64_t txn_count;
	WorldTxn txns[SUBSETS_TXNS_MAX + 1]; /* by counter, from 1 */
	uint64_t read_count;
	WorldRead reads[SUBSETS_READS_MAX];
	uint64_t snapshot_count;
	WorldSnapshot snapshots[SUBSETS_SNAPSHOTS_MAX + 1]; /* by number, from 1 */
	uint64_t hold_count;
	WorldHold holds[SUBSETS_HOLDS_MAX + 1]; /* by SnapshotHold.ticket, from 1 */
	GroupHistory histories[SUBSETS_GROUPS_MAX + 1];
	uint64_t frames;
	uint64_t frame_bytes;
	uint64_t loads;
	uint64_t hash; /* of all deliveries, to check determinism */
	bool failed;
	char checker[48];
};

/* ---- subsets.c ---- */

/* As sim_run(). */
bool subsets_run(uint64_t seed, bool print, uint64_t *hash, char *checker, size_t checker_len);
bool world_chance(World *w, uint32_t per_mille);
void world_fail(World *w, const char *checker, const char *format, ...)
	__attribute__((format(printf, 3, 4)));
uint32_t world_pick(World *w, uint32_t lowest, uint32_t highest);
void world_tick(World *w);
/* Begin a transaction, a strong read and perhaps a snapshot, on one server. */
void world_run_clients(World *w);
/* Run until no move or transaction is left. */
void world_settle(World *w);
/* Every group must accept a write through a node of any kind. */
void world_probe_groups(World *w);
/* A snapshot must have all groups. */
void world_probe_snapshot(World *w);
/* `second` is 0, or a higher group than `first`. */
void server_propose(Server *s, NdGroupId first, NdGroupId second);
/* Begin a strong read. */
void server_read(Server *s, NdGroupId group);

/* ---- subsets_healing.c ---- */

void world_run_healing(World *w);

/* ---- subsets_links.c ---- */

NdStatus server_create_transport(Server *s, const TransportConfig *config,
								 const TransportCallbacks *callbacks);
void server_tick_transport(Server *s);
/* Make the link silent, one-way or closed, instead of the one that is broken now. */
void world_break_link(World *w, NdNodeId from, NdNodeId to);
void world_repair_link(World *w);
/* In a settled cluster, break one link after another, and check that all work continues. */
void world_run_link_episodes(World *w);

/* ---- subsets_large.c ---- */

void world_run_large(World *w);

/* ---- subsets_leaders.c ---- */

/* Run a settled cluster until its leaders are even and at rest. */
void world_check_leaders(World *w);

/* ---- subsets_capacity.c ---- */

/* Print one line of JSON for each load and number of clients. */
void world_measure_capacity(World *w);

/* ---- subsets_snapshots.c ---- */

NodeSnapshots *server_create_snapshots(Server *s);
/* Release a snapshot whose round has ended, and begin another in its place. */
void server_take_snapshot(Server *s, const SnapshotGroups *groups);
/* At the end: no snapshot is torn or stale, and its holders could show it. */
void oracle_check_snapshots(World *w);

/* ---- subsets_host.c ---- */

NodeMember server_member(const World *w, NdNodeId id);
/* Make the server's disk, as one of the first `founders` nodes or as a node that joins. */
void server_create(World *w, NdNodeId id, uint32_t founders);
void server_start(Server *s);
void server_crash(Server *s);
/* Read frames, work, and perhaps finish a flush. */
void server_work(Server *s);
/* Apply tickets, and load or drop rows. */
void server_apply(Server *s);

/* ---- subsets_checks.c ---- */

uint64_t rows_after(uint64_t rows, uint64_t txn);
/*
 * An entry was delivered. `txn` is the counter of the transaction that it commits, or 0. `decision`
 * is 0 unless it is an OUTCOME.
 */
void oracle_entry(World *w, NdGroupId group, uint64_t index, uint64_t txn, uint64_t decision);
/* A ready replica shows a part of the transaction. */
void oracle_show(World *w, uint64_t txn);
void oracle_acknowledge(World *w, uint64_t txn);
void oracle_check_rows(const Server *s, NdGroupId group);
/* The ready groups of this server have all of the transaction or none of it. */
void oracle_check_whole(const Server *s, uint64_t txn);
/* The server is about to drop ready rows. */
void oracle_check_drop(const Server *s, NdGroupId group);
void oracle_check_running(const Server *s);
/* At the end: acknowledged transactions are in the logs, and reads have seen them. */
void oracle_check_history(World *w);

#endif
