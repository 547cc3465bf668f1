/*
 * membership.c: distinguishes a member whose log is missing from a restored backup (membership.h).
 */
#include "membership.h"

#include "adoption_state.h"
#include "store/store.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/table.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/fd.h"
#include "utils/lsyscache.h"

/* Set by the postmaster, and inherited by its children. */
static bool restored = false;

/* A relative path is in the data directory, which is the working directory. */
static bool file_exists(const char *path)
{
	return access(path, F_OK) == 0;
}

static bool starts_from_backup(void)
{
	return file_exists(BACKUP_LABEL_FILE) || file_exists(RECOVERY_SIGNAL_FILE) ||
		   file_exists(STANDBY_SIGNAL_FILE);
}

void membership_record_restore(int elevel)
{
	int fd = BasicOpenFile(NODEDB_RESTORED_FILE, O_CREAT | O_WRONLY | PG_BINARY);

	if (fd < 0)
	{
		ereport(elevel, (errcode_for_file_access(),
						 errmsg("could not create file \"%s\": %m", NODEDB_RESTORED_FILE)));
		return;
	}
	close(fd);
	(void) fsync_fname_ext(NODEDB_RESTORED_FILE, false, false, elevel);
	(void) fsync_fname_ext(".", true, false, elevel);
}

/* False if the log could be in use by a member, which includes a log that cannot be read. */
static bool log_is_missing_or_copied(const char *directory)
{
	StoreIdentity identity;
	uint64_t inode = 0;
	Vfs *vfs;
	NdStatus status = vfs_posix_create(&vfs);

	if (status != ND_OK)
		return false;
	status = store_identity_read(vfs, directory, &identity, &inode);
	vfs_posix_destroy(vfs);
	return status == ND_NOTFOUND || (status == ND_OK && store_identity_is_copy(&identity, inode) &&
									 identity.host_id == GetSystemIdentifier());
}

MemberState membership_first_state(void)
{
	const char *log = nodedb_directory[0] != '\0' ? nodedb_directory : "nodedb";
	bool from_backup = starts_from_backup();

	/* After a failure, the next start may treat the server as a member, which is safe. */
	if (from_backup)
		membership_record_restore(WARNING);
	restored = (from_backup || file_exists(NODEDB_RESTORED_FILE)) && log_is_missing_or_copied(log);
	if (restored)
		return MEMBER_NONE;

	/* In MEMBER_NONE a member's backends would use local sequences and change the schema alone. */
	if (file_exists(psprintf("%s/identity", log)) || file_exists(NODEDB_MEMBER_DIR "/identity"))
		return MEMBER_STARTING;
	return MEMBER_NONE;
}

bool membership_is_restored(void)
{
	return restored;
}

void membership_forget_restore(void)
{
	restored = false;
	if (file_exists(NODEDB_RESTORED_FILE))
		(void) durable_unlink(NODEDB_RESTORED_FILE, WARNING);
}

/* Only members write to the ledger. Its size needs no snapshot, which the caller may lack. */
static bool ledger_was_written(void)
{
	Oid relid = get_relname_relid("ledger", nodedb_schema_oid());
	Relation ledger;
	bool written;

	if (!OidIsValid(relid))
		return false;
	ledger = try_table_open(relid, AccessShareLock);
	if (ledger == NULL) /* DROP EXTENSION has just committed */
		return false;
	written = RelationGetNumberOfBlocks(ledger) > 0;
	table_close(ledger, AccessShareLock);
	return written;
}

static bool is_in_no_cluster(void)
{
	return pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE;
}

bool membership_log_is_lost(void)
{
	/* The state is read twice, because another session may create a cluster meanwhile. */
	return !restored && adoption_phase() == ADOPTION_NONE && !adoption_has_left() &&
		   is_in_no_cluster() && ledger_was_written() && is_in_no_cluster();
}

/*
 * pg_upgrade keeps neither the log nor the marks of the replicated databases, so their tables would
 * refuse writes. A restored backup and a half-converted server have such tables too.
 */
void membership_refuse_pg_upgrade(void)
{
	if (!IsBinaryUpgrade)
		return;
	if (!is_in_no_cluster() || adoption_phase() != ADOPTION_NONE ||
		file_exists(NODEDB_MEMBER_DIR "/identity"))
		ereport(FATAL,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot use pg_upgrade on a server with the data of a nodedb cluster"),
				 errdetail("The upgraded server would refuse writes to its replicated tables."),
				 errhint("Use \"nodedb upgrade\", or call nodedb.leave_cluster() first.")));
}
