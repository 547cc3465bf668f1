/*
 * diagnose_serving.c: what nodedb.status() says about nodes that cannot serve clients (serving.h).
 */
#include "diagnose.h"

#include "state/member/serving.h"

/* The other reasons have diagnoses of their own, which know more details. */
bool diagnose_not_serving(Diagnosis *t)
{
	Serving serving = serving_check();

	if (serving.reason == SERVING_STOPPING)
	{
		t->state = "IS SHUTTING DOWN";
		t->clients = "Open sessions continue, but new sessions are refused.";
		t->remedy = pstrdup(serving.hint);
		return true;
	}
	if (serving.reason == SERVING_NO_MAJORITY && !diagnose_no_majority(t))
	{
		t->state = "CUT OFF (most voters are connected, but have stopped answering)";
		t->remedy = "Check the network and the other nodes.";
	}
	else if (serving.reason == SERVING_NO_LEADER)
	{
		t->state = "CANNOT REACH A LEADER";
		t->remedy = "Check the network between this node and each of the others, and run "
					"nodedb.status() on them.";
	}
	else if (serving.reason == SERVING_UNRESPONSIVE)
	{
		t->state = "ITS RAFT WORKER IS NOT RESPONDING";
		t->remedy = pstrdup(serving.hint);
	}
	else
		return false;
	t->clients = "Writes and strong reads on this node wait or fail, and new sessions are refused.";
	return true;
}

bool diagnose_lost_sequencer(Diagnosis *t)
{
	if (!serving_lacks_sequencer())
		return false;
	t->state = "running, but THE SEQUENCER HAS NO LEADER";
	t->clients = "Schema changes, and transactions and statements that span data groups, fail with "
				 "SQLSTATE 57P03. So can strong reads of a group in which such a transaction was "
				 "committing.";
	t->remedy = SERVING_SEQUENCER_REMEDY;
	return true;
}

const char *diagnose_connected_member(uint32 index)
{
	uint32 reason = member_health_reason(&nodedb_shared->member_health[index].seen);

	if (serving_reason_is_healthy(reason) || reason == SERVING_STARTING)
		return "connected";
	return psprintf("connected, but it %s", serving_reason_predicate(reason));
}
