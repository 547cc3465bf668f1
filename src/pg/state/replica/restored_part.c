/*
 * restored_part.c: identifies the restore point of a restored backup (restored_part.h).
 *
 * PostgreSQL notes in the new timeline's history file why recovery stopped. The old cluster's ID is in
 * the member mark, which the first attempt to adopt or join removes. The result is therefore kept in
 * the file nodedb.restored, which is empty until then.
 */
#include "restored_part.h"

#include "state/member/membership.h"
#include "node/recovery/recovery.h"
#include "replica_status.h"
#include "replicas.h"
#include "store/store.h"

#include <sys/stat.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "common/hashfn.h"
#include "storage/fd.h"

#define REASON "\tat restore point "
#define TEMPORARY_FILE NODEDB_RESTORED_FILE ".tmp"

/* Returns the last line that is not empty, or NULL. */
static char *read_last_line(const char *path)
{
	FILE *file = AllocateFile(path, "r");
	char line[MAXPGPATH];
	char *last = NULL;

	while (file != NULL && fgets(line, sizeof(line), file) != NULL)
		if (line[0] != '\n')
			last = pnstrdup(line, strcspn(line, "\n"));
	if (file != NULL)
		FreeFile(file);
	return last;
}

static void remember_point(const char *point)
{
	FILE *file = AllocateFile(TEMPORARY_FILE, "w");

	if (file == NULL || fprintf(file, "%s\n", point) < 0 || FreeFile(file) != 0)
		ereport(ERROR, (errcode_for_file_access(),
						errmsg("could not write file \"%s\": %m", TEMPORARY_FILE)));
	(void) durable_rename(TEMPORARY_FILE, NODEDB_RESTORED_FILE, ERROR);
}

/* A backup also contains the history file of an earlier recovery of its node. */
static bool is_written_after_restore(const char *path)
{
	struct stat file;
	struct stat restored;

	if (stat(path, &file) != 0 || stat(NODEDB_RESTORED_FILE, &restored) != 0)
		return false;
	return file.st_mtim.tv_sec != restored.st_mtim.tv_sec
			   ? file.st_mtim.tv_sec > restored.st_mtim.tv_sec
			   : file.st_mtim.tv_nsec > restored.st_mtim.tv_nsec;
}

/* Returns the name with its quotes, or NULL. */
static const char *read_point_name(void)
{
	char path[MAXPGPATH];
	const char *line;

	TLHistoryFilePath(path, GetWALInsertionTimeLine());
	line = is_written_after_restore(path) ? read_last_line(path) : NULL;
	line = line != NULL ? strstr(line, REASON) : NULL;
	return line != NULL ? line + strlen(REASON) : NULL;
}

static uint64 read_old_cluster_id(void)
{
	StoreIdentity identity;
	uint64_t inode;
	Vfs *vfs;
	NdStatus status = vfs_posix_create(&vfs);

	if (status == ND_OK)
	{
		status = store_identity_read(vfs, NODEDB_MEMBER_DIR, &identity, &inode);
		vfs_posix_destroy(vfs);
	}
	if (status != ND_OK)
		ereport(ERROR, (errcode(nodedb_sqlstate(status)),
						errmsg("could not read file \"" NODEDB_MEMBER_DIR "/identity\": %s",
							   nd_status_text(status)),
						errhint("Restore the backup again, with that file.")));
	return identity.cluster_id;
}

char *restored_part_point(uint64 schema_index)
{
	char *point = read_last_line(NODEDB_RESTORED_FILE);
	const char *name = point == NULL ? read_point_name() : NULL;

	if (name == NULL)
		return point;
	point =
		psprintf("%s (%08x)", name, (uint32) hash_combine64(read_old_cluster_id(), schema_index));
	remember_point(point);
	return point;
}

void restored_part_fill(NodedbCommand *c, const char *point, const uint64 *shown)
{
	WireTrait trait = {.name = RECOVERY_POINT_TRAIT};

	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		c->shown[group] = replicas_group_is_remote(group) ? RECOVERY_NO_ROWS : shown[group];
	strlcpy(trait.value, point, sizeof(trait.value));
	if (!wire_trait_add(c->traits, &trait))
		elog(ERROR, "nodedb: there is no room for the restore point among the node's properties");
}

bool restored_part_is_adopting(void)
{
	const NodedbCommand *c = &nodedb_shared->command;
	WireTrait point;

	return c->kind == COMMAND_ADOPT ||
		   (c->kind == COMMAND_JOIN && wire_trait_find(c->traits, RECOVERY_POINT_TRAIT, &point));
}

bool restored_part_is_awaited(NdGroupId group)
{
	NodeGroupReplicas all;

	if (!replica_status_is_placed(group))
		return false;
	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
		if (all.replicas[i].node == RECOVERY_AWAITED_NODE)
			return true;
	return false;
}
