/*
 * client_grants.c: the table grants that this node has in one group.
 *
 * Invariant: a grant is returned only after the host has stopped using it and the leader has been
 * told of the locks that were taken under it.
 */
#include "locks_internal.h"

typedef struct ClientGrant
{
	LockList link;
	uint64_t table;
	uint8_t mode;
	LockOwnerId grantee;
	bool revoking;
	uint64_t used_tick;
} ClientGrant;

/* The host bounds the number of grants, and the last one used is the first in the list. */
static ClientGrant *find_grant(LockClient *client, uint64_t table, uint8_t mode)
{
	LOCKS_EACH (at, &client->grants)
	{
		ClientGrant *grant = LOCKS_ITEM(at, ClientGrant, link);

		if (grant->table == table && grant->mode == mode)
			return grant;
	}
	return NULL;
}

void locks__grants_used(LockClient *client, uint64_t table, uint8_t mode)
{
	ClientGrant *grant = find_grant(client, table, mode);

	if (grant == NULL)
		return;
	grant->used_tick = client->locks->tick;
	locks__list_remove(&grant->link);
	locks__list_insert_after(&client->grants, &grant->link);
}

static void revoke_grant(LockClient *client, ClientGrant *grant)
{
	const LockHost *host = &client->locks->host;

	if (grant->revoking)
		return;
	grant->revoking = true;
	host->revoke(host->ctx, client->group, grant->table, grant->mode);
}

void locks__grants_revoke(LockClient *client, uint64_t unused_ticks)
{
	LOCKS_EACH (at, &client->grants)
	{
		ClientGrant *grant = LOCKS_ITEM(at, ClientGrant, link);

		if (client->locks->tick - grant->used_tick >= unused_ticks)
			revoke_grant(client, grant);
	}
}

void locks__grants_revoke_of(LockClient *client, LockOwnerId grantee)
{
	LOCKS_EACH (at, &client->grants)
	{
		if (LOCKS_ITEM(at, ClientGrant, link)->grantee == grantee)
			revoke_grant(client, LOCKS_ITEM(at, ClientGrant, link));
	}
}

static void return_grant(LockClient *client, uint64_t table, uint8_t mode)
{
	const LockNetwork *network = &client->locks->network;
	uint64_t delivered = network->log_state(network->ctx, client->group).delivered;

	locks__client_put(client,
					  &(LockRecord){.op = OP_RETURN,
									.spec = {.table = table, .mode = mode},
									.value = locks__max(delivered, client->committed_index)});
}

void locks_revoked(Locks *locks, NdGroupId group, uint64_t table, uint8_t mode)
{
	LockGroup *g = locks__group(locks, group);
	ClientGrant *grant = g != NULL ? find_grant(&g->client, table, mode) : NULL;

	if (grant == NULL)
		return;
	locks__list_remove(&grant->link);
	nd_free(grant);
	if (!MUTANT(LOCKS_RECALL_OMITS_LOCKS))
		locks__client_report(&g->client);
	return_grant(&g->client, table, mode);
	locks__client_open(&g->client);
}

static bool offer_to_host(LockClient *client, const LockRecord *record)
{
	Locks *locks = client->locks;

	if (!locks__filter_decode(record->bytes, record->len, &locks->filter))
		return false;
	if (record->op == OP_GRANT)
		return locks->host.grant(locks->host.ctx, client->group, record->spec.table,
								 record->spec.mode, record->value, &locks->filter);
	return locks->host.grant_remote != NULL &&
		   (record->owner == LOCKS_ANY_REMOTE_OWNER ||
			locks__client_is_running(client, record->owner)) &&
		   locks->host.grant_remote(locks->host.ctx, client->group, record->spec.table,
									record->spec.mode, record->value, &locks->filter,
									record->owner);
}

void locks__grants_receive(LockClient *client, const LockRecord *record)
{
	ClientGrant *grant = find_grant(client, record->spec.table, record->spec.mode);

	/* A recall, or a new filter, may have crossed the return of its grant. */
	if (record->op == OP_RECALL || record->result != 0 || grant != NULL)
	{
		if (grant != NULL && record->op == OP_RECALL)
			revoke_grant(client, grant);
		else if (grant != NULL && !grant->revoking && grant->grantee == record->owner)
			(void) offer_to_host(client, record);
		return;
	}
	grant = nd_alloc(sizeof(ClientGrant));
	if (grant == NULL || !offer_to_host(client, record))
	{
		nd_free(grant);
		return_grant(client, record->spec.table, record->spec.mode);
		return;
	}
	*grant = (ClientGrant){.table = record->spec.table,
						   .mode = record->spec.mode,
						   .grantee = record->owner,
						   .used_tick = client->locks->tick};
	locks__list_insert_after(&client->grants, &grant->link);
}

void locks__grants_free(LockClient *client)
{
	LOCKS_EACH (at, &client->grants)
		nd_free(LOCKS_ITEM(at, ClientGrant, link));
}
