/*
 * diagnose_topology.c: warns about a cluster that cannot survive one failure, and about settings
 * that are not in effect (diagnose_topology.h).
 */
#include "diagnose_topology.h"

#include "internal.h"
#include "state/member/listen_address.h"
#include "shmem.h"
#include "state/member/zone.h"

#include "executor/spi.h"

#define ONE_FAILURE "the cluster cannot survive the failure of one node"

typedef struct MemberCounts
{
	uint32 voters;
	uint32 connected_voters;
	uint32 data_nodes;
	uint32 witnesses;
	bool has_zones;
} MemberCounts;

static void warn(StringInfo out, const char *problem, const char *remedy)
{
	appendStringInfo(out, "\nwarning: %s\n  what to do: %s", problem, remedy);
}

/* Count the members of a zone, or all members if zone is NULL. */
static MemberCounts count_members(const char *zone)
{
	MemberCounts counts = {0};

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];

		if (zone != NULL && strcmp(m->zone, zone) != 0)
			continue;
		counts.voters += m->role == RAFT_VOTER;
		counts.connected_voters += m->role == RAFT_VOTER && nodedb_shared->member_connected[i];
		counts.data_nodes += !m->witness && !m->leaving;
		counts.witnesses += m->witness;
		counts.has_zones |= m->zone[0] != '\0';
	}
	return counts;
}

static bool is_majority(uint32 count, const MemberCounts *all)
{
	return count > all->voters / 2;
}

static void warn_about_node_failure(StringInfo out, const MemberCounts *all)
{
	if (all->data_nodes == 1 && all->witnesses > 0)
		warn(out, ONE_FAILURE ": only one node has the tables",
			 "Add a second data node with nodedb.join_cluster().");
	else if (all->voters < 3)
		warn(out,
			 psprintf(ONE_FAILURE ": it has only %s",
					  all->voters == 1 ? "one voter" : "two voters, and needs both"),
			 "Add nodes with nodedb.join_cluster() until there are three voters. The third can be "
			 "a witness.");
	else if (is_majority(all->connected_voters, all) &&
			 !is_majority(all->connected_voters - 1, all))
		warn(out,
			 psprintf("the cluster cannot survive the failure of another node: only %u of its %u "
					  "voters are connected",
					  all->connected_voters, all->voters),
			 "Start or replace the missing nodes, or repair the network to them.");
}

static bool is_first_of_zone(uint32 index)
{
	for (uint32 i = 0; i < index; i++)
		if (strcmp(nodedb_shared->members[i].zone, nodedb_shared->members[index].zone) == 0)
			return false;
	return true;
}

static void warn_about_zone_failure(StringInfo out, const MemberCounts *all)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const char *zone = nodedb_shared->members[i].zone;
		uint32 voters = count_members(zone).voters;

		if (!is_first_of_zone(i) || is_majority(all->voters - voters, all))
			continue;
		if (zone[0] == '\0')
			warn(out,
				 psprintf("the cluster may not survive the loss of a zone: %u of its %u voters "
						  "have no zone",
						  voters, all->voters),
				 "Set nodedb.zone on every node, and reload the configuration.");
		else
			warn(out,
				 psprintf("the cluster cannot survive the loss of zone \"%s\", which has %u of its "
						  "%u voters",
						  zone, voters, all->voters),
				 "Place the nodes in at least three zones, so that each zone has fewer than half "
				 "of the voters. See docs/operations.md, \"Zones\".");
	}
}

static void warn_about_unused_settings(StringInfo out)
{
	const NodedbShared *s = nodedb_shared;

	if (s->preferred_zone[0] != '\0' && count_members(s->preferred_zone).data_nodes == 0)
		warn(out, psprintf("there is no data node in the preferred zone \"%s\"", s->preferred_zone),
			 "Call nodedb.set_preferred_zone() with another zone, or with NULL.");
	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node == s->self && strcmp(s->members[i].zone, nodedb_zone) != 0)
			warn(out, psprintf("the cluster has not recorded nodedb.zone = \"%s\"", nodedb_zone),
				 psprintf("If this lasts, check that the cluster has a majority, that all nodes "
						  "run version 0.6 or later, and that this node's name, address and zone "
						  "have at most %d bytes in total.",
						  WIRE_MEMBER_TEXT_MAX));
	if (listen_address_needs_restart())
		warn(out,
			 psprintf("nodedb.listen has changed, but this node still listens on %s",
					  listen_address_bound()),
			 "Restart this server to apply the change.");
}

void diagnose_topology_show(StringInfo out)
{
	MemberCounts all = count_members(NULL);

	if (all.voters > 0)
		warn_about_node_failure(out, &all);
	if (all.has_zones && all.voters >= 3)
		warn_about_zone_failure(out, &all);
	warn_about_unused_settings(out);
}

static void query_rejected_settings(void *out)
{
	/*
	 * pg_file_settings reports the same error for a valid value that needs a restart. Reading the
	 * view sets pending_restart for those, so pg_settings must be read in a later statement.
	 */
	internal_read("SELECT FROM pg_catalog.pg_file_settings WHERE error IS NOT NULL", NULL, 0);
	if (SPI_processed == 0)
		return;
	internal_read("SELECT pg_catalog.format('the server rejects the setting %s = %L (%s, line %s)',"
				  " name, setting, sourcefile, sourceline) FROM pg_catalog.pg_file_settings f"
				  " WHERE error IS NOT NULL AND name ILIKE 'nodedb.%' AND NOT EXISTS"
				  " (SELECT FROM pg_catalog.pg_settings s"
				  " WHERE s.name = pg_catalog.lower(f.name) AND s.pending_restart) ORDER BY seqno",
				  NULL, 0);
	for (uint64 i = 0; i < SPI_processed; i++)
		warn(out, internal_text(i, 1),
			 "Correct the name or the value, and reload the configuration. The server log has the "
			 "reason.");
}

void diagnose_rejected_settings_show(StringInfo out)
{
	session_internal(query_rejected_settings, out);
}
