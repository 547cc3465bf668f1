/*
 * commands.c: the table of commands (commands.h).
 */
#include "commands.h"

#include "activity/local.h"
#include "decoding/consumers.h"
#include "operate/settings/settings.h"
#include "state/commit/sequence_holder.h"
#include "state/member/copy_size.h"
#include "state/replica/analyze_requests.h"
#include "state/replica/cluster_snapshot_internal.h"
#include "state/replica/size_notes.h"
#include "state/replica/whole_node.h"
#include "state/worker/database_builders.h"

const CallDefinition call_commands[CALL_COMMANDS] = {
	[CALL_SEQUENCE] = {SERVED_BY_RAFT_WORKER, relay_serve},
	[CALL_SESSIONS] = {SERVED_BY_WORKER, backends_serve},
	[CALL_ANALYZE] = {SERVED_BY_WORKER, analyze_requests_serve},
	[CALL_DATABASE_BUILDER] = {SERVED_BY_RAFT_WORKER, database_builders_serve},
	[CALL_SIZE_NOTES] = {SERVED_BY_RAFT_WORKER, size_notes_serve},
	[CALL_SETTINGS] = {SERVED_BY_WORKER, settings_serve},
	[CALL_COPY_SIZE] = {SERVED_BY_WORKER, copy_size_serve},
	[CALL_GROUP_SIZES] = {SERVED_BY_RAFT_WORKER, NULL}, /* needs the driver: raft_worker/calls.c */
	[CALL_SNAPSHOT_USER] = {SERVED_BY_RAFT_WORKER, cluster_snapshot_serve_user},
	[CALL_LOGICAL_SLOT] = {SERVED_BY_WORKER, whole_node_serve_slot},
	[CALL_SLOT_CONSUMER] = {SERVED_BY_RAFT_WORKER, consumers_serve},
};
