/*
 * client_visits.c: the table locks of the cluster, as this node's host has to hold them.
 *
 * Invariant: a visit outlasts its session. The next leader lists the visits that still exist, so
 * the host keeps a table locked across a leader change.
 */
#include <string.h>

#include "locks_internal.h"

typedef struct ClientVisit
{
	LockList link;
	LockVisitId id;
	bool active;
	bool doubted;
	bool reported; /* with the next two, kept to tell a new leader */
	bool locked;
	uint64_t index;
} ClientVisit;

/* Most messages are about the newest visit, which is the first in the list. */
static ClientVisit *find_visit(LockClient *client, LockVisitId id)
{
	LOCKS_EACH (at, &client->visits)
	{
		ClientVisit *visit = LOCKS_ITEM(at, ClientVisit, link);

		if (visit->id.node == id.node && visit->id.owner == id.owner &&
			visit->id.number == id.number)
			return visit;
	}
	return NULL;
}

static void report_visit(LockClient *client, const ClientVisit *visit)
{
	locks__client_put(client, &(LockRecord){.op = OP_VISITED,
											.node = visit->id.node,
											.owner = visit->id.owner,
											.number = visit->id.number,
											.result = visit->locked,
											.value = visit->index});
}

void locks_visited(Locks *locks, LockVisitId id, bool locked, uint64_t index)
{
	LockGroup *g = locks__group(locks, LOCKS_TABLE_GROUP);
	ClientVisit *visit = g != NULL ? find_visit(&g->client, id) : NULL;

	if (visit == NULL || !visit->active || visit->reported)
		return;
	visit->reported = true;
	visit->locked = locked;
	visit->index = index;
	if (!visit->doubted)
		report_visit(&g->client, visit);
}

static void end_visit(LockClient *client, ClientVisit *visit, uint64_t index)
{
	client->locks->host.leave(client->locks->host.ctx, visit->id, index);
	locks__list_remove(&visit->link);
	nd_free(visit);
}

static void show_to_host(LockClient *client, ClientVisit *visit, const LockRecord *record)
{
	LockVisit shown = {
		.id = visit->id, .spec = record->spec, .active = visit->active, .note_len = record->len};

	if (record->len > 0)
		memcpy(shown.note, record->bytes, record->len);
	client->locks->host.visit(client->locks->host.ctx, &shown);
}

bool locks__visits_receive(LockClient *client, const LockRecord *record)
{
	LockVisitId id = {.owner = record->owner, .node = record->node, .number = record->number};
	ClientVisit *visit = find_visit(client, id);
	bool active = record->result != 0;

	/* A new leader may have queued an incomplete request after another one. */
	if (visit != NULL && (record->op == OP_LEAVE || (visit->active && !active)))
	{
		end_visit(client, visit, record->value);
		visit = NULL;
	}
	if (record->op == OP_LEAVE)
		return true;
	if (visit != NULL && visit->active == active)
	{
		visit->doubted = false;
		if (visit->reported)
			report_visit(client, visit);
		return true;
	}
	if (visit != NULL)
		locks__list_remove(&visit->link);
	else if ((visit = nd_alloc(sizeof(ClientVisit))) == NULL)
		return false;
	*visit = (ClientVisit){.id = id, .active = active};
	locks__list_insert_after(&client->visits, &visit->link);
	show_to_host(client, visit, record);
	return true;
}

void locks__visits_doubt(LockClient *client)
{
	LOCKS_EACH (at, &client->visits)
		LOCKS_ITEM(at, ClientVisit, link)->doubted = true;
}

void locks__visits_drop_doubted(LockClient *client, uint64_t index)
{
	LOCKS_EACH (at, &client->visits)
	{
		ClientVisit *visit = LOCKS_ITEM(at, ClientVisit, link);

		if (visit->doubted)
			end_visit(client, visit, index);
	}
}

void locks__visits_free(LockClient *client)
{
	LOCKS_EACH (at, &client->visits)
		nd_free(LOCKS_ITEM(at, ClientVisit, link));
}
