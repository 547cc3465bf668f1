/*
 * keys.c: manages this node's key file, and publishes the protection of its links (keys.h).
 * src/node/keys.c decides which keys are trusted.
 *
 * Invariants:
 * 1. The key file is durable before its fingerprint is sent anywhere.
 * 2. The file is in the log directory, so it belongs to the node's identity. A node copy neither
 *    sends nor replaces that directory, and a node that moves takes it along.
 * 3. Creating, adopting or leaving a cluster removes the file, so a restored backup never keeps the
 *    key of the original. A failed join keeps it, because the cluster may have registered it.
 *
 * If a member's file is missing, a new key is created: the first start after an upgrade looks the
 * same. Peers refuse a key that is not the registered one, and this node reports the mismatch.
 */
#include "keys.h"
#include "worker.h"

#include "node/attributes.h"
#include "node/keys.h"
#include "state/member/node_keys.h"

#include "utils/timestamp.h"

static char key_path[MAXPGPATH];
static WireKey own_key;

void keys_configure(TransportConfig *config)
{
	char error[512] = "";
	NdStatus status;

	strlcpy(key_path, node_keys_path(), sizeof(key_path));
	status = transport_key_prepare(key_path, true, own_key.bytes, error, sizeof(error));
	if (status != ND_OK)
		ereport(ERROR, (errcode(ERRCODE_CONFIG_FILE_ERROR),
						errmsg("could not load the node key: %s", error),
						errhint("The file \"%s\" must belong to the server's user and have mode "
								"0600. If it is damaged, restore it, or remove it to create a new "
								"key.",
								key_path)));
	config->node_key_file = key_path;
}

NdStatus keys_remove_file(void)
{
	NdStatus status = rw.vfs->ops->unlink(rw.vfs, node_keys_path());

	return status == ND_NOTFOUND ? ND_OK : status;
}

WireKey keys_to_register(bool tls_required)
{
	return nodedb_register_key || tls_required ? own_key : (WireKey){{0}};
}

static void set_trust_with_token(TransportTrust *trust, const JoinToken *token)
{
	uint8 hash[WIRE_TOKEN_HASH_BYTES];

	trust->has_join_key = token != NULL;
	if (token != NULL)
	{
		wire_token_hash(token->secret, strlen(token->secret), hash);
		node_join_key(hash, trust->join_key);
	}
	rw.transport->ops->set_trust(rw.transport, trust);
	explicit_bzero(hash, sizeof(hash));
	explicit_bzero(trust, sizeof(*trust));
}

void keys_use_token(const JoinToken *token)
{
	set_trust_with_token(&(TransportTrust){.join_may_fall_back = !token->tls_only}, token);
}

void keys_use_for_survey(const JoinToken *token)
{
	set_trust_with_token(&(TransportTrust){.require_tls = true}, token);
}

void keys_note_refusal(const char *address, const char *text)
{
	TimestampTz now = GetCurrentTimestamp();

	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	node_keys->refused_at = now;
	snprintf(node_keys->refusal, sizeof(node_keys->refusal), "%s: %s", address, text);
	LWLockRelease(nodedb_shared->status_lock);
}

/* A failed attempt to join is of no interest once a join has succeeded. */
static void forget_refusal_after_join(void)
{
	static NdNodeId newest_before = 0;
	NdNodeId newest = Max(nodedb_shared->newest_member, nodedb_shared->self);

	if (newest != newest_before)
		node_keys->refused_at = 0;
	newest_before = newest;
}

void keys_publish(void)
{
	const NodedbShared *s = nodedb_shared;

	forget_refusal_after_join();
	node_keys->own = own_key;
	node_keys->tls_required = node_tls_required(rw.node);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		memset(&node_keys->links[i], 0, sizeof(node_keys->links[i]));
		if (rw.transport != NULL && s->members[i].node != s->self)
			rw.transport->ops->link(rw.transport, s->members[i].node, &node_keys->links[i]);
	}
}

static void log_protection(void)
{
	static bool was_unprotected = false;
	static bool was_optional = false;

	if (node_keys_unprotected() && !was_unprotected)
		ereport(WARNING,
				(errmsg("nodedb's node port accepts connections without TLS"),
				 errdetail("Anyone who can reach the port can read and change the cluster's data."),
				 errhint(NODE_KEY_UNPROTECTED_HINT)));
	if (node_keys->tls_required && was_optional)
		ereport(LOG, (errmsg("nodedb: the cluster now requires TLS between nodes"),
					  errhint("Verify the key fingerprints in nodedb.nodes, and replace the join "
							  "token with nodedb.rotate_token().")));
	was_unprotected = node_keys_unprotected();
	was_optional = nodedb_shared->n_members > 0 && !node_keys->tls_required;
}

static void log_mismatch(void)
{
	static bool was_mismatch = false;
	bool mismatch = node_keys_mismatch();

	if (mismatch && !was_mismatch)
		ereport(WARNING,
				(errmsg("the key of node %u is not the key that its cluster has registered",
						nodedb_shared->self),
				 errdetail("The other nodes refuse connections with this node."),
				 errhint(NODE_KEY_MISMATCH_HINT, key_path, nodedb_shared->self,
						 node_keys_fingerprint_text(&own_key))));
	was_mismatch = mismatch;
}

/* This process is the only writer of the shared state, so it can read it without the lock. */
void keys_turn(void)
{
	WireKey key = keys_to_register(false);

	node_set_key(rw.node, &key);
	log_protection();
	log_mismatch();
}
