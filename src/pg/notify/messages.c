/*
 * messages.c: replaces pg_logical_emit_message().
 *
 * Invariant: a transactional message is a record of its transaction's log entry, so every node that
 * applies the entry writes it to its own WAL once. What stays in one node's WAL causes a warning.
 */
#include "messages.h"

#include "capture/writeset.h"
#include "nodedb.h"
#include "session/session.h"
#include "shmem.h"
#include "state/member/cluster_version.h"
#include "state/member/disk_space.h"

#include "utils/builtins.h"

static bool is_member(void)
{
	return nodedb_shared != NULL && pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE;
}

Datum messages_emit(PG_FUNCTION_ARGS)
{
	static bool has_warned = false;

	if (nodedb_notify == REACH_LOCAL || !is_member())
		return pg_logical_emit_message_bytea(fcinfo);
	if (PG_GETARG_BOOL(0) && cluster_runs_0_7())
	{
		const bytea *content = PG_GETARG_BYTEA_PP(2);

		session_before_utility();
		disk_space_check_message();
		writeset_message(text_to_cstring(PG_GETARG_TEXT_PP(1)), VARDATA_ANY(content),
						 VARSIZE_ANY_EXHDR(content));
	}
	else if (!has_warned)
	{
		has_warned = true;
		ereport(WARNING, (errmsg("the logical decoding message is written on this node only"),
						  errdetail("Only transactional messages are replicated, and only if all "
									"nodes run nodedb 0.7 or later.")));
	}
	return pg_logical_emit_message_bytea(fcinfo);
}
