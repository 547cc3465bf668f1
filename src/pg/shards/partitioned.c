/*
 * partitioned.c: shards a table that the application has partitioned, typically by time.
 *
 * The table keeps its partitions, and each of them becomes a sharded table, so that ATTACH, DETACH
 * and DROP work as before. A label on the table's distribution column says that later partitions
 * must be sharded too. They copy the layout of a sibling, or else the groups in the label.
 *
 * Invariants:
 * 1. Any mixture of sharded and plain partitions gives the right results. The label is set last, so
 *    an interrupted call can simply be repeated.
 * 2. The origin shards a new partition with a command of its own in the same transaction. A replay
 *    never reads the label.
 */
#include "partitioned.h"

#include "ddl/ddl.h"
#include "ddl/restore_local.h"
#include "shard_tree.h"
#include "util/hash_partitions.h"
#include "util/process_mode.h"
#include "util/relation_name.h"
#include "util/subtransaction.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "commands/extension.h"
#include "commands/seclabel.h"

bool partitioned_by_application(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE && hash_partition_column(relid) < 0;
}

/* ---- the label ---- */

/* Returns the name of the labeled column, or NULL. */
static char *read_label(Oid root, List **groups)
{
	FormData_pg_class form;

	if (!partitioned_by_application(root) || !nodedb_pg_class(root, &form))
		return NULL;
	for (AttrNumber column = 1; column <= form.relnatts; column++)
	{
		*groups = shard_tree_parse_label(GetSecurityLabel(
			&(ObjectAddress){RelationRelationId, root, column}, PLACEMENT_PROVIDER));
		if (*groups != NIL)
			return get_attname(root, column, false);
	}
	return NULL;
}

static void write_label(const Sharding *root)
{
	List *groups;
	const char *column = root->column != NULL ? root->column : read_label(root->relid, &groups);
	StringInfoData label;

	if (column == NULL)
		return;
	initStringInfo(&label);
	for (int i = 0; i < root->n_shards; i++)
		appendStringInfo(&label, "%s%u", i > 0 ? "," : SHARD_TREE_LABEL_PREFIX, root->groups[i]);
	ddl_run_unreported(psprintf("SECURITY LABEL FOR " PLACEMENT_PROVIDER " ON COLUMN %s.%s IS %s",
								relation_qualified_name(root->relid), quote_identifier(column),
								root->column != NULL ? quote_literal_cstr(label.data) : "NULL"));
}

static bool is_sharded_by(Oid relid, const char *column)
{
	return shard_tree_is_sharded(relid) &&
		   hash_partition_column(relid) == get_attnum(relid, column);
}

/* The label does not follow a split of a group, but the siblings do. */
static bool copy_sibling(Oid root, Sharding *layout)
{
	ListCell *cell;

	foreach (cell, shard_tree_leaves(root))
		if (is_sharded_by(lfirst_oid(cell), layout->column))
		{
			ddl_shards_read_layout(lfirst_oid(cell), layout);
			return true;
		}
	return false;
}

bool partitioned_read_layout(Oid root, Sharding *layout)
{
	List *groups = NIL;

	layout->column = read_label(root, &groups);
	if (layout->column == NULL)
		return false;
	if (copy_sibling(root, layout))
		return true;
	layout->n_shards = list_length(groups);
	layout->groups = palloc(layout->n_shards * sizeof(NdGroupId));
	for (int i = 0; i < layout->n_shards; i++)
		layout->groups[i] = (NdGroupId) list_nth_int(groups, i);
	return true;
}

/* ---- the partitions that exist ---- */

List *partitioned_find_pending(const Sharding *root)
{
	List *pending = NIL;
	ListCell *cell;

	foreach (cell, shard_tree_leaves(root->relid))
	{
		Sharding partition = *root;

		partition.relid = lfirst_oid(cell);
		if (root->column == NULL ? !shard_tree_is_sharded(partition.relid)
								 : is_sharded_by(partition.relid, root->column))
			continue;
		ddl_shards_check(&partition);
		pending = lappend_oid(pending, partition.relid);
	}
	return pending;
}

static void shard_pending(const Sharding *root)
{
	Sharding layout = *root;
	ListCell *cell;

	if (root->column != NULL)
		(void) copy_sibling(root->relid, &layout);
	foreach (cell, partitioned_find_pending(&layout))
	{
		layout.relid = lfirst_oid(cell);
		ddl_shards_issue(&layout);
	}
}

void partitioned_finish(const Sharding *root)
{
	/* Sharding can give way to writers only while the transaction holds no lock on the table. */
	shard_pending(root);
	/* This takes the schema lock, so no partition can be added after the next search. */
	write_label(root);
	shard_pending(root);
}

/* ---- later partitions ---- */

static void check_partition(void *partition)
{
	ddl_shards_check(partition);
}

/* The application's job that adds partitions must not fail, or its inserts would fail next. */
static bool warn_of_refusal(void *partition, const ErrorData *error)
{
	if (error->sqlerrcode != ERRCODE_FEATURE_NOT_SUPPORTED &&
		ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION)
		return false;
	ereport(WARNING,
			(errmsg("the new partition is not sharded: %s", error->message),
			 error->detail != NULL ? errdetail_internal("%s", error->detail) : 0,
			 errhint("Remove the cause, and call nodedb.create_distributed_table() for the "
					 "partitioned table again.")));
	return true;
}

/* ATTACH PARTITION has locked the default partition, and the other tables of foreign keys. */
static bool warn_if_large(Oid relid)
{
	if (!shard_request_is_large(relid))
		return false;
	ereport(
		WARNING,
		(errmsg("the new partition is not sharded: table \"%s\" is too large", get_rel_name(relid)),
		 errdetail("Copying its rows now would keep the command's locks for a long time."),
		 errhint("To shard it online, call nodedb.create_distributed_table() for the "
				 "partitioned table again.")));
	return true;
}

static void shard_new_partition(Oid relid, bool is_attached)
{
	Sharding layout = {0};
	Oid root = shard_tree_parent(relid);
	ListCell *cell;

	/* A hash partition may be a shard that the user is creating by hand. */
	if (!partitioned_by_application(root))
		return;
	while (OidIsValid(root) && !partitioned_read_layout(root, &layout))
		root = shard_tree_parent(root);
	foreach (cell, OidIsValid(root) ? shard_tree_leaves(relid) : NIL)
	{
		layout.relid = lfirst_oid(cell);
		if (!shard_tree_is_sharded(layout.relid) && !(is_attached && warn_if_large(layout.relid)) &&
			subtransaction_try(check_partition, warn_of_refusal, &layout))
			ddl_shards_issue(&layout);
	}
}

static RangeVar *find_new_partition(Node *stmt)
{
	const AlterTableCmd *cmd;

	if (IsA(stmt, CreateStmt) && ((CreateStmt *) stmt)->partbound != NULL)
	{
		RangeVar *name = copyObject(((CreateStmt *) stmt)->relation);

		if (((CreateStmt *) stmt)->if_not_exists &&
			OidIsValid(get_relname_relid(name->relname, RangeVarGetCreationNamespace(name))))
			return NULL;
		return name;
	}
	if (!IsA(stmt, AlterTableStmt) || ((AlterTableStmt *) stmt)->objtype != OBJECT_TABLE ||
		list_length(((AlterTableStmt *) stmt)->cmds) != 1)
		return NULL;
	cmd = linitial(((AlterTableStmt *) stmt)->cmds);
	return cmd->subtype == AT_AttachPartition ? copyObject(((PartitionCmd *) cmd->def)->name)
											  : NULL;
}

void partitioned_utility(UtilityCall *call)
{
	bool is_attached = IsA(call->pstmt->utilityStmt, AlterTableStmt);
	RangeVar *name = NULL;

	/* A dump describes its shards itself, and its later commands rely on that. */
	if (call->context != PROCESS_UTILITY_SUBCOMMAND && !apply_active && !creating_extension &&
		nodedb_replicate_ddl && !restore_is_running())
		name = find_new_partition(call->pstmt->utilityStmt);
	utility_next(call);
	if (name == NULL)
		return;
	CommandCounterIncrement();
	shard_new_partition(RangeVarGetRelid(name, NoLock, true), is_attached);
}
