/*
 * restored_part.h: a restored backup that holds only some data groups, and forms a new cluster with
 * the backups of other nodes (src/node/recovery/README.md).
 *
 * The command that creates or joins the cluster names the restore point in its traits.
 */
#ifndef NODEDB_RESTORED_PART_H
#define NODEDB_RESTORED_PART_H

#include "shmem.h"

/*
 * Return a text that is equal on the servers that were recovered to the same restore point of the same
 * cluster, or NULL if recovery did not stop at a restore point. `schema_index` is the ledger's index
 * of group 1.
 */
extern char *restored_part_point(uint64 schema_index);

/* Add the point to the command's traits, and set its indexes. `shown` is what the ledgers say of each group. */
extern void restored_part_fill(NodedbCommand *c, const char *point, const uint64 *shown);

/* Whether the current command makes a restored server's tables those of a new cluster. */
extern bool restored_part_is_adopting(void);

/* Whether no server has brought this group's rows so far. */
extern bool restored_part_is_awaited(NdGroupId group);

/* admin/adopt.c: claim the command slot for join_cluster(adopt => true), after all checks. */
extern NodedbCommand *restored_part_begin_join(void);

/* ---- admin/recovery.c ---- */

#define RESTORED_PART_HINT                                                                         \
	"Recover the backups of the nodes that held these groups to the same restore point, and call " \
	"nodedb.join_cluster() with adopt => true on each."

/* A list of the groups whose rows no server has brought so far, or NULL. */
extern char *restored_part_awaited_groups(void);
/* Wait until this server's groups are in service, and tell the client which ones are missing. */
extern void restored_part_await_groups(void);

#endif
