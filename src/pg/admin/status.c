/*
 * status.c: nodedb.status(), a human-readable report on this node and its cluster.
 *
 * The first line gives this node's most serious problem (diagnose.h), or reports that it is
 * running. The effects and remedies follow, then the nodes, and then the groups.
 */
#include "state/member/adoption_state.h"
#include "state/member/assembly.h"
#include "nodedb.h"

#include "bulk.h"
#include "state/applier/aside_list.h"
#include "damaged_tables.h"
#include "ddl/type_oids_report.h"
#include "internal.h"
#include "state/commit/ledger.h"
#include "state/member/health.h"
#include "state/member/membership.h"
#include "state/member/runner.h"
#include "state/member/node_keys.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"
#include "diagnose.h"
#include "diagnose_topology.h"
#include "views.h"

#include "catalog/pg_authid.h"
#include "access/xlog.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

PG_FUNCTION_INFO_V1(nodedb_status);

/* All functions in this file except nodedb_status() run under status_lock. */
static const char *node_name(NdNodeId node)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == node)
			return nodedb_shared->members[i].name;
	return "?";
}

static void show_diagnosis(StringInfo out, const Diagnosis *t)
{
	appendStringInfo(out, "\n  for clients: %s\n  what to do: %s", t->clients, t->remedy);
}

static void show_further_diagnosis(StringInfo out, const Diagnosis *t)
{
	appendStringInfo(out, "\nalso: %s", t->state);
	show_diagnosis(out, t);
}

static void show_node(StringInfo out)
{
	NodedbShared *s = nodedb_shared;
	MemberState state = (MemberState) pg_atomic_read_u32(&s->member_state);
	Diagnosis diagnoses[DIAGNOSES_MAX];
	int n = diagnose_all(diagnoses);
	/* No other problem may hide why the node does not start. */
	bool leads_with_state = n == 0 || (state == MEMBER_STARTING &&
									   strstr(diagnoses[0].state, member_state_reason()) == NULL);

	appendStringInfo(out, "node %u \"%s\" of cluster %016llx: ", s->self, node_name(s->self),
					 (unsigned long long) s->cluster_id);
	appendStringInfoString(out, leads_with_state ? member_state_text(state) : diagnoses[0].state);
	if (leads_with_state && state != MEMBER_RUNNING && state != MEMBER_WITNESS)
		appendStringInfo(out, " (%s)", member_state_reason());
	else if (state == MEMBER_RUNNING && !pg_atomic_read_u32(&s->caught_up))
		appendStringInfoString(out, " (has not caught up since its start: new sessions need "
									"nodedb.read_consistency = local or session)");
	for (int i = 0; i < n; i++)
	{
		if (i > 0 || leads_with_state)
			show_further_diagnosis(out, &diagnoses[i]);
		else
			show_diagnosis(out, &diagnoses[i]);
	}
}

static void show_nodes(StringInfo out)
{
	NodedbShared *s = nodedb_shared;
	uint32 connected = 0;
	uint32 voters = 0;

	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].role == RAFT_VOTER)
		{
			voters++;
			connected += s->member_connected[i];
		}
	appendStringInfo(out, "\nnodes: %u of %u voters connected", connected, voters);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *m = &s->members[i];

		appendStringInfo(out, "\n  %-3u %-20s %-24s %-8s %s", m->node, m->name, m->address,
						 m->role != RAFT_VOTER ? "learner"
						 : m->witness		   ? "witness"
											   : "voter",
						 m->node == s->self		  ? "this node"
						 : s->member_connected[i] ? diagnose_connected_member(i)
												  : "NOT CONNECTED");
		if (m->zone[0] != '\0')
			appendStringInfo(out, ", zone %s%s", m->zone,
							 strcmp(m->zone, s->preferred_zone) == 0 ? " (preferred)" : "");
	}
}

static void show_group(StringInfo out, const char *what, const NodeGroupStatus *gs, uint64 applied)
{
	appendStringInfo(out, "\n%s: ", what);
	if (gs->raft.leader == 0)
		appendStringInfoString(out, "NO LEADER");
	else
		appendStringInfo(out, "leader %u \"%s\"", gs->raft.leader, node_name(gs->raft.leader));
	appendStringInfo(
		out, ", term " UINT64_FORMAT ", committed " UINT64_FORMAT ", applied here " UINT64_FORMAT,
		gs->raft.term, gs->raft.commit, applied);
	if (gs->raft.commit > applied)
		appendStringInfo(out, " (" UINT64_FORMAT " behind)", gs->raft.commit - applied);
	if (gs->frozen)
		appendStringInfoString(out, " - FROZEN: see the server log");
	if (gs->alarm)
		appendStringInfoString(out, " - ALARM: see the server log");
}

static void show_replicas(StringInfo out, NdGroupId group)
{
	NodeGroupReplicas all;

	replicas_get(group, &all);
	appendStringInfoString(out, ", on nodes");
	for (uint32 i = 0; i < all.count; i++)
		appendStringInfo(out, " %u%s", all.replicas[i].node,
						 !all.replicas[i].wanted				  ? " (leaving)"
						 : all.replicas[i].state != REPLICA_READY ? " (copying)"
																  : "");
	if (replica_status_is_unavailable(group))
		appendStringInfoString(out, " - NO MAJORITY");
}

static void show_groups(StringInfo out)
{
	NodedbShared *s = nodedb_shared;

	for (uint32 g = 0; g < pg_atomic_read_u32(&s->n_groups); g++)
	{
		if (restored_part_is_awaited(g))
		{
			appendStringInfo(out, "\ngroup %u: MISSING from the backups restored so far", g);
			continue;
		}
		if (replica_status_has_log(g))
			show_group(out, g == ND_GROUP_META ? "group 0 (metadata)" : psprintf("group %u", g),
					   &nodedb_groups[g].status, nodedb_watermark(g));
		else
			appendStringInfo(out, "\ngroup %u: remote", g);
		if (replica_status_is_placed(g))
			show_replicas(out, g);
	}
	if (s->has_sequencer)
		show_group(out, "sequencer group (-1)", &s->sequencer, s->sequencer.delivered);
	if (s->has_sequencer && s->sequencer.n_replicas > 0 && s->sequencer.n_replicas < s->n_members)
	{
		appendStringInfoString(out, ", on nodes");
		for (uint32 i = 0; i < s->sequencer.n_replicas; i++)
			appendStringInfo(out, " %u", s->sequencer.replicas[i]);
	}
	for (int i = 0; i < bulk_count(); i++)
	{
		NodedbBulk *b = &nodedb_bulks[i];
		BulkState bulk = (BulkState) pg_atomic_read_u32(&b->state);

		if ((bulk == BULK_OPEN || bulk == BULK_TURN) && pg_atomic_read_u32(&b->n_pieces) > 0)
			appendStringInfo(out,
							 "\nlarge transaction of node %u \"%s\": %u of %u MB received so far "
							 "are applied",
							 b->txn.node, node_name(b->txn.node), pg_atomic_read_u32(&b->n_done),
							 pg_atomic_read_u32(&b->n_pieces));
	}
}

Datum nodedb_status(PG_FUNCTION_ARGS)
{
	NodedbShared *s;
	StringInfoData out;
	MemberState state;
	bool restored;
	bool log_lost;
	bool diagnosed = false;
	Diagnosis http;

	require_loaded();
	s = nodedb_shared;
	initStringInfo(&out);
	state = (MemberState) pg_atomic_read_u32(&s->member_state);
	log_lost = membership_log_is_lost();
	restored = state == MEMBER_NONE && !ledger_is_empty();
	LWLockAcquire(s->status_lock, LW_SHARED);
	if (adoption_status() != NULL &&
		(state == MEMBER_NONE || state == MEMBER_RUNNING || adoption_is_abandoned()))
		appendStringInfoString(&out, adoption_status());
	else if (log_lost)
		appendStringInfoString(&out, "this server is not participating in its cluster: its log "
									 "is missing\n  "
									 "for clients: Strong reads and writes fail.\n  "
									 "what to do: " MEMBERSHIP_LOST_LOG_HINT);
	else if (restored && RecoveryInProgress() && replica_status_missing_group() != 0)
		appendStringInfo(
			&out,
			"not in a cluster, with the tables of a former node: a restored backup or a "
			"standby, in recovery, that LACKS DATA GROUPS, such as group %u\n  for clients: "
			"Clients "
			"can read only the tables of the groups that the node holds.\n  what to do: A standby "
			"is complete only if it follows a member with nodedb.keep_all_data (docs/backup.md).",
			replica_status_missing_group());
	else if (restored && RecoveryInProgress())
		appendStringInfoString(
			&out, "not in a cluster, with the tables of a former node: a restored backup or a "
				  "standby, in recovery\n  for clients: Clients can read the data.\n  "
				  "what to do: Nothing, if this is a standby. To create a new cluster with this "
				  "data, end recovery and run SELECT nodedb.adopt_cluster().");
	else if (restored && replica_status_missing_group() != 0)
		appendStringInfo(
			&out,
			"not in a cluster, with the tables of a former node: a restored backup that LACKS "
			"DATA GROUPS, such as group %u\n  for clients: Clients can read only the tables of "
			"the groups that the node held.\n  what to do: If recovery stopped at a restore point, "
			"run SELECT nodedb.adopt_cluster(), or nodedb.join_cluster() with adopt => true if "
			"another backup has created the cluster (docs/backup.md). Otherwise, restore "
			"the backup of a node with nodedb.keep_all_data, or a dump.",
			replica_status_missing_group());
	else if (restored)
		appendStringInfoString(
			&out, "not in a cluster, with the tables of a former node: a restored backup\n  "
				  "for clients: Clients can read the restored data, but cannot insert, update or "
				  "delete rows. DROP and TRUNCATE still work.\n  "
				  "what to do: To create a new cluster with this data, run SELECT "
				  "nodedb.adopt_cluster(). The old cluster is not affected.");
	else if (assembly_is_pending())
		appendStringInfoString(&out, "not in a cluster: this server is asking its peers "
									 "(nodedb.peers)\n  what to do: If this lasts, see the server "
									 "log for what the server is waiting for.");
	else if (state == MEMBER_NONE)
		appendStringInfoString(&out, "not in a cluster: call nodedb.init_cluster() to create "
									 "one, or nodedb.join_cluster() to join one");
	else if (s->self == 0)
		appendStringInfo(&out, "this server is not participating in its cluster: %s (%s)",
						 member_state_text(state),
						 member_state_reason()[0] != '\0' ? member_state_reason()
														  : "see the server log");
	else
	{
		show_node(&out);
		show_nodes(&out);
		show_groups(&out);
		diagnose_replicas_show(&out);
		if (!pg_atomic_read_u32(&nodedb_health->removed))
			diagnose_topology_show(&out);
		node_keys_show_status(&out);
		diagnosed = true;
	}
	if (!diagnosed && diagnose_http(&http))
		show_further_diagnosis(&out, &http);
	LWLockRelease(s->status_lock);
	if (state != MEMBER_NONE && has_privs_of_role(GetUserId(), ROLE_PG_MONITOR) &&
		OidIsValid(get_relname_relid("differing_tables", nodedb_schema_oid())))
		session_internal(damaged_tables_show, &out);
	if (state != MEMBER_NONE && has_privs_of_role(GetUserId(), ROLE_PG_MONITOR))
	{
		aside_list_show_status(&out);
		type_oids_show_differences(&out);
		runners_show_status(&out);
	}
	if (has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_SETTINGS))
		diagnose_rejected_settings_show(&out);
	PG_RETURN_TEXT_P(cstring_to_text(out.data));
}
