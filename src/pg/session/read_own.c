/*
 * read_own.c: lets a transaction read the row that it has just changed without waiting.
 *
 * The transaction holds the row's lock and sees its own version in every snapshot, so a read index
 * cannot change the result. If another node commits a change to the row in the meantime, this
 * transaction cannot commit. The SELECT therefore need not wait, provided that the version that the
 * transaction changed was current.
 *
 * That holds if the change waited for a read index. If it did not (read_change.c), this node
 * assumed that it was the leader. A ReadIndex round must confirm that, but nothing needs to be
 * applied. If the session also read back its previous change to this table, it starts the round
 * when the change begins, so the round has usually finished before the SELECT.
 *
 * Invariants:
 * 1. No value of the row is returned until a round has ended that began after the client sent the
 *    statement that changed the row.
 * 2. The change found the row, and cannot be undone without aborting the transaction.
 * 3. A foreign key's query does not take this shortcut, so it notices a lost lock (read_parent.c).
 */
#include "read_internal.h"

#include "foreign_key_query.h"

#include "capture/row.h"
#include "state/commit/read_index.h"

#include "access/xact.h"
#include "storage/proc.h"

#define KEY_BYTES_MAX 256 /* rows with longer keys get no shortcut */

/* The latest change to a single row that was selected by its key. */
static struct
{
	LocalTransactionId lxid;
	const QueryDesc *query; /* until it has run */
	bool found;
	bool read; /* the transaction has read the row back */
	Oid relid;
	NdGroupId group;
	uint64 term;			  /* the leadership term still to be confirmed, or 0 */
	ReadIndexRequest request; /* its number is 0 if not requested */
	int key_len;
	char key[KEY_BYTES_MAX];
} own;

static bool still_leads(void)
{
	uint64 commit;

	return read_index_leads(own.group, &commit) == own.term;
}

/* Whether the SELECT can be treated like any later read of its transaction (read_rounds.c). */
static bool has_taken_round(void)
{
	const ReadGroups one = {.some = bms_make_singleton((int) own.group)};

	return read_rounds_cover(&one);
}

void read_own_begin(const QueryDesc *query, Oid relid, const StringInfoData *key, NdGroupId group,
					uint64 term)
{
	static Oid read_last = InvalidOid; /* the table whose changes were last read back */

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
	if (term == 0 || relid != read_last || has_taken_round())
		return;
	if (read_leased(group) && still_leads())
		own.term = 0;
	else
		read_index_ask(&own.request, group + 1, false, bms_make_singleton((int) group));
}

static bool has_key(const StringInfoData *key)
{
	return key->len == own.key_len && memcmp(key->data, own.key, key->len) == 0;
}

void read_own_starting(const QueryDesc *query)
{
	if (own.query == query)
		own.query = NULL;
}

void read_own_ran(const QueryDesc *query)
{
	if (own.query != query)
		return;
	own.query = NULL; /* another query may reuse the address */
	own.found =
		own.lxid == pg_lxid(MyProc) && query->estate->es_processed == 1 && !IsSubTransaction();
}

static bool reads_the_row(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	StringInfoData key;

	return plan->commandType == CMD_SELECT && plan->subplans == NIL &&
		   list_length(plan->rtable) == 1 &&
		   linitial_node(RangeTblEntry, plan->rtable)->relid == own.relid &&
		   row_key(query, own.relid, &key) && has_key(&key);
}

bool read_own_suffices(const QueryDesc *query)
{
	if (foreign_key_query(query->plannedstmt, query->estate) != FOREIGN_KEY_NONE)
		return false;
	if (!own.found || own.lxid != pg_lxid(MyProc) || !reads_the_row(query))
		return false;
	own.read = true;
	session_check_doomed();
	if (own.term == 0)
		return true;
	if (has_taken_round())
		return false;
	read_confirm(own.group, own.request.number != 0 ? &own.request : NULL);
	own.found = still_leads();
	own.term = 0;
	return own.found;
}
