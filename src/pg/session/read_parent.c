/*
 * read_parent.c: lets a foreign key check look for its parent row without a ReadIndex round.
 *
 * The check locks the row that it finds. The lock's index covers every commit that has deleted the
 * row or changed its key, and heap then reports that the row is gone. Other changes do not matter
 * to the check. If the lock is lost, certification fails the transaction as usual.
 *
 * Invariants:
 * 1. Finding no row proves nothing. The check then waits and runs again (read.c).
 * 2. The check does not count as a wait, so the statement's other queries take their own round.
 * 3. The parent is not a partition. Locking a row that has moved to another one raises 40001.
 * 4. No savepoint can undo the lock and leave the check's result uncertified.
 * 5. The check finds the row by its identity, which names the lock. Another unique value may have
 *    moved to a different row, and the check would wait for the wrong one and lock it.
 */
#include "read_internal.h"

#include "foreign_key_query.h"

#include "capture/row.h"
#include "locks/owner.h"

#include "access/xact.h"
#include "utils/lsyscache.h"

static const QueryDesc *early_check; /* from its start until it runs */

static bool is_covered_by_lock(const QueryDesc *query)
{
	LockTupleMode mode;
	Oid relid;
	StringInfoData key;

	if (foreign_key_query(query->plannedstmt, query->estate) != FOREIGN_KEY_PARENT ||
		nodedb_read_consistency < READ_STRONG || nodedb_read_consistency == READ_FENCED ||
		IsSubTransaction() || lock_owner_policy() != LOCK_POLICY_WAIT)
		return false;
	relid = row_locked_table(query->plannedstmt, &mode);
	return OidIsValid(relid) && !get_rel_relispartition(relid) && row_key(query, relid, &key);
}

bool read_parent_is_early(const QueryDesc *query)
{
	if (!is_covered_by_lock(query))
		return false;
	early_check = query;
	return true;
}

bool read_parent_runs_early(const QueryDesc *query)
{
	if (early_check != query)
		return false;
	early_check = NULL; /* another query may reuse the address */
	return read_bug != READ_BUG_NO_RECHECK;
}
