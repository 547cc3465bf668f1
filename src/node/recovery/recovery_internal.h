/*
 * recovery_internal.h: what the driver's files share about recovering a group (README.md).
 *
 *   recovery_record.c    the records in group 0, and what they forbid
 *   recovery_request.c   choosing the survivor
 *   recovery_log.c       the survivor's steps
 *   recovery_restore.c   the first logs of restored servers
 *   abandon.c            the last node of a lost cluster
 */
#ifndef ND_NODE_RECOVERY_INTERNAL_H
#define ND_NODE_RECOVERY_INTERNAL_H

#include "recovery.h"
#include "node/placement/replicas_internal.h"

/* No lost part of a log is this long. */
#define RECOVERY_INDEX_GAP (UINT64_C(1) << 32)
/* The new log's terms are above its start index shifted by this, and the old log's are below. */
#define RECOVERY_TERM_SHIFT 12

/* What the caller's node has decided. */
typedef struct RecoveryRequest
{
	NdNodeId survivor;
	uint64_t start_index;  /* the new log begins after this */
	uint64_t known_commit; /* as in NodeRecovery */
	uint64_t requested_at; /* likewise */
} RecoveryRequest;

/* The newest recovery of one group. */
typedef struct GroupRecovery
{
	NdNodeId survivor;	  /* this and the next three fields are those of the request */
	uint64_t start_index; /* 0: the group was never recovered */
	uint64_t known_commit;
	uint64_t requested_at;
	uint64_t record_index; /* in group 0 */
	bool has_result;	   /* group 0 has the report */
	RecoveryReport report;

	/* on the survivor */
	uint64_t barrier; /* the number of its read of the sequencer; 0: none has begun */
	uint64_t barrier_tick;
	bool has_report;
	uint64_t report_tick; /* when it was last sent to the leader of group 0 */
} GroupRecovery;

/* A node that had a replica of a group when the group was recovered. */
typedef struct EvictedNode
{
	NdNodeId node;
	uint64_t record_index;
} EvictedNode;

/* A node's answer about one group. */
typedef struct SurvivorState
{
	NdNodeId node;
	bool has_rows;
	bool has_leader;
	bool leads_majority; /* it is the leader, and is connected to most voters */
	bool is_recovering;
	uint64_t last_term;
	uint64_t last_index;
	uint64_t known_commit;
	/* The sum of its last indexes in all placed groups without a leader. */
	uint64_t leaderless_entries;
} SurvivorState;

typedef struct NodeRecoveries
{
	GroupRecovery groups[PLACEMENT_LAST_GROUP + 1];
	char restore_point[WIRE_TRAIT_MAX]; /* empty unless the cluster was restored in parts */
	uint32_t evicted_count;
	EvictedNode evicted[2 * RAFT_MEMBERS_MAX];
	uint64_t round; /* of questions; only answers to the newest one are kept */
	uint32_t answer_count;
	SurvivorState answers[2 * RAFT_MEMBERS_MAX + 1];
} NodeRecoveries;

/* ---- recovery_record.c ---- */

/* The state is allocated at its first use. Returns NULL if there is no memory. */
NodeRecoveries *node__recoveries(Node *n);
/* NULL if the group was never recovered. */
GroupRecovery *node__recovery(const NodeGroup *g);
bool node__is_recovery_record(const RaftEntry *e);
/* As node__scan_placements() and node__take_placement(), for a recovery record. */
void node__scan_recovery(Node *n, const RaftEntry *e);
NdStatus node__take_recovery(Node *n, const RaftEntry *e);
/* On the leader of group 0. If this has no effect, the requester repeats it. */
void node__propose_recovery(NodeGroup *g, const RecoveryRequest *request);
void node__propose_recovery_result(NodeGroup *g, uint64_t start_index,
								   const RecoveryReport *report);
void node__put_recovery_report(NdBuf *buf, const RecoveryReport *report);
void node__read_recovery_report(NdReader *r, RecoveryReport *report);
/* For a recovery that has its report. */
uint64_t node__count_lost_entries(const GroupRecovery *recovery);
void node__encode_restore_record(const char *point, uint32_t n_data_groups, NdBuf *out);
/* Whether this node is the group's survivor, and still has the old log. */
bool node__is_recovering(const NodeGroup *g);
/* Whether this node's log, and any rows that it has, belong to a history that was given up. */
bool node__has_abandoned_log(const NodeGroup *g);
/* Whether such a node may take this message, because it comes from a leader of the new log. */
bool node__is_from_new_log(const NodeGroup *g, const RaftMessage *m);
/* Whether the peer may still follow such a history, so that only group 0 may listen to it. */
bool node__is_fenced(const Node *n, NdNodeId peer);
/* Whether the group waits for a restored server that has its rows. */
bool node__awaits_backup(const NodeGroup *g);

/* ---- recovery_request.c ---- */

/* Returns false if this message of WIRE_SERVICE_REPLICAS is not about a recovery. */
bool node__take_recovery_message(Node *n, NdNodeId from, const uint8_t *data, size_t len);
/* Offer this node's restored rows to a group that waits for them. */
void node__offer_backup(NodeGroup *g);
/* On the survivor, ask the leader of group 0 to record the report. */
void node__send_recovery_result(NodeGroup *g);

/* ---- recovery_log.c ---- */

/* What the OUTCOME of a committed multi-group transaction says. */
typedef struct DecidedCommit
{
	TxnId txn;
	uint64_t position;
	uint64_t decision;
	uint32_t group_count;
	NdGroupId groups[ENTRY_GROUPS_MAX];
} DecidedCommit;

/* The group's next commit that the sequencer still remembers, or NULL. */
const SeqTxn *node__next_commit(const NodeGroup *g, uint64_t after_decision);
void node__describe_commit(const SeqTxn *t, DecidedCommit *out);
/* In a group without a leader: append and commit that OUTCOME. */
NdStatus node__append_outcome(NodeGroup *g, const DecidedCommit *c);
/* In a group without a leader: append `payload` unless it is NULL, and commit the whole log. */
NdStatus node__append_and_commit(NodeGroup *g, NdBlob *payload);
void node__recovery_ticks(Node *n);
/* On the survivor, take the next step. Call this after the group's update has been stored. */
void node__continue_recovery(NodeGroup *g);

/* ---- recovery_restore.c ---- */

/* adopt.c: restart a stored group's log after `shown`, with one voter. */
NdStatus node__start_log_after(Store *store, NdNodeId voter, NdGroupId group, uint64_t shown,
							   CertifierLimits limits);
/* Returns true, with the answer, if a restored server does not fit this cluster. */
bool node__refuse_restored(const Node *n, const WireJoinRequest *r, WireJoinAnswer *a);

/* ---- abandon.c ---- */

void node__abandon_ticks(Node *n);

#endif
