/*
 * zone.c: checks nodedb.zone and nodedb.keep_all_data (zone.h). src/node acts on them.
 */
#include "shmem.h"
#include "zone.h"

#include "utils/guc.h"

/* ASCII only, because the name is shown in databases of any encoding. */
#define ZONE_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"

char *nodedb_zone = NULL;
bool nodedb_keep_all_data = false;

bool zone_check(char **value, void **extra, GucSource source)
{
	if (strlen(*value) < ND_ZONE_MAX && (*value)[strspn(*value, ZONE_CHARACTERS)] == '\0')
		return true;
	GUC_check_errdetail("A zone name consists of at most %d ASCII letters, digits, periods, "
						"hyphens and underscores.",
						ND_ZONE_MAX - 1);
	return false;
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
