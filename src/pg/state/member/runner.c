/*
 * runner.c: chooses the node that runs work that must run once (runner.h).
 */
#include "runner.h"

#include "databases.h"
#include "internal.h"
#include "serving.h"
#include "shmem.h"
#include "state/replica/replica_status.h"

#include "utils/lsyscache.h"

PG_FUNCTION_INFO_V1(nodedb_show_cluster_id);

/* A runner keeps its work through a shorter problem. */
#define GRACE_MS 2000
/* After a longer pause of the caller, its earlier observations say nothing. */
#define PAUSE_MS 5000

bool runners_are_available(void)
{
	return nodedb_shared != NULL &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE &&
		   databases_current_is_replicated() && OidIsValid(nodedb_am_oid()) &&
		   OidIsValid(get_relname_relid("runner_terms", nodedb_schema_oid()));
}

/* show_cluster_id() returns bigint. */
Datum nodedb_show_cluster_id(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT64(nodedb_shared != NULL ? (int64) nodedb_shared->cluster_id : 0);
}

static bool peer_is_ready(NdNodeId node)
{
	const NodeMember *member;
	bool is_ready;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	member = replica_status_member(node);
	is_ready =
		member != NULL && replica_status_is_connected(node) &&
		member_health_reason(&nodedb_shared->member_health[member - nodedb_shared->members].seen) ==
			SERVING_READY;
	LWLockRelease(nodedb_shared->status_lock);
	return is_ready;
}

/* Set runner->term, and return that term's runner, or 0. */
static NdNodeId read_term(Runner *runner)
{
	NdNodeId node = 0;
	int64 term = 0;
	bool is_null;

	if (internal_run("SELECT CASE cluster_id WHEN nodedb.show_cluster_id() THEN node ELSE 0 END,"
					 " term FROM nodedb.runner_terms WHERE work = $1",
					 ARGUMENTS(ARGUMENT_TEXT(runner->work))) > 0)
	{
		node = (NdNodeId) DatumGetInt64(internal_value(0, 1, &is_null));
		term = DatumGetInt64(internal_value(0, 2, &is_null));
	}
	if (term != runner->term || serving_clock_ms() > runner->polled_ms + PAUSE_MS)
		runner->doubted_ms = 0;
	runner->term = term;
	runner->polled_ms = serving_clock_ms();
	return node;
}

static void begin_term(const Runner *runner, NdNodeId node)
{
	internal_run(
		runner->term == 0
			? "INSERT INTO nodedb.runner_terms VALUES ($1, $2, 1, now(), nodedb.show_cluster_id())"
			  " ON CONFLICT DO NOTHING"
			: "UPDATE nodedb.runner_terms SET node = $2, term = term + 1, since = now(),"
			  " cluster_id = nodedb.show_cluster_id() WHERE work = $1 AND term = $3",
		ARGUMENTS(ARGUMENT_TEXT(runner->work), ARGUMENT_INT8(node), ARGUMENT_INT8(runner->term)));
}

bool runner_poll(Runner *runner, bool is_able)
{
	Rights caller;
	NdNodeId node;

	if (!serving_check().ready || !runners_are_available())
	{
		runner->doubted_ms = 0;
		return false;
	}
	session_internal_begin(&caller);
	node = read_term(runner);
	if (node == nodedb_shared->self)
	{
		if (!is_able)
			begin_term(runner, 0);
	}
	else if (!is_able || peer_is_ready(node))
		runner->doubted_ms = 0;
	else if (node == 0 ||
			 (runner->doubted_ms != 0 && runner->polled_ms >= runner->doubted_ms + GRACE_MS))
		begin_term(runner, nodedb_shared->self);
	else if (runner->doubted_ms == 0)
		runner->doubted_ms = runner->polled_ms;
	session_internal_end(&caller);
	return is_able && node == nodedb_shared->self;
}

bool runner_holds(const char *work, int64 term, bool fences)
{
	Rights caller;
	bool holds;

	session_internal_begin(&caller);
	holds = internal_run(psprintf("SELECT FROM nodedb.runner_terms"
								  " WHERE work = $1 AND term = $2 AND node = $3 %s",
								  fences ? "FOR SHARE" : ""),
						 ARGUMENTS(ARGUMENT_TEXT(work), ARGUMENT_INT8(term),
								   ARGUMENT_INT8(nodedb_shared->self))) > 0;
	session_internal_end(&caller);
	return holds;
}

void runner_fence(const char *work, int64 term)
{
	if (!runner_holds(work, term, true))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("this node no longer runs %s", work),
						errdetail("Another node has taken over while this one was not ready."),
						errhint("No action is needed. See nodedb.runners.")));
}

static void query_runners(void *out)
{
	uint64 count = internal_run("SELECT work, node_id, node_name FROM nodedb.runners"
								" WHERE node_id IS NOT NULL ORDER BY work",
								NULL);

	for (uint64 i = 0; i < count; i++)
		appendStringInfo(out, "\nrunner of %s: node %s \"%s\"", internal_text(i, 1),
						 internal_text(i, 2), internal_text(i, 3));
}

void runners_show_status(StringInfo out)
{
	if (serving_reason_is_healthy(serving_check().reason) &&
		pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		runners_are_available())
		session_internal(query_runners, out);
}
