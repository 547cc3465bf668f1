/*
 * adopt.c: removes what a restored server still has of its old cluster's log, before the server
 * creates a new cluster.
 *
 * A restored server never participates in the old cluster, whether it has no log or a copy of a
 * node's log, and whether or not it is known to be restored (../state/member/membership.h). A call of
 * nodedb.adopt_cluster() confirms that it is restored. The copied log and the member mark are then
 * removed, and the server starts outside any cluster. commands.c creates the new cluster as usual,
 * but with groups that continue after the restored tables.
 *
 * Invariant: only a copied log is removed. A log whose identity file is the original may belong to
 * a live node, and so may the log of another server.
 *
 * Recovery from a crash:
 * - While the copy is being removed: the identity file is removed last, so the log is still
 *   recognized as a copy. Call the function again.
 * - Before the new groups are durable: the server is in no cluster, and its tables are unchanged.
 *   Call the function again.
 * - After that: the server is the first node of the new cluster, but the caller did not receive the
 *   token. Stop the server, remove the log directory, and call the function again.
 */
#include "adopt_server.h"
#include "join_answer.h"
#include "keys.h"
#include "state/replica/restored_part.h"

#include "access/xlog.h"
#include "miscadmin.h"

/* Collect the names first, because removing entries while reading a directory may skip some. */
static void collect_file_name(void *arg, const char *name)
{
	List **names = arg;

	if (strcmp(name, ".") != 0 && strcmp(name, "..") != 0 && strcmp(name, "identity") != 0)
		*names = lappend(*names, pstrdup(name));
}

static NdStatus remove_file(const char *dir, const char *name)
{
	return rw.vfs->ops->unlink(rw.vfs, psprintf("%s/%s", dir, name));
}

static NdStatus remove_segments(void)
{
	List *names = NIL;
	ListCell *cell;
	NdStatus status = rw.vfs->ops->list(rw.vfs, rw.dir, collect_file_name, &names);

	foreach (cell, names)
		if (status == ND_OK && strstr(lfirst(cell), ".seg") != NULL)
			status = remove_file(rw.dir, lfirst(cell));
	return status == ND_OK ? rw.vfs->ops->sync_dir(rw.vfs, rw.dir) : status;
}

static NdStatus remove_copied_log(void)
{
	NdStatus status = remove_segments();

	return status == ND_OK ? remove_file(rw.dir, "identity") : status;
}

/* The mark that a member leaves in its data directory. ND_NOTFOUND: there is none. */
static NdStatus remove_member_mark(void)
{
	return remove_file(psprintf("%s/" NODEDB_MEMBER_DIR, DataDir), "identity");
}

static NdStatus ignore_missing(NdStatus status)
{
	return status == ND_NOTFOUND ? ND_OK : status;
}

/*
 * Removing the identity file ends the membership. A start that found the member mark without it, or
 * found it without the segments, would report a lost log.
 */
NdStatus adopt_remove_log(bool is_own)
{
	StoreIdentity identity;
	uint64_t inode = 0;
	NdStatus status = store_identity_read(rw.vfs, rw.dir, &identity, &inode);

	if (status == ND_OK && !is_own &&
		!(store_identity_is_copy(&identity, inode) && identity.host_id == GetSystemIdentifier()))
		return ND_WRONG_CLUSTER;
	status = ignore_missing(status);
	if (status == ND_OK)
		status = ignore_missing(remove_member_mark());
	if (status == ND_OK)
		status = ignore_missing(
			rw.vfs->ops->sync_dir(rw.vfs, psprintf("%s/" NODEDB_MEMBER_DIR, DataDir)));
	if (status == ND_OK)
		status = ignore_missing(remove_file(rw.dir, "identity"));
	if (status == ND_OK)
		status = keys_remove_file();
	join_answer_remove();
	if (status == ND_OK)
		status = ignore_missing(rw.vfs->ops->sync_dir(rw.vfs, rw.dir));
	return status == ND_OK ? ignore_missing(remove_segments()) : status;
}

bool adopt_wanted(void)
{
	StoreIdentity identity;
	uint64_t inode = 0;
	NdStatus status;

	if (rw.node == NULL && adopt_turn())
		return true;
	if (!restored_part_is_adopting() || rw.store != NULL || rw.vfs == NULL)
		return false;
	status = store_identity_read(rw.vfs, rw.dir, &identity, &inode);
	if (status == ND_NOTFOUND)
		status = remove_member_mark();
	else if (status == ND_OK && store_identity_is_copy(&identity, inode) &&
			 identity.host_id == GetSystemIdentifier())
	{
		status = remove_copied_log();
		if (status == ND_OK && (status = remove_member_mark()) == ND_NOTFOUND)
			status = ND_OK;
	}
	else
		return false;
	if (status != ND_OK)
		elog(WARNING, "nodedb: could not remove the rest of the old cluster's log: %s",
			 nd_status_text(status));
	return status == ND_OK;
}
