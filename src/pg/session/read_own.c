/*
 * read_own.c: a transaction reads the row that it has just changed.
 *
 * It holds the row's lock, and every snapshot shows it its own version: no read index can change the
 * answer. Should another node commit a change of that row meanwhile, this transaction never commits.
 * So such a SELECT need not wait, if what the change has found was new enough.
 *
 * That is so where the change has waited. Where it has not (read_change.c), this node took itself for
 * the leader: a round has to confirm that it still was, but nothing has to be applied. A session that
 * has read its last row of that table asks for that round when the change begins, and mostly finds it
 * over.
 *
 * Invariants:
 * 1. No value of the row is told before a round has ended that began after the change was sent.
 * 2. The change has found the row, and cannot be taken back without its transaction.
 */
#include "read_internal.h"

#include "capture/row.h"
#include "shared/read_index.h"

#include "storage/proc.h"

#define KEY_BYTES_MAX 256 /* rows with longer keys are read as all others */

/* The last change of one row that was named by its key. */
static struct
{
	LocalTransactionId lxid;
	const QueryDesc *query; /* until it has run */
	bool found;
	bool read; /* by its transaction */
	Oid relid;
	NdGroupId group;
	uint64 term; /* in which this node has yet to be confirmed as the leader; 0: nothing has */
	ReadIndexRequest request; /* number 0: not asked for */
	int key_len;
	char key[KEY_BYTES_MAX];
} own;

static bool still_leads(void)
{
	uint64 commit;

	return read_index_leads(own.group, &commit) == own.term;
}

void read_own_begin(const QueryDesc *query, Oid relid, const StringInfoData *key, NdGroupId group,
					uint64 term)
{
	static Oid read_last = InvalidOid; /* the table whose changed rows this session reads */

	if (own.read)
		read_last = own.relid;
	else if (own.relid == read_last)
		read_last = InvalidOid;
	own.found = own.read = false;
	own.query = NULL;
	if (key->len > KEY_BYTES_MAX)
		return;
	own.lxid = pg_lxid(MyProc);
	own.query = query;
	own.relid = relid;
	own.group = group;
	own.term = term;
	own.request.number = 0;
	own.key_len = key->len;
	memcpy(own.key, key->data, key->len);
	if (term == 0 || relid != read_last)
		return;
	if (read_leased(group) && still_leads())
		own.term = 0;
	else
		read_index_ask(&own.request, group + 1, false, bms_make_singleton((int) group));
}

void read_own_ran(const QueryDesc *query)
{
	if (own.query != query)
		return;
	own.query = NULL; /* another one may get its address */
	own.found = own.lxid == pg_lxid(MyProc) && query->estate->es_processed == 1;
}

static bool reads_the_row(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	StringInfoData key;

	return plan->commandType == CMD_SELECT && plan->subplans == NIL &&
		   list_length(plan->rtable) == 1 &&
		   linitial_node(RangeTblEntry, plan->rtable)->relid == own.relid &&
		   row_key(query, own.relid, &key) && key.len == own.key_len &&
		   memcmp(key.data, own.key, key.len) == 0;
}

bool read_own_suffices(const QueryDesc *query)
{
	if (!own.found || own.lxid != pg_lxid(MyProc) || !reads_the_row(query))
		return false;
	own.read = true;
	session_check_doomed();
	if (own.term == 0)
		return true;
	read_confirm(own.group, own.request.number != 0 ? &own.request : NULL);
	own.found = still_leads();
	own.term = 0;
	return own.found;
}
