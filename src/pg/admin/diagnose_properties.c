/*
 * diagnose_properties.c: diagnoses a node property that differs from the cluster's
 * (node_properties.h). That can happen after a system update or a configuration change, or
 * if the node joined under a release that did not compare properties.
 */
#include "diagnose.h"

#include "state/member/major_upgrade.h"
#include "state/member/node_properties.h"

/* The effect on clients of a difference in the named property. */
static char *effect_on_clients(const char *name)
{
	if (strstr(name, "version of") != NULL)
		return "Text may sort differently on this node, so index scans may miss rows and unique "
			   "indexes may accept duplicates.";
	if (strncmp(name, "nodedb.", 7) == 0)
		return "Clients are not affected now. Nodes with different values detect a failed leader "
			   "at different times.";
	if (name[0] == '~')
		return "None.";
	return "Text may be stored, sorted and compared differently on this node, so it may reject "
		   "or return rows that the other nodes do not.";
}

static bool diagnose_major_upgrade(Diagnosis *t)
{
	int oldest = major_upgrade_cluster_version();
	int newest = major_upgrade_newest_version();

	if (newest <= oldest)
		return false;
	t->state = psprintf("another version (upgrading from PostgreSQL %d to %d; this node runs %d)",
						oldest, newest, OWN_MAJOR);
	t->clients = "Schema changes are refused on all nodes.";
	t->remedy = "Run \"nodedb upgrade\" on the remaining nodes, one at a time.";
	return true;
}

bool diagnose_differs(Diagnosis *t)
{
	const char *at = nodedb_shared->traits;
	WireTrait mine;
	WireTrait cluster;

	if (diagnose_major_upgrade(t))
		return true;
	if (!wire_trait_differs(&at, nodedb_shared->cluster_traits, &mine, &cluster))
		return false;
	t->state = psprintf("%s (%s: \"%s\" here, \"%s\" in the cluster)",
						mine.name[0] == '~' ? "another version" : "DIFFERS FROM THE CLUSTER",
						mine.name + (mine.name[0] == '~'), mine.value, cluster.value);
	t->clients = effect_on_clients(mine.name);
	t->remedy = node_properties_remedy(mine.name, nodedb_shared->cluster_traits, false);
	return true;
}
