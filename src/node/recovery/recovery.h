/*
 * recovery.h: brings back a placed data group that has lost its majority for good, and assembles a
 * new cluster from restored servers that each hold some of the groups. README.md has the protocol.
 */
#ifndef ND_NODE_RECOVERY_H
#define ND_NODE_RECOVERY_H

#include "node/node.h"

#define RECOVERY_NAMED_MAX 10
#define RECOVERY_NO_ROWS UINT64_MAX
/* The holder of a group whose backup has not joined yet. No member ever gets this ID. */
#define RECOVERY_AWAITED_NODE ((NdNodeId) INT32_MAX)
/* The trait by which a restored server names its restore point when it joins. */
#define RECOVERY_POINT_TRAIT "~restore point"

/* What the survivor kept, and what it could not keep. */
typedef struct RecoveryReport
{
	uint64_t kept_index;	 /* the last entry of the old log */
	uint32_t finished_count; /* multi-group transactions that the recovery completed */
	uint32_t lost_count;	 /* multi-group transactions that lack their part in this group */
	bool has_unnamed;		 /* there may be more, which are forgotten */
	TxnId lost[RECOVERY_NAMED_MAX];
} RecoveryReport;

typedef enum RecoveryStage
{
	RECOVERY_ASKING = 0, /* nothing has been requested */
	RECOVERY_REQUESTED,	 /* the recovery may take place, even if the caller gives up */
	RECOVERY_RECORDED	 /* it will take place */
} RecoveryStage;

/* A group's last recovery, as group 0 records it. */
typedef struct RecoveryStatus
{
	NdGroupId group;
	NdNodeId survivor;
	uint64_t requested_at; /* as in NodeRecovery */
	bool is_running;	   /* the following fields are valid once this is false */
	uint64_t lost_entries; /* committed entries after report.kept_index that some node knew of */
	RecoveryReport report;
} RecoveryStatus;

/* One call of node_recover_group(). The caller sets the first two fields and zeroes the rest. */
typedef struct NodeRecovery
{
	NdGroupId group;
	uint64_t requested_at; /* the host's time, which the driver only stores; 0 in a restore */
	RecoveryStage stage;
	bool was_finished; /* the result is that of an earlier call */
	NdNodeId survivor;
	uint64_t known_commit; /* the highest index that any node knew to be committed */
	RecoveryReport report;
	/* Used by the driver. */
	uint64_t start_index;
	uint64_t round;
	uint64_t round_tick;
} NodeRecovery;

/*
 * Recover a group from its most advanced surviving replica. Repeat the call while it returns ND_BUSY.
 * A node serves one caller at a time. A call for a recovery that is under way waits for that one,
 * and a call for a working group that has been recovered returns the last result again.
 *
 * After these errors the call has changed nothing: ND_INVALID (the group is not placed, or has a
 * leader), ND_NOTFOUND (no connected node has all its rows) and ND_COMPACTED (the node in `survivor`
 * lacks truncated entries of group 1).
 */
NdStatus node_recover_group(Node *n, NodeRecovery *recovery);

/* Returns false if the group was never recovered, other than by a restore. */
bool node_recovery_status(const Node *n, NdGroupId group, RecoveryStatus *out);

/*
 * Cut this node off for good, and deliver all entries of its data groups, whether or not they are
 * known to be committed. The host must first record that durably, and repeat the call at each start.
 */
void node_abandon(Node *n);
NodeAbandonment node_abandonment(const Node *n);

/*
 * Create the logs of a restored server that lacks groups, apart from the sequencer's. `shown` is as
 * for node_bootstrap_adopted(), or RECOVERY_NO_ROWS if the server does not have the group's rows.
 *
 * The first node passes itself and the restore point. A joining node passes NULL for both.
 */
NdStatus node_bootstrap_restored(Store *store, const NodeMember *first, const char *point,
								 uint32_t n_data_groups, const uint64_t *shown,
								 CertifierLimits limits);

#endif
