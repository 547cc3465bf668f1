/*
 * zone.c: defines nodedb.zone and nodedb.keep_all_data (zone.h). src/node acts on them.
 */
#include "shmem.h"
#include "zone.h"

#include "utils/guc.h"

/* ASCII only, because the name is shown in databases of any encoding. */
#define ZONE_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

char *nodedb_zone = NULL;
bool nodedb_keep_all_data = false;

static bool check_zone(char **value, void **extra, GucSource source)
{
	if (strlen(*value) < ND_ZONE_MAX && (*value)[strspn(*value, ZONE_CHARACTERS)] == '\0')
		return true;
	GUC_check_errdetail("A zone name consists of at most %d ASCII letters, digits, periods, "
						"hyphens and underscores.",
						ND_ZONE_MAX - 1);
	return false;
}

void zone_guc_init(void)
{
	DefineCustomStringVariable(
		"nodedb.zone", "Sets the name of this node's zone, such as a rack or a data center.",
		"Give the same name to nodes that can fail together. If not all nodes vote, the cluster "
		"spreads the voters over the zones. nodedb.set_preferred_zone() keeps the leaders in one "
		"zone.",
		&nodedb_zone, "", PGC_SIGHUP, 0, check_zone, NULL, NULL);
	DefineCustomBoolVariable(
		"nodedb.keep_all_data",
		"Makes this node hold every data group, whatever the replication factor is.",
		"Turn it on for a node that takes physical backups or serves logical replication. The node "
		"holds its replicas in addition to those of the replication factor.",
		&nodedb_keep_all_data, false, PGC_SIGHUP, 0, NULL, NULL, NULL);
}

void zone_require_data_node(const char *zone)
{
	bool found = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];

		found |= !m->witness && !m->leaving && strcmp(m->zone, zone) == 0;
	}
	LWLockRelease(nodedb_shared->status_lock);
	if (!found)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("there is no data node in zone \"%s\"", zone),
				 errhint("Set nodedb.zone on the nodes of that zone, reload their configuration, "
						 "and wait until nodedb.nodes shows the zone.")));
}
