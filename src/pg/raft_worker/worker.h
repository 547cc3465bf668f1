/*
 * worker.h: what the files of the raft worker share. All of it runs in the raft worker's process, on its main thread.
 */
#ifndef NODEDB_RAFT_WORKER_H
#define NODEDB_RAFT_WORKER_H

#include "node/routes.h"
#include "shmem.h"

#include "postmaster/bgworker.h"

#define TICK_MS 20
#define COMMIT_LAG_MS 2			/* how long a follower that waits for nothing may not know of a commit when no other message goes there */
#define SPARE_LAG_MS 4			/* how long entries wait for a follower that commits do not need */
#define APPLY_LAG_MS 8			/* how long tickets wait for the applier while no session of this node does */
#define LINGER_MS 1				/* how long a flush waits for entries that are expected (node_set_linger()) */
#define LINGER_FROM_US 800		/* ... on a disk that is not faster than this */
/* Some 60 MB of memory per group and 10 MB per checkpoint: transactions may lag by 100,000 others before they abort for that. */
#define CERTIFIER_KEYS_MAX 500000
#define CERTIFIER_IDS_MAX 250000
#define CHECKPOINT_EVERY 100000
/* How long a disconnected node keeps the reservations, advisory locks and chunks that nobody else wants. */
#define ORPHAN_MS 10000

typedef struct RaftWorker
{
	Vfs		   *vfs;
	Store	   *store;
	Node	   *node;			/* NULL until this server is a member */
	Transport  *transport;
	uint32		transport_number;	/* counts transports: a new one may have an old one's address */
	StoreIdentity identity;
	CertifierLimits limits;
	char		dir[MAXPGPATH];
	bool		ring_full;		/* a delivery waits for room */
	uint64	   *shown_asked;	/* per group: NodedbGroup.shown_wanted that was asked for */
	uint64	   *prepared_asked;	/* likewise */
	bool		changed;		/* the status in shared memory is stale */
	bool		alarmed;		/* the store failed, and that was said */
	bool		unborn;			/* the identity file says so (commands.c); the groups may not be durable yet */
} RaftWorker;

extern RaftWorker rw;

/* worker.c */
/* The log in rw.dir, new or not, of the node in rw.identity. A member takes the same entries whenever it was started. */
extern NdStatus raft_worker_open_store(char *error, Size size);
/* Sets the formats that depend on this host, and not on the core. */
extern void raft_worker_add_formats(WireFormats *formats);
extern void raft_worker_start_node(const WireMember *seeds, uint32 n_seeds);	/* identity is in rw; ereports */
extern void raft_worker_log(void *ctx, int level, const char *text);
extern Transport *raft_worker_connect(NdNodeId self, uint64 cluster_id, uint32 incarnation, const char *listen);
extern void raft_worker_disconnect(void);	/* NULL is fine */

/* This server is a node: known even while the log's disk is missing. */
extern void raft_worker_remember(void);

/* Metadata and data groups: ids below it; 0: no node. */
extern uint32 raft_worker_groups(void);
extern void raft_worker_count_groups(void);	/* for everybody to see */

/* applier.c: when the applier is woken. It has a ticket; a session has asked for something; each turn: when to come again, or 0 */
extern void applier_has_work(void);
extern void applier_is_awaited(void);
extern uint64 applier_turn(uint64 now_ms);

/* requests.c: backends' requests and their answers, tickets, look-ups */
extern void requests_init(void);
extern void requests_take(void);
extern void requests_judge(void);	/* who has lost a conflict already hears so, where the guard asks for it */
extern void requests_finds(void);
extern void requests_tick(void);
extern NdStatus requests_deliver(void *ctx, const NodeDelivery *d);
extern void requests_notice(void *ctx, const NodeNotice *notice);
extern void requests_granted(void *ctx, NdGroupId group, uint64_t index, TxnId txn);
extern void requests_failed(void *ctx, NdGroupId group, TxnId txn, EntryKind kind, NodeOutcome outcome, NdStatus reason);

/* reads.c: read indexes for this node's sessions */
extern uint64_t reads_clock(void *ctx);
extern void reads_lease(void *ctx, NdGroupId group, NodeLease lease);
extern void requests_reads(void);	/* begin a round when it is time */
extern void requests_catch_up(void);	/* until NodedbShared.caught_up: ask for a read index of our own, and look whether it is shown */
extern void requests_read_done(void *ctx, NdGroupId group, uint64_t token, NdStatus status, uint64_t index);

/* calls.c: calls between nodes (node/calls.h) */
extern void calls_start(void);
extern bool calls_turn(uint64 now_ms);	/* before node_work(); true: a request waits for this node's applier */

/* commands.c: founding, joining, membership */
extern void command_run(void);	/* look at the command in shared memory and move it on */
/* End the command and wake its caller. The text is the result, or else the error. sqlerrcode 0: that of the status. */
extern void command_finish(NdStatus status, int sqlerrcode, const char *hint, const char *fmt,...) pg_attribute_printf(4, 5);
extern bool command_make_secret(char *secret);	/* of a join token; false: there are no random bytes */
extern void command_return_token(const char *secret);	/* ends the command */
extern void command_request(void *ctx, uint64_t request_id, const uint8_t *data, size_t len);
extern void command_join_request(void *ctx, uint64_t request_id, const uint8_t *data, size_t len);	/* from a caller that is not a member */
extern void command_answer(void *ctx, uint64_t request_id, bool ok, const uint8_t *data, size_t len);
extern void command_tick(void);
extern void command_peer_refused(const char *address, const char *text);
extern void command_founded(void);	/* the groups are durable */
extern void command_refuse(const char *why);	/* whatever was asked for: this worker cannot start */
extern NdStatus command_unlink_identity(void);

/*
 * adopt.c: this worker cannot start as the member that it was. True: nodedb.adopt_cluster() was called, and what is left of the old log is gone: start again, in no cluster.
 */
extern bool adopt_wanted(void);

/* replaces.c: the member that goes when this node votes; 0: none */
extern void replaces_write(NdNodeId node);
extern void replaces_read(void);
extern void replaces_turn(void);

/* health.c */
extern void health_publish(void);	/* with the status; looks about once a second */

/* removal_check.c */
extern void removal_check_ask(void);
extern bool removal_check_answer(uint64 request_id, bool ok, const uint8 *data, size_t len);	/* false: not to a question of removal_check_ask() */

/* status.c */
extern void status_publish(void);
extern void status_state(MemberState state, const char *fmt,...) pg_attribute_printf(2, 3);

#endif
