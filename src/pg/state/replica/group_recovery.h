/*
 * group_recovery.h: how nodedb.recover_group() (admin/recovery.c) uses the raft worker's command slot
 * (raft_worker/recovery_host.c).
 */
#ifndef NODEDB_GROUP_RECOVERY_H
#define NODEDB_GROUP_RECOVERY_H

#include "compat.h"

/* A value of NodedbCommand.change that is no NodeChangeKind. `number` is the group. */
#define CHANGE_RECOVER_GROUP 1000

/* The result's text has these fields, in the order of the function's columns. */
#define RECOVERY_RESULT_SEPARATOR "|"
typedef enum RecoveryResultField
{
	RECOVERY_RESULT_SURVIVOR,
	RECOVERY_RESULT_KEPT_INDEX,
	RECOVERY_RESULT_LOST_ENTRIES,
	RECOVERY_RESULT_FINISHED,
	RECOVERY_RESULT_HALF_APPLIED,
	RECOVERY_RESULT_HAS_MORE,
	RECOVERY_RESULT_EARLIER_TIME, /* no column: when an earlier call requested it, or 0 */
	RECOVERY_RESULT_FIELDS
} RecoveryResultField;

/* For the raft worker: advance the requested recovery. */
extern void recovery_host_turn(void);
/* Update ReplicaStatus.recoveries. Returns the number of groups that have lately lost parts. */
extern uint32 recovery_host_publish(void);

#endif
