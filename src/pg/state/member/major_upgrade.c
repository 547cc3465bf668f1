/*
 * major_upgrade.c: the cluster's state during a PostgreSQL major upgrade (major_upgrade.h).
 */
#include "major_upgrade.h"

#include "core/wire/wire.h"

#include "catalog/pg_authid.h"
#include "commands/seclabel.h"
#include "port/atomics.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"

#define TARGET_PROVIDER "nodedb upgrade"

/* No role has this OID, so no dump contains the label. */
static const ObjectAddress target_address = {AuthIdRelationId, InvalidOid, 0};

/* The raft worker writes all fields. */
static struct
{
	pg_atomic_uint32 cluster_major;
	pg_atomic_uint32 newest_major;
	pg_atomic_uint32 is_uniform;
} *shared = NULL;

Size major_upgrade_shmem_size(void)
{
	return MAXALIGN(sizeof(*shared));
}

void major_upgrade_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	pg_atomic_init_u32(&shared->cluster_major, OWN_MAJOR);
	pg_atomic_init_u32(&shared->newest_major, 0);
	pg_atomic_init_u32(&shared->is_uniform, false);
}

int major_upgrade_version_in(const char *traits, int unknown)
{
	WireTrait version;

	if (!wire_trait_find(traits, "PostgreSQL version", &version))
		return unknown;
	return (int) strtol(version.value, NULL, 10);
}

void major_upgrade_publish(int cluster_major, int newest_major, bool is_uniform)
{
	pg_atomic_write_u32(&shared->cluster_major, cluster_major);
	pg_atomic_write_u32(&shared->newest_major, newest_major);
	pg_atomic_write_u32(&shared->is_uniform, is_uniform);
}

bool major_upgrade_is_uniform(void)
{
	return pg_atomic_read_u32(&shared->is_uniform) != 0;
}

int major_upgrade_cluster_version(void)
{
	return (int) pg_atomic_read_u32(&shared->cluster_major);
}

int major_upgrade_newest_version(void)
{
	return (int) pg_atomic_read_u32(&shared->newest_major);
}

int major_upgrade_target(void)
{
	const char *label;
	int target;

	/* The commit that a reservation has waited for may not have sent its invalidations yet. */
	InvalidateCatalogSnapshot();
	label = GetSecurityLabel(&target_address, TARGET_PROVIDER);
	target = label != NULL ? pg_strtoint32(label) : OWN_MAJOR;
	return target > major_upgrade_cluster_version() ? target : 0;
}

void major_upgrade_store_target(int major)
{
	SetSecurityLabel(&target_address, TARGET_PROVIDER, major != 0 ? psprintf("%d", major) : NULL);
}

void major_upgrade_refuse_schema_change(void)
{
	int target = major_upgrade_target();

	if (target != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot change the schema during a PostgreSQL major upgrade"),
				 errdetail("The cluster is moving from PostgreSQL %d to %d, in which the command "
						   "could have different results.",
						   major_upgrade_cluster_version(), target),
				 errhint("Run \"nodedb upgrade\" on the remaining nodes. If no node is upgraded "
						 "yet, you can use its option --cancel instead.")));
}
