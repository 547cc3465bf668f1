/*
 * visits.c: the leader's side of table locks.
 *
 * PostgreSQL takes weak table locks before any hook runs, so they stay on their node. A strong
 * lock must therefore visit every node. The lock table orders the strong requests, each node's
 * host locks the table there, and the owner is answered when all have reported.
 *
 * Invariants:
 * 1. A request is complete only when every other node that has a session has reported.
 * 2. While the server is paused, clients hear nothing about table locks. When it resumes, they get
 *    the whole list and drop what is not in it. So a new session does not unlock a table.
 */
#include "locks_internal.h"

static LockRecord visit_record(const Hold *hold, LockOp op)
{
	return (LockRecord){.op = op,
						.node = hold->owner->session->channel.peer,
						.owner = hold->owner->by_id.key,
						.number = hold->number,
						.result = hold->held,
						.spec = hold->spec,
						.bytes = hold->visits->note,
						.len = hold->visits->note_len};
}

static void tell_all(const Hold *hold, const LockRecord *record)
{
	LockServer *server = hold->owner->session->server;

	server->visits_changed = server->locks->dirty = true;
	server->visits_untold |= server->paused;
	if (server->paused)
		return;
	LOCKS_EACH (at, &server->sessions)
	{
		LockSession *session = LOCKS_ITEM(at, LockSession, link);

		if (session->welcomed && !server->visits_untold)
			locks__put_with_index(session, record);
	}
}

void locks__visit_announce(const Hold *hold)
{
	LockRecord record = visit_record(hold, OP_VISIT);

	tell_all(hold, &record);
}

void locks__visit_end(const Hold *hold, uint64_t index)
{
	LockServer *server = hold->owner->session->server;
	LockRecord record = visit_record(hold, OP_LEAVE);

	record.value = MUTANT(LOCKS_LEAVE_WITHOUT_INDEX) ? 0 : index;
	server->left_index = locks__max(server->left_index, record.value);
	tell_all(hold, &record);
}

static void list_visits(LockSession *session)
{
	LockServer *server = session->server;

	locks__put(server->locks, &session->channel, &(LockRecord){.op = OP_LIST});
	LOCKS_EACH (at, &server->table_locks)
	{
		LockRecord record = visit_record(LOCKS_ITEM(at, TableVisits, link)->hold, OP_VISIT);

		locks__put(server->locks, &session->channel, &record);
	}
	session->welcomed = true;
	locks__put_with_index(
		session, &(LockRecord){.op = OP_WELCOME,
							   .value = locks__max(server->floor_index, server->left_index)});
}

void locks__visit_resume(LockServer *server)
{
	LOCKS_EACH (at, &server->sessions)
	{
		LockSession *session = LOCKS_ITEM(at, LockSession, link);

		if (!session->welcomed || server->visits_untold)
			list_visits(session);
	}
	server->visits_untold = false;
	server->visits_changed = server->locks->dirty = true;
}

static bool has_reported(const TableVisits *visits, NdNodeId node)
{
	for (uint32_t i = 0; i < visits->reported_count; i++)
		if (visits->reported[i] == node)
			return true;
	return false;
}

void locks__visit_forget_reports(const LockSession *session)
{
	LOCKS_EACH (at, &session->server->table_locks)
	{
		TableVisits *visits = LOCKS_ITEM(at, TableVisits, link);

		for (uint32_t i = 0; i < visits->reported_count; i++)
			if (visits->reported[i] == session->channel.peer)
				visits->reported[i] = visits->reported[--visits->reported_count];
	}
}

Hold *locks__visit_find(const LockServer *server, NdNodeId node, LockOwnerId owner,
						uint64_t owner_mask, uint32_t number)
{
	for (LockList *at = server->table_locks.prev; at != &server->table_locks; at = at->prev)
	{
		Hold *hold = LOCKS_ITEM(at, TableVisits, link)->hold;

		if (hold->number == number && (hold->owner->by_id.key & owner_mask) == owner &&
			hold->owner->session->channel.peer == node)
			return hold;
	}
	return NULL;
}

void locks__visit_reported(LockSession *session, const LockRecord *record)
{
	LockServer *server = session->server;
	Hold *hold = locks__visit_find(server, record->node, record->owner, UINT64_MAX, record->number);
	TableVisits *visits = hold != NULL ? hold->visits : NULL;

	if (visits == NULL || !hold->held || visits->complete ||
		has_reported(visits, session->channel.peer) || visits->reported_count == LOCKS_NODES_MAX)
		return;
	if (record->result == 0)
	{
		locks__table_refuse(hold);
		return;
	}
	visits->reported[visits->reported_count++] = session->channel.peer;
	visits->index = locks__max(visits->index, record->value);
	server->visits_changed = server->locks->dirty = true;
}

static bool all_have_reported(const LockServer *server, const Hold *hold)
{
	LOCKS_EACH (at, &server->sessions)
	{
		const LockSession *session = LOCKS_ITEM(at, LockSession, link);

		if (session != hold->owner->session && !has_reported(hold->visits, session->channel.peer))
			return MUTANT(LOCKS_TABLE_ONE_REPORT) && hold->visits->reported_count > 0;
	}
	return true;
}

void locks__visit_complete(LockServer *server)
{
	if (!server->visits_changed || server->paused)
		return;
	server->visits_changed = false;
	LOCKS_EACH (at, &server->table_locks)
	{
		TableVisits *visits = LOCKS_ITEM(at, TableVisits, link);
		const Hold *hold = visits->hold;

		if (!hold->held || visits->complete || !all_have_reported(server, hold))
			continue;
		visits->complete = true;
		locks__put(server->locks, &hold->owner->session->channel,
				   &(LockRecord){.op = OP_ANSWER,
								 .owner = hold->owner->by_id.key,
								 .number = hold->number,
								 .result = LOCKS_GRANTED,
								 .value = visits->index});
	}
}
