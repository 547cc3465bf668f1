/*
 * bulk_prepare.c: turns the result of a bulk applier's attempt into an answer (bulk_prepare.h).
 *
 * Invariant: an error refuses the schema change only if another attempt would meet it too. The raft
 * worker starts the next attempt, and limits their number.
 */
#include "bulk_prepare.h"

#include "apply.h"
#include "ddl/ddl.h"
#include "ddl/definitions.h"
#include "ddl/local_conflicts.h"
#include "state/applier/index_aside.h"
#include "replay_steps.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

/* The index whose build has ended the last attempt. */
static struct
{
	Oid schema; /* InvalidOid: none */
	NameData name;
	bool is_set_aside;
} failed_build;

static void copy_text(char *to, Size size, const char *text)
{
	int len = text == NULL ? 0 : pg_mbcliplen(text, (int) strlen(text), (int) size - 1);

	if (len > 0)
		memcpy(to, text, len);
	to[len] = '\0';
}

void bulk_prepare_begin(const NodedbBulk *bulk)
{
	static TxnId attempted;

	if (txnid_compare(attempted, bulk->txn) != 0)
		ddl_local_conflicts_forget();
	attempted = bulk->txn;
	apply_asked_alone = false;
	failed_build.schema = InvalidOid;
	(void) ddl_local_conflicts_may_yield();
}

void bulk_prepare_adjust(const NodedbBulk *bulk, BulkState state)
{
	apply_prepares = apply_can_ask_alone = state == BULK_OPEN && bulk->prepares;
	pg_read_barrier();
	LockTimeout = apply_prepares ? bulk->request.lock_timeout_ms : 0;
}

void bulk_prepare_succeed(NodedbBulk *bulk, const StringInfoData *definitions)
{
	DefinitionsDigest found = definitions_compare(definitions->data, definitions->len);

	bulk->success = (PrepareAnswer){.result = PREPARE_YES,
									.digest = found.digest,
									.item = found.different != NULL ? found.item : PREPARE_NO_ITEM};
	copy_text(bulk->success.detail, sizeof(bulk->success.detail), found.different);
	pg_write_barrier();
	bulk->prepared = true;
	nodedb_wake(&nodedb_shared->raft_latch);
}

/*
 * A rollback ends a deadlock among the processes of this node. The cluster's detector, whose error
 * has no detail, has found a cycle that the origin's locks would close again.
 */
static bool is_interruption(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_QUERY_CANCELED ||
		   (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED && error->detail != NULL &&
			error->detail[0] != '\0');
}

/* The command has succeeded at the origin, so PostgreSQL has found other extension files here. */
static bool lacks_extension(const ErrorData *error)
{
	return error->filename != NULL && strcmp(error->filename, "extension.c") == 0 &&
		   (error->sqlerrcode == ERRCODE_FEATURE_NOT_SUPPORTED ||
			error->sqlerrcode == ERRCODE_INVALID_PARAMETER_VALUE);
}

static bool means_that_row_differs(int code)
{
	return code == ERRCODE_DATA_CORRUPTED || code == ERRCODE_UNIQUE_VIOLATION ||
		   code == ERRCODE_EXCLUSION_VIOLATION;
}

void bulk_prepare_note_failed_build(Oid schema, const char *index)
{
	failed_build.schema = schema;
	namestrcpy(&failed_build.name, index);
}

static void read_mark_of_failed_build(void)
{
	Oid index;
	Relation rel;

	StartTransactionCommand();
	index = get_relname_relid(NameStr(failed_build.name), failed_build.schema);
	rel =
		get_rel_relkind(index) == RELKIND_INDEX ? try_relation_open(index, AccessShareLock) : NULL;
	if (rel != NULL)
	{
		failed_build.is_set_aside = index_is_set_aside(rel);
		relation_close(rel, AccessShareLock);
	}
	CommitTransactionCommand();
}

/*
 * Such an index must not block a rewrite of its table, and the applier can set it aside again. Its
 * mark is in the old file, so it is readable only after the rollback.
 */
static bool failed_to_rebuild_set_aside_index(void)
{
	failed_build.is_set_aside = false;
	if (OidIsValid(failed_build.schema))
		(void) replay_try(read_mark_of_failed_build, CurrentMemoryContext);
	return failed_build.is_set_aside;
}

void bulk_prepare_fail(NodedbBulk *bulk, const ErrorData *error)
{
	PrepareAnswer *failure = &bulk->failure;

	/* An attempt that began as that of a large transaction is repeated. */
	if (!apply_prepares || is_interruption(error))
		return;
	if (apply_asked_alone || failed_to_rebuild_set_aside_index())
	{
		*failure = (PrepareAnswer){.result = PREPARE_AT_TURN};
		return;
	}
	failure->result = ddl_local_conflicts_may_yield() ? PREPARE_WORKING : PREPARE_NO;
	failure->sqlerrcode = lacks_extension(error) ? ERRCODE_UNDEFINED_FILE : error->sqlerrcode;
	copy_text(failure->message, sizeof(failure->message), error->message);
	copy_text(failure->detail, sizeof(failure->detail), error->detail);
	copy_text(failure->hint, sizeof(failure->hint), error->hint);
	if (error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED ||
		error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE)
		copy_text(failure->hint, sizeof(failure->hint), "Retry the transaction.");
	bulk->row_differs = apply_failed_at_row() && means_that_row_differs(error->sqlerrcode);
}
