/*
 * node_keys.c: the shared state and the setting for node keys (node_keys.h).
 */
#include "node_keys.h"

#include "listen_address.h"

#include "miscadmin.h"
#include "utils/builtins.h"

NodeKeysShared *node_keys = NULL;
bool nodedb_register_key = true;

Size node_keys_shmem_size(void)
{
	return MAXALIGN(sizeof(NodeKeysShared));
}

void node_keys_shmem_init(void *at, bool found)
{
	node_keys = at;
	if (!found)
		memset(node_keys, 0, sizeof(*node_keys));
}

char *node_keys_path(void)
{
	if (nodedb_directory[0] != '\0')
		return psprintf("%s/" NODE_KEY_FILE, nodedb_directory);
	return psprintf("%s/nodedb/" NODE_KEY_FILE, DataDir);
}

char *node_keys_fingerprint_text(const WireKey *key)
{
	char *text = palloc0(2 * sizeof(key->bytes) + 1);

	(void) hex_encode((const char *) key->bytes, sizeof(key->bytes), text);
	return text;
}

bool node_keys_mismatch(void)
{
	const NodedbShared *s = nodedb_shared;

	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node == s->self)
			return wire_key_is_set(&s->members[i].key) &&
				   !wire_key_equal(&s->members[i].key, &node_keys->own);
	return false;
}

bool node_keys_unprotected(void)
{
	return nodedb_shared->n_members > 0 && !node_keys->tls_required &&
		   nodedb_tls_cert_file[0] == '\0' && !listen_address_is_loopback();
}
