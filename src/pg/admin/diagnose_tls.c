/*
 * diagnose_tls.c: what nodedb.status() says about node keys and TLS (diagnose.h, node_keys.h).
 */
#include "diagnose.h"

#include "state/member/health.h"
#include "state/member/node_keys.h"
#include "transport/tls_key_access.h"

#include "utils/timestamp.h"

bool diagnose_key_mismatch(Diagnosis *t)
{
	if (!node_keys_mismatch())
		return false;
	t->state = "WRONG NODE KEY: its key is not the key that the cluster has registered";
	t->clients = "The other nodes refuse connections with this node, so it cannot serve clients "
				 "unless it is the only node.";
	t->remedy = psprintf(NODE_KEY_MISMATCH_HINT, NODE_KEY_FILE, nodedb_shared->self,
						 node_keys_fingerprint_text(&node_keys->own));
	return true;
}

bool diagnose_unprotected(Diagnosis *t)
{
	if (!node_keys_unprotected())
		return false;
	t->state = "running, but its node port accepts connections without TLS";
	t->clients = "Clients are not affected, but anyone who can reach the node port can read and "
				 "change the cluster's data.";
	t->remedy = NODE_KEY_UNPROTECTED_HINT;
	return true;
}

bool diagnose_exposed_key(Diagnosis *t)
{
	char problem[MAXPGPATH]; /* not shown, because only superusers may see the path */

	if (nodedb_tls_key_file[0] == '\0' ||
		tls_check_key_access(nodedb_tls_key_file, problem, sizeof(problem)))
		return false;
	t->state = "running, but other users have access to its certificate's private key";
	t->clients = "Clients are not affected.";
	t->remedy = "Give the file named by nodedb.tls_key_file to the server's user with permissions "
				"0600, or to root with 0640. If the key may have been read, replace it.";
	return true;
}

/* The causes are not shown, because only superusers may see the paths in them. */
bool diagnose_certificate_files(Diagnosis *t)
{
	if (pg_atomic_read_u32(&nodedb_health->certificate_outdated) != 0)
	{
		t->state = "running, but it cannot load its changed certificate files";
		t->clients = "Clients are not affected while the node uses its previous certificate. After "
					 "a restart, the node cannot connect to the others.";
	}
	else if (pg_atomic_read_u32(&nodedb_health->certificate_faulty) != 0)
	{
		t->state = "running, but its certificate files fail verification";
		t->clients = "Clients are not affected while the existing connections between nodes last. "
					 "New connections may fail.";
	}
	else
		return false;
	t->remedy = "Run \"nodedb check\" or see the server log for the cause, and correct the files "
				"that nodedb.tls_cert_file, nodedb.tls_key_file and nodedb.tls_ca_file name.";
	return true;
}

void node_keys_show_status(StringInfo out)
{
	const NodedbShared *s = nodedb_shared;

	appendStringInfo(out, "\nTLS between nodes: %s",
					 node_keys->tls_required		   ? "required"
					 : nodedb_tls_cert_file[0] != '\0' ? "required, with certificates only"
													   : "not required yet");
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *m = &s->members[i];

		if (!wire_key_is_set(&m->key))
			appendStringInfo(out, "\n  node %u has not registered a key", m->node);
		if (!wire_key_is_set(&m->key) &&
			strlen(m->name) + strlen(m->address) > WIRE_MEMBER_TEXT_MAX)
			appendStringInfo(out,
							 " because its name and address are longer than %d bytes in total; "
							 "shorten the name with nodedb.rename_node()",
							 WIRE_MEMBER_TEXT_MAX);
		if (node_keys->links[i].via != 0)
			appendStringInfo(
				out, "\n  the link to node %u does not work, so messages go through node %u",
				m->node, node_keys->links[i].via);
		else if (node_keys->links[i].grpc)
			appendStringInfo(out, "\n  the link to node %u uses gRPC", m->node);
		else if (s->member_connected[i] && m->node != s->self && nodedb_transport == TRANSPORT_GRPC)
			appendStringInfo(out, "\n  the link to node %u uses TCP", m->node);
		if (node_keys->links[i].problem[0] != '\0')
			appendStringInfo(out, "\n  no link to node %u: %s", m->node,
							 node_keys->links[i].problem);
	}
	if (node_keys->refused_at != 0)
		appendStringInfo(out, "\n  last refused connection, at %s: %s",
						 timestamptz_to_str(node_keys->refused_at), node_keys->refusal);
}
