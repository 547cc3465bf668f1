/*
 * recovery_restore.c: the first logs of servers that were restored to one restore point, and that each
 * hold only some of the groups (README.md).
 *
 * Invariants:
 * 1. All these servers begin group 1's log at the same entry with the same term, so a server that
 *    joins later only lags.
 * 2. Every other group begins as one whose only replica is lost. It serves nothing until it has been
 *    recovered on a server that has its rows.
 * 3. A restored server joins only a cluster that began at the same restore point.
 */
#include <stdio.h>
#include <string.h>

#include "recovery_internal.h"

#define FIRST_NODE 1

static NdStatus store_first_record(Store *store, const char *point, uint32_t n_data_groups)
{
	RaftEntry entry = {.index = 1, .term = 1, .kind = RAFT_ENTRY_DATA};
	NdBuf record;
	NdStatus status;

	nd_buf_init(&record);
	node__encode_restore_record(point, n_data_groups, &record);
	if (!record.failed)
		entry.payload = nd_blob_new(record.data, (uint32_t) record.len);
	status = entry.payload != NULL ? store_append(store, ND_GROUP_META, &entry, 1) : ND_NOMEM;
	nd_blob_unref(entry.payload);
	nd_buf_free(&record);
	return status;
}

static NdStatus create_data_group(Store *store, NdGroupId id, uint64_t shown,
								  CertifierLimits limits)
{
	RaftConfiguration *c = nd_zalloc(sizeof(*c));
	NdNodeId voter = id == 1 ? FIRST_NODE : RECOVERY_AWAITED_NODE;
	NdStatus status;

	if (c == NULL)
		return ND_NOMEM;
	c->n = shown != RECOVERY_NO_ROWS;
	c->members[0].node = voter;
	c->members[0].role = RAFT_VOTER;
	status = store_create_group(store, id, c);
	if (status == ND_OK && c->n > 0 && shown > 0)
		status = node__start_log_after(store, voter, id, shown, limits);
	nd_free(c);
	return status;
}

NdStatus node_bootstrap_restored(Store *store, const NodeMember *first, const char *point,
								 uint32_t n_data_groups, const uint64_t *shown,
								 CertifierLimits limits)
{
	NdStatus status =
		first != NULL ? node_bootstrap(store, first, 0) : node_bootstrap_joining(store, 0);

	if (status == ND_OK && first != NULL)
		status = store_first_record(store, point, n_data_groups);
	for (NdGroupId id = 1; status == ND_OK && id <= n_data_groups; id++)
		status = create_data_group(store, id, shown[id], limits);
	return status;
}

bool node__refuse_restored(const Node *n, const WireJoinRequest *r, WireJoinAnswer *a)
{
	const NodeRecoveries *all = n->replicas->recoveries;
	const char *point = all != NULL ? all->restore_point : "";
	WireTrait restored;

	if (!wire_trait_find(r->traits, RECOVERY_POINT_TRAIT, &restored) ||
		strcmp(restored.value, point) == 0)
		return false;
	a->kind = WIRE_JOIN_REFUSED;
	if (point[0] == '\0')
		snprintf(a->text, sizeof(a->text),
				 "the cluster was not created from the backup of a node that lacks data groups");
	else
		snprintf(a->text, sizeof(a->text),
				 "the joining server is at restore point %.95s, but the cluster began at %.95s",
				 restored.value, point);
	return true;
}
