/*
 * upgrade.c: restores exclusion constraints and NOT VALID foreign keys under pg_upgrade (upgrade.h).
 *
 * The labels are restored later, so every table that is partitioned by hash counts as sharded.
 */
#include "upgrade.h"

#include "as_table.h"
#include "ddl/hidden_keys.h"
#include "ddl/sharded.h"
#include "util/hash_partitions.h"

#include "catalog/namespace.h"

static bool restore_exclusion(const UtilityCall *call, const AlterTableStmt *stmt)
{
	const AlterTableCmd *cmd = linitial(stmt->cmds);
	Oid relid;

	if (cmd->subtype == AT_AttachPartition && stmt->objtype == OBJECT_INDEX)
		return shard_constraints_attach_exclusion(
			RangeVarGetRelid(stmt->relation, ShareUpdateExclusiveLock, false),
			RangeVarGetRelid(((PartitionCmd *) cmd->def)->name, NoLock, false));
	if (cmd->subtype != AT_AddConstraint || ((Constraint *) cmd->def)->contype != CONSTR_EXCLUSION)
		return false;
	relid = RangeVarGetRelid(stmt->relation, AccessExclusiveLock, false);
	if (hash_partition_column(relid) < 0)
		return false;
	shard_constraints_add_exclusion(call, relid, cmd, false);
	return true;
}

void shard_upgrade_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;

	if (!IsA(stmt, AlterTableStmt) || call->read_only_tree)
		utility_next(call);
	else if (!restore_exclusion(call, (AlterTableStmt *) stmt))
	{
		List *invalid_keys = not_valid_begin(stmt);

		hidden_keys_free_names(stmt);
		utility_next(call);
		not_valid_finish(stmt, invalid_keys);
	}
}
