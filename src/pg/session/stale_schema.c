/*
 * stale_schema.c: reports 57P03 instead of an error that an outdated schema may have caused.
 *
 * PostgreSQL resolves names before any hook could make a statement wait. Normally that is harmless,
 * because the COMMIT of a schema change waits for the node. It does not wait for a node that is
 * stuck, cut off or too slow, which would then tell a client that a committed table does not exist.
 * The client must try another node instead, as after any other strong read there.
 *
 * Invariants:
 * 1. Only the report of an error changes, and its detail keeps the original message.
 * 2. Sessions that accept stale data, or that repair the node's schema, get the original error.
 * 3. A node that has just stalled does not know yet what it has missed, so the report waits briefly.
 */
#include "read_internal.h"
#include "stale_schema.h"

#include "hooks.h"
#include "shmem.h"
#include "state/member/serving.h"
#include "state/member/witness.h"
#include "state/applier/stuck.h"
#include "state/commit/schema_version.h"

#include "access/xact.h"
#include "utils/timestamp.h"

#define LAG_WAIT_MS 1000
#define POLL_MS 10

static bool is_watched = false;

static bool depends_on_schema(const ErrorData *error)
{
	int code = error->sqlerrcode;

	if (code == ERRCODE_UNDEFINED_TABLE || code == ERRCODE_UNDEFINED_COLUMN ||
		code == ERRCODE_UNDEFINED_SCHEMA)
		return true;
	if (code == ERRCODE_INVALID_TEXT_REPRESENTATION)
		return error->funcname != NULL && strcmp(error->funcname, "enum_in") == 0;
	/* The other errors of parse analysis point into a statement, as those of the grammar do. */
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION &&
		   (error->cursorpos > 0 || error->internalpos > 0) && error->filename != NULL &&
		   strcmp(error->filename, "scan.l") != 0 && strcmp(error->filename, "gram.y") != 0;
}

static bool may_miss_schema_changes(ServingReason reason)
{
	return reason == SERVING_STARTING || reason == SERVING_NO_MAJORITY ||
		   reason == SERVING_NOT_APPLYING || reason == SERVING_QUARANTINED ||
		   reason == SERVING_BEHIND;
}

/* This runs while an error is reported, so it must not raise one. */
static bool may_have_missed_change(void)
{
	TimestampTz message = GetCurrentStatementStartTimestamp();

	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING || witness_is_self())
		return schema_version_missed_at(message);
	for (int waited_ms = 0; waited_ms < LAG_WAIT_MS; waited_ms += POLL_MS)
	{
		bool still_lags = schema_version_lagged_at(GetCurrentTimestamp());

		if (schema_version_missed_at(message))
			return true;
		if (!still_lags || !schema_version_lagged_at(message))
			return false;
		pg_usleep(POLL_MS * 1000L);
	}
	return true;
}

static void replace_error(ErrorData *error)
{
	ServingReason reason = stuck_now() ? SERVING_NOT_APPLYING : serving_check().reason;
	const char *predicate = serving_reason_predicate(reason);

	if (!may_miss_schema_changes(reason))
	{
		if (!may_have_missed_change())
			return;
		predicate = "is behind the other nodes";
	}
	error->detail = psprintf("The statement failed with SQLSTATE %s: %s.",
							 unpack_sql_state(error->sqlerrcode), error->message);
	error->sqlerrcode = ERRCODE_CANNOT_CONNECT_NOW;
	error->message = psprintf("this node %s, so its schema may be out of date", predicate);
	error->hint = pstrdup("Wait, use another node, or set nodedb.read_consistency to \"local\" to "
						  "read an older state.");
}

void stale_schema_emit_log(ErrorData *error)
{
	if (is_watched && error->elevel == ERROR && nodedb_read_consistency >= READ_BOUNDED &&
		nodedb_replicate_ddl && depends_on_schema(error))
		replace_error(error);
}

void stale_schema_watch_session(void)
{
	is_watched = true;
}
