/*
 * witness.c: records that this server is a witness, and refuses statements that would present its
 * empty database as the cluster's (witness.h).
 */
#include "witness.h"

#include "membership.h"
#include "hooks.h"
#include "shmem.h"
#include "util/rights.h"

#include <fcntl.h>
#include <unistd.h>

#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "storage/fd.h"

#define WITNESS_FILE "nodedb.witness"

#define MESSAGE "this server is a witness and has no replicated data"
#define DETAIL "A witness votes and stores the replicated log, but has no tables."
#define HINT "Connect to a data node. See nodedb.nodes."

/* Whether WITNESS_FILE exists. The postmaster and the raft worker write it. */
static pg_atomic_uint32 *has_file = NULL;

Size witness_shmem_size(void)
{
	return sizeof(*has_file);
}

void witness_shmem_init(void *at, bool found)
{
	has_file = at;
	if (!found)
		pg_atomic_init_u32(has_file, access(WITNESS_FILE, F_OK) == 0);
}

bool witness_is_self(void)
{
	return has_file != NULL && pg_atomic_read_u32(has_file) != 0 &&
		   (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE ||
			membership_is_restored());
}

uint32 witness_count_data_voters(void)
{
	uint32 count = 0;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];

		count += m->role == RAFT_VOTER && !m->leaving && !m->witness;
	}
	LWLockRelease(nodedb_shared->status_lock);
	return count;
}

void witness_remember(bool is_witness)
{
	if (is_witness)
	{
		int fd = OpenTransientFile(WITNESS_FILE, O_CREAT | O_WRONLY | PG_BINARY);

		if (fd < 0 || CloseTransientFile(fd) != 0)
			ereport(ERROR, (errcode_for_file_access(),
							errmsg("could not create file \"%s\": %m", WITNESS_FILE)));
		(void) fsync_fname_ext(WITNESS_FILE, false, false, ERROR);
		(void) fsync_fname_ext(".", true, false, ERROR);
	}
	else if (access(WITNESS_FILE, F_OK) == 0)
		(void) durable_unlink(WITNESS_FILE, ERROR);
	pg_atomic_write_u32(has_file, is_witness);
}

void witness_refuse(void)
{
	if (witness_is_self())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), errmsg(MESSAGE),
						errdetail(DETAIL), errhint(HINT)));
}

/*
 * In every database, because the data nodes may replicate one of the same name. Extension scripts
 * are exempt, so that nodedb itself can be updated.
 */
static bool is_client_of_witness(void)
{
	return witness_is_self() && !rights_are_nodedbs() && !AmBackgroundWorkerProcess() &&
		   !creating_extension;
}

/*
 * Would reading this relation suggest that the cluster has no tables, rows or large objects?
 * Refusing pg_class also stops pg_dump, which would otherwise write an empty dump.
 */
static bool shows_replicated_data(Oid relid)
{
	return relid == RelationRelationId || relid == LargeObjectRelationId ||
		   relid == LargeObjectMetadataRelationId ||
		   (OidIsValid(relid) && nodedb_relid_is_distributed(relid));
}

void witness_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	ListCell *cell;

	if (is_client_of_witness())
		foreach (cell, query->plannedstmt->rtable)
			if (shows_replicated_data(lfirst_node(RangeTblEntry, cell)->relid))
				witness_refuse();
	executor_next(query, call);
}

/* Commands that change replicated data need MEMBER_RUNNING. These two only read it. */
static bool reads_replicated_data(const Node *statement)
{
	const RangeVar *copied = IsA(statement, CopyStmt) ? ((CopyStmt *) statement)->relation : NULL;

	return IsA(statement, ListenStmt) ||
		   (copied != NULL && shows_replicated_data(RangeVarGetRelid(copied, NoLock, true)));
}

void witness_utility(UtilityCall *call)
{
	if (is_client_of_witness() && reads_replicated_data(call->pstmt->utilityStmt))
		witness_refuse();
	utility_next(call);
}

static bool reports_missing_object(const ErrorData *edata)
{
	const char *large_object = "large object";

	if (edata->sqlerrcode == ERRCODE_UNDEFINED_OBJECT)
		return edata->message_id != NULL &&
			   strncmp(edata->message_id, large_object, strlen(large_object)) == 0;
	return edata->sqlerrcode == ERRCODE_UNDEFINED_TABLE ||
		   edata->sqlerrcode == ERRCODE_UNDEFINED_SCHEMA ||
		   edata->sqlerrcode == ERRCODE_UNDEFINED_FUNCTION;
}

/* PostgreSQL resolves names before any other hook runs. The object may exist on the data nodes. */
void witness_emit_log(ErrorData *edata)
{
	if (edata->elevel == ERROR && reports_missing_object(edata) && is_client_of_witness())
	{
		MemoryContext caller = MemoryContextSwitchTo(edata->assoc_context);

		edata->sqlerrcode = ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
		edata->detail = psprintf(DETAIL " The original error was: %s.", edata->message);
		edata->message = pstrdup(MESSAGE);
		edata->hint = pstrdup(HINT);
		MemoryContextSwitchTo(caller);
	}
}
