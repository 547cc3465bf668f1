/*
 * removal_check.c: a node that cannot reach a majority asks the members that it knows whether it
 * has been removed.
 *
 * It would not find out otherwise. The other nodes forget a removed member, so a node that was down
 * at the time restarts among nodes that ignore it.
 *
 * The answer is recorded as an empty file, so that the node knows it after a restart even if no
 * member is reachable. The file's name includes the cluster and the node, so a server that becomes
 * another node ignores it. If the file is lost, the node asks again.
 */
#include "changes.h"
#include "worker.h"

#include "state/member/health.h"
#include "node/operate.h"

#include <fcntl.h>
#include <unistd.h>

#include "storage/fd.h"
#include "utils/timestamp.h"

#define WAIT_MIN_S 3 /* between requests, each to one member; doubles every time */
#define WAIT_MAX_S 60
#define ANSWER_MS 2000
#define REMOVAL_REQUEST_IDS (UINT64_C(1) << 63) /* request IDs; commands.c uses lower ones */

static uint64 last_id = REMOVAL_REQUEST_IDS;
static uint32 next_member = 0;

/* Called about once a second while there is no majority. */
void removal_check_ask(void)
{
	const NodedbShared *s = nodedb_shared;
	static TimestampTz called = 0;
	static TimestampTz next = 0;
	static int wait_s = WAIT_MIN_S;
	TimestampTz now = GetCurrentTimestamp();
	NdBuf question;

	/* There was a majority since the last call, so reset the backoff. */
	if (TimestampDifferenceExceeds(called, now, WAIT_MIN_S * 1000))
	{
		wait_s = WAIT_MIN_S;
		next = TimestampTzPlusMilliseconds(now, wait_s * 1000);
	}
	called = now;
	if (rw.transport == NULL || s->n_members == 0 || now < next ||
		pg_atomic_read_u32(&nodedb_health->removed))
		return;
	next = TimestampTzPlusMilliseconds(now, wait_s * 1000);
	wait_s = Min(2 * wait_s, WAIT_MAX_S);
	next_member = (next_member + 1) % s->n_members;
	if (s->members[next_member].node == s->self)
		next_member = (next_member + 1) % s->n_members;
	nd_buf_init(&question);
	if (node_encode_standing(s->self, &question) == ND_OK)
		(void) rw.transport->ops->request(rw.transport, s->members[next_member].address, ++last_id,
										  question.data, question.len, ANSWER_MS);
	nd_buf_free(&question);
}

static char *removal_file(void)
{
	return psprintf(NODEDB_MEMBER_DIR "/removed.%016llx.%u",
					(unsigned long long) nodedb_shared->cluster_id, nodedb_shared->self);
}

static void show_removed(void)
{
	pg_atomic_write_u32(&nodedb_health->removed, 1);
	status_state(MEMBER_FAILED, "it was removed from its cluster");
	ereport(LOG, (errmsg("nodedb: node %u was removed from its cluster", nodedb_shared->self),
				  errhint("Stop this server. To rejoin the cluster, join as a new node from a new "
						  "data directory.")));
}

void removal_check_note_removed(void)
{
	char *path;
	int fd;

	if (pg_atomic_read_u32(&nodedb_health->removed))
		return;
	path = removal_file();
	fd = BasicOpenFile(path, O_WRONLY | O_CREAT | PG_BINARY);
	if (fd < 0)
		ereport(LOG, (errcode_for_file_access(), errmsg("could not create file \"%s\": %m", path)));
	else
	{
		close(fd);
		(void) fsync_fname_ext(NODEDB_MEMBER_DIR, true, false, LOG);
	}
	show_removed();
}

void removal_check_recall(void)
{
	if (access(removal_file(), F_OK) == 0)
		show_removed();
}

bool removal_check_answer(uint64 request_id, bool ok, const uint8 *data, size_t len)
{
	if (request_id < REMOVAL_REQUEST_IDS)
		return false;
	if (ok && node_removed_says(data, len))
		removal_check_note_removed();
	return true;
}
