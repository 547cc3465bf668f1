/*
 * whole_node.c: keeps logical decoding off the nodes that lack a data group (whole_node.h).
 *
 * decoding/walsender.c makes the checks for replication connections. This file makes them for SQL functions.
 */
#include "state/replica/whole_node.h"

#include "hooks.h"
#include "state/member/databases.h"
#include "replica_status.h"
#include "replicas.h"
#include "state/worker/background.h"
#include "state/member/zone.h"

#include <signal.h>

#include "replication/slot.h"
#include "utils/fmgroids.h"

#define RELEASE_POLL_MS 10

bool whole_node_may_stream(void)
{
	return replica_status_missing_group() == 0;
}

bool whole_node_may_create_slot(void)
{
	return !replicas_are_partial() || (nodedb_keep_all_data && whole_node_may_stream());
}

void whole_node_refuse(void)
{
	NdGroupId missing = replica_status_missing_group();

	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("logical decoding requires a node that keeps all data"),
			 missing != 0 ? errdetail("This node does not have the rows of group %u.", missing)
						  : errdetail("The cluster has a replication factor, so this node may lose "
									  "a group at any time."),
			 errhint("Set nodedb.keep_all_data on a node, wait until nodedb.replicas shows all its "
					 "replicas as ready, and connect to that node.")));
}

static void check_function(Oid function)
{
	bool is_allowed;

	switch (function)
	{
		case F_PG_CREATE_LOGICAL_REPLICATION_SLOT:
			is_allowed = whole_node_may_create_slot();
			break;
		case F_PG_LOGICAL_SLOT_GET_CHANGES:
		case F_PG_LOGICAL_SLOT_PEEK_CHANGES:
		case F_PG_LOGICAL_SLOT_GET_BINARY_CHANGES:
		case F_PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES:
			is_allowed = whole_node_may_stream();
			break;
		default:
			return;
	}
	if (!is_allowed && databases_current_is_replicated())
		whole_node_refuse();
}

void whole_node_object_access(ObjectAccessType access, Oid class_id, Oid object_id, int sub_id,
							  void *arg)
{
	if (access == OAT_FUNCTION_EXECUTE)
		check_function(object_id);
}

/* Find a logical slot of one of the databases. *pid is the process that uses it, or 0. */
static bool find_slot(const List *databases, NameData *name, pid_t *pid)
{
	bool found = false;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots && !found; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		if (!slot->in_use || !SlotIsLogical(slot) ||
			!list_member_oid(databases, slot->data.database))
			continue;
		SpinLockAcquire(&slot->mutex);
		*name = slot->data.name;
		*pid = slot->active_pid;
		SpinLockRelease(&slot->mutex);
		found = true;
	}
	LWLockRelease(ReplicationSlotControlLock);
	return found;
}

static void find_slot_name(void *name)
{
	pid_t pid;

	(void) find_slot(databases_list(), name, &pid);
}

char *whole_node_find_slot(void)
{
	NameData name = {0};

	find_slot_name(&name);
	return NameStr(name)[0] != '\0' ? pstrdup(NameStr(name)) : NULL;
}

CallStatus whole_node_serve_slot(CallRequest *call, NdBuf *reply)
{
	NameData name = {0};

	if (nd_reader_left(&call->body) != 0)
		return CALL_UNSUPPORTED;
	databases_run(databases_home_oid(), find_slot_name, &name, sizeof(name));
	nd_buf_bytes(reply, NameStr(name), strlen(NameStr(name)));
	return CALL_OK;
}

void whole_node_drop_slots(NdGroupId group)
{
	List *databases = databases_list();
	NameData name;
	pid_t pid;

	while (find_slot(databases, &name, &pid))
	{
		if (pid != 0)
		{
			(void) kill(pid, SIGTERM);
			background_sleep(RELEASE_POLL_MS);
			continue;
		}
		ReplicationSlotDrop(NameStr(name), true);
		ereport(WARNING,
				(errmsg("nodedb: dropped replication slot \"%s\"", NameStr(name)),
				 errdetail("This node no longer holds group %u, so the slot would miss changes.",
						   group),
				 errhint("Resynchronize the consumer from a node with nodedb.keep_all_data.")));
	}
}
