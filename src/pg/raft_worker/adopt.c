/*
 * adopt.c: what a restored server has of its old cluster's log, before it founds a new one.
 *
 * A restored server takes no part in the old cluster, whichever state it starts in:
 * it has no log or a copy of a node's log, and it is known to be restored or not (../membership.h).
 * nodedb.adopt_cluster() says what it is. Then the copy, or the mark, goes, and the server starts as
 * one that is in no cluster. Founding is that of commands.c, with other groups.
 *
 * Invariant: only a copy is removed. A log whose identity file is where it was written may be a living
 * node's, and so may one of another server.
 *
 * | a crash | what follows |
 * |---|---|
 * | while a copy is removed | the identity file, which goes last, is still a copy's: call it again |
 * | before the new groups are durable | in no cluster, tables as before: call it again |
 * | behind that | the first node of the new cluster. Nobody heard the token: remove the log's directory while the server is down, and call it again |
 */
#include "worker.h"

#include "access/xlog.h"
#include "miscadmin.h"

/* Names are gathered first: removing entries while a directory is read may skip some. */
static void gather(void *arg, const char *name)
{
	List **names = arg;

	if (strcmp(name, ".") != 0 && strcmp(name, "..") != 0 && strcmp(name, "identity") != 0)
		*names = lappend(*names, pstrdup(name));
}

static NdStatus remove_file(const char *dir, const char *name)
{
	return rw.vfs->ops->unlink(rw.vfs, psprintf("%s/%s", dir, name));
}

static NdStatus remove_copy(void)
{
	List *names = NIL;
	ListCell *cell;
	NdStatus status = rw.vfs->ops->list(rw.vfs, rw.dir, gather, &names);

	foreach (cell, names)
		if (status == ND_OK && strstr(lfirst(cell), ".seg") != NULL)
			status = remove_file(rw.dir, lfirst(cell));
	if (status == ND_OK)
		status = rw.vfs->ops->sync_dir(rw.vfs, rw.dir);
	return status == ND_OK ? remove_file(rw.dir, "identity") : status;
}

/* The mark that a member leaves in its data directory. ND_NOTFOUND: there is none. */
static NdStatus remove_mark(void)
{
	return remove_file(psprintf("%s/" NODEDB_MEMBER_DIR, DataDir), "identity");
}

bool adopt_wanted(void)
{
	StoreIdentity identity;
	uint64_t inode = 0;
	NdStatus status;

	if (nodedb_shared->command.kind != COMMAND_ADOPT || rw.store != NULL || rw.vfs == NULL)
		return false;
	status = store_identity_read(rw.vfs, rw.dir, &identity, &inode);
	if (status == ND_NOTFOUND)
		status = remove_mark();
	else if (status == ND_OK && store_identity_is_copy(&identity, inode) &&
			 identity.host_id == GetSystemIdentifier())
	{
		status = remove_copy();
		if (status == ND_OK && (status = remove_mark()) == ND_NOTFOUND)
			status = ND_OK;
	}
	else
		return false;
	if (status != ND_OK)
		elog(WARNING, "nodedb: could not remove the rest of the old cluster's log: %s",
			 nd_status_text(status));
	return status == ND_OK;
}
