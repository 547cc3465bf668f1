/*
 * join_answer.c: keeps the cluster's answer to a join request across restarts (join_answer.h).
 *
 * Until group 0's log reaches a new node, the answer is its only source of the members' addresses
 * and keys. That can take long, for example if a firewall blocks the node's port. A node that
 * restarted without the answer would refuse all members forever.
 *
 * Invariant: the file is durable before the node's identity, and is removed only after a committed
 * configuration lists the node. A file that a crash leaves behind is harmless, because it is used
 * only for the same cluster and node ID, and a newer configuration takes precedence (node/keys.c).
 */
#include "join_answer.h"
#include "worker.h"

#include "node/keys.h"

#include <unistd.h>

#include "storage/fd.h"

#define FILE_BYTES_MAX (64 * 1024)

static bool file_exists = false;

static char *file_path(void)
{
	return psprintf("%s/join_answer", rw.dir);
}

void join_answer_save(const WireJoinAnswer *answer)
{
	char *temporary = psprintf("%s.tmp", file_path());
	FILE *file = AllocateFile(temporary, PG_BINARY_W);
	NdBuf bytes;
	bool written;

	nd_buf_init(&bytes);
	written = file != NULL && wire_encode_join_answer(answer, &bytes) == ND_OK &&
			  fwrite(bytes.data, 1, bytes.len, file) == bytes.len;
	nd_buf_free(&bytes);
	if (file == NULL || FreeFile(file) != 0 || !written)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", temporary)));
	(void) durable_rename(temporary, file_path(), ERROR);
	file_exists = true;
}

void join_answer_resume(void)
{
	FILE *file = AllocateFile(file_path(), PG_BINARY_R);
	WireJoinAnswer *answer;
	uint8 *bytes;
	size_t len;

	if (file == NULL)
		return;
	file_exists = true;
	answer = palloc(sizeof(*answer));
	bytes = palloc(FILE_BYTES_MAX);
	len = fread(bytes, 1, FILE_BYTES_MAX, file);
	(void) FreeFile(file);
	if (wire_decode_join_answer(bytes, len, answer) == ND_OK &&
		answer->cluster_id == rw.identity.cluster_id && answer->node == rw.identity.node)
	{
		(void) node_set_seed_peers(rw.node, answer->members, answer->n_members);
		if (answer->tls_required)
			node_require_tls(rw.node);
	}
	pfree(bytes);
	pfree(answer);
}

void join_answer_remove(void)
{
	(void) unlink(file_path());
	file_exists = false;
}

void join_answer_turn(void)
{
	if (file_exists && nodedb_shared->newest_member >= nodedb_shared->self)
		join_answer_remove();
}
