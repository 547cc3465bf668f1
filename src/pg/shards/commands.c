/*
 * commands.c: the schema changes that PostgreSQL refuses on a partitioned table, or does not pass on
 * to its partitions, and that must keep working after a table is sharded.
 *
 * Invariants:
 * 1. The log carries the user's command. Every node and branch derives the same steps from it.
 * 2. PostgreSQL runs the rest of the command first, which fires the event triggers once.
 */
#include "as_table.h"

#include "arrays/enum_key.h"
#include "catalog_view.h"
#include "column_users.h"
#include "ddl/hidden_keys.h"
#include "ddl/results.h"
#include "locks/tables.h"
#include "shard_tree.h"
#include "shards.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"
#include "util/process_mode.h"

#include "access/reloptions.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "commands/defrem.h"
#include "commands/tablecmds.h"
#include "commands/trigger.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_type.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

RangeVar *shard_commands_name(Oid relid)
{
	return makeRangeVar(get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid), -1);
}

static void run_instead(const UtilityCall *call, Node *stmt, ProcessUtilityContext context)
{
	UtilityCall part = *call;
	PlannedStmt planned = *call->pstmt;

	planned.utilityStmt = stmt;
	part.pstmt = &planned;
	part.read_only_tree = true;
	part.context = context;
	utility_next(&part);
	CommandCounterIncrement();
}

void shard_commands_run(const UtilityCall *call, Node *stmt)
{
	run_instead(call, stmt, PROCESS_UTILITY_SUBCOMMAND);
}

void shard_commands_alter(const UtilityCall *call, Oid relid, const AlterTableCmd *cmd)
{
	AlterTableStmt *stmt = makeNode(AlterTableStmt);

	stmt->relation = shard_commands_name(relid);
	stmt->objtype = OBJECT_TABLE;
	stmt->cmds = list_make1(copyObjectImpl(cmd));
	shard_commands_run(call, (Node *) stmt);
}

static bool is_sharded(Oid relid)
{
	return shard_tree_is_sharded(relid) && shard_tree_is_supported();
}

/* ---- ALTER TABLE ---- */

static bool changes_options(const AlterTableCmd *cmd)
{
	return cmd->subtype == AT_SetRelOptions || cmd->subtype == AT_ResetRelOptions;
}

static bool changes_n_distinct(const AlterTableCmd *cmd)
{
	ListCell *cell;

	if (cmd->subtype == AT_SetOptions || cmd->subtype == AT_ResetOptions)
		foreach (cell, (List *) cmd->def)
			if (strcmp(lfirst_node(DefElem, cell)->defname, "n_distinct") == 0)
				return true;
	return false;
}

/* PostgreSQL passes these on to a partition's triggers, except for those of deferrable keys. */
static bool switches_triggers(const AlterTableCmd *cmd)
{
	return cmd->subtype == AT_EnableTrigAll || cmd->subtype == AT_DisableTrigAll ||
		   cmd->subtype == AT_EnableTrig || cmd->subtype == AT_DisableTrig ||
		   cmd->subtype == AT_EnableAlwaysTrig || cmd->subtype == AT_EnableReplicaTrig;
}

/*
 * PostgreSQL decides whether SET NOT NULL must reach the shards before it runs any subcommand. It then
 * misses a new column, and skips the shards if the column is about to lose its old constraint.
 */
static bool sets_not_null_too_early(const AlterTableStmt *stmt, const AlterTableCmd *cmd)
{
	const ListCell *cell;

	foreach (cell, cmd->subtype == AT_SetNotNull ? stmt->cmds : NIL)
	{
		const AlterTableCmd *other = lfirst(cell);

		if ((other->subtype == AT_DropNotNull && strcmp(other->name, cmd->name) == 0) ||
			(other->subtype == AT_AddColumn &&
			 strcmp(((ColumnDef *) other->def)->colname, cmd->name) == 0))
			return true;
	}
	return false;
}

static bool is_replaced(const AlterTableStmt *stmt, const AlterTableCmd *cmd)
{
	const Constraint *constraint = (Constraint *) cmd->def;

	if (cmd->subtype == AT_AddConstraint)
		return constraint->contype == CONSTR_EXCLUSION || constraint->indexname != NULL;
	/* For an existing column, SET NOT NULL also stays, because other subcommands may need it. */
	if (sets_not_null_too_early(stmt, cmd))
		return get_attnum(RangeVarGetRelid(stmt->relation, NoLock, true), cmd->name) ==
			   InvalidAttrNumber;
	return changes_options(cmd) || cmd->subtype == AT_DropCluster;
}

/*
 * SET NOT NULL of a new column runs only after the rest of the command, which is too late for ADD
 * GENERATED AS IDENTITY. Such a column is therefore added with the constraint.
 */
static AlterTableCmd *with_not_null(const AlterTableStmt *stmt, AlterTableCmd *cmd)
{
	bool sets_not_null = false;
	bool adds_identity = false;
	Constraint *not_null;
	ColumnDef *column;
	ListCell *cell;

	foreach (cell, cmd->subtype == AT_AddColumn ? stmt->cmds : NIL)
	{
		const AlterTableCmd *other = lfirst(cell);

		if (other->name == NULL || strcmp(other->name, ((ColumnDef *) cmd->def)->colname) != 0)
			continue;
		sets_not_null |= other->subtype == AT_SetNotNull;
		adds_identity |= other->subtype == AT_AddIdentity;
	}
	if (!sets_not_null || !adds_identity)
		return cmd;
	cmd = copyObject(cmd);
	column = (ColumnDef *) cmd->def;
	foreach (cell, column->constraints)
		if (lfirst_node(Constraint, cell)->contype == CONSTR_NULL)
			column->constraints = foreach_delete_current(column->constraints, cell);
	not_null = makeNode(Constraint);
	not_null->contype = CONSTR_NOTNULL;
	not_null->initially_valid = true;
	not_null->location = -1;
	column->constraints = lappend(column->constraints, not_null);
	return cmd;
}

static AlterTableCmd *with_index_of_shard(const AlterTableCmd *cmd, Oid relid, Oid shard)
{
	AlterTableCmd *part = copyObjectImpl(cmd);
	ReplicaIdentityStmt *identity = (ReplicaIdentityStmt *) part->def;

	if (cmd->subtype == AT_ReplicaIdentity && identity->name != NULL)
	{
		Relation rel = table_open(shard, NoLock);

		identity->name = get_rel_name(
			index_get_partition(rel, get_relname_relid(identity->name, get_rel_namespace(relid))));
		table_close(rel, NoLock);
		if (identity->name == NULL)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot use an invalid index as replica identity")));
	}
	return part;
}

static void alter_shards(const UtilityCall *call, Oid relid, const AlterTableCmd *cmd,
						 LOCKMODE mode)
{
	List *shards = find_inheritance_children(relid, mode);
	ListCell *cell;

	if (cmd->subtype == AT_SetNotNull)
		shard_commands_alter(call, relid, cmd);
	if (cmd->subtype == AT_ChangeOwner)
		foreach (cell, shards)
			ATExecChangeOwner(lfirst_oid(cell), get_rolespec_oid(cmd->newowner, false), true, mode);
	else if (switches_triggers(cmd))
		foreach (cell, shards)
			ddl_shards_follow_triggers(lfirst_oid(cell), true);
	else if (cmd->subtype != AT_AddConstraint)
	{
		foreach (cell, shards)
			if (cmd->subtype != AT_DisableRowSecurity ||
				!shard_privileges_have_policies(lfirst_oid(cell)))
				shard_commands_alter(call, lfirst_oid(cell),
									 with_index_of_shard(cmd, relid, lfirst_oid(cell)));
	}
	else if (((Constraint *) cmd->def)->indexname != NULL)
		shard_constraints_add_using_index(call, relid, cmd);
	else
		shard_constraints_add_exclusion(
			call, relid, cmd, ((AlterTableStmt *) call->pstmt->utilityStmt)->relation->inh);
	CommandCounterIncrement();
}

static bool attach_hash_partition(const UtilityCall *call, AlterTableStmt *stmt)
{
	const AlterTableCmd *cmd = stmt->cmds != NIL ? linitial(stmt->cmds) : NULL;

	if (cmd == NULL || cmd->subtype != AT_AttachPartition ||
		((PartitionCmd *) cmd->def)->bound->strategy != PARTITION_STRATEGY_HASH)
		return false;
	run_instead(call, (Node *) stmt, call->context);
	named_shards_note_attached(RangeVarGetRelid(((PartitionCmd *) cmd->def)->name, NoLock, true));
	return true;
}

/* Runs the part of the command that PostgreSQL accepts. Returns what the name means by then. */
static Oid run_rest(const UtilityCall *call, AlterTableStmt *stmt, AlterTableStmt *rest)
{
	Oid relid = InvalidOid;

	/* SET TABLESPACE gets the cluster's locks from a later hook, and they must precede local ones. */
	if (linitial_node(AlterTableCmd, stmt->cmds)->subtype != AT_SetTableSpace)
		relid = AlterTableLookupRelation(stmt, AlterTableGetLockLevel(stmt->cmds));
	run_instead(call, (Node *) rest, call->context);
	return OidIsValid(relid) ? relid : RangeVarGetRelid(stmt->relation, NoLock, true);
}

/*
 * Whether the subcommand removes a property of a column that a later one drops. PostgreSQL would drop
 * the column from the shards first, and then fail on them.
 */
static bool is_superseded(const AlterTableStmt *stmt, int position)
{
	const AlterTableCmd *cmd = list_nth(stmt->cmds, position);
	const ListCell *cell;

	if (cmd->subtype != AT_DropNotNull && cmd->subtype != AT_DropExpression &&
		(cmd->subtype != AT_ColumnDefault || cmd->def != NULL))
		return false;
	for_each_from(cell, stmt->cmds, position + 1)
	{
		const AlterTableCmd *later = lfirst(cell);

		if (later->subtype == AT_DropColumn && strcmp(later->name, cmd->name) == 0)
			return get_attnum(RangeVarGetRelid(stmt->relation, NoLock, true), cmd->name) > 0;
	}
	return false;
}

static bool is_type_of(const TypeName *name, const FormData_pg_attribute *column)
{
	Oid type;
	int32 modifier;

	typenameTypeIdAndMod(NULL, name, &type, &modifier);
	return type == column->atttypid && modifier == column->atttypmod;
}

static bool keeps_column(ColumnDef *change, const FormData_pg_attribute *column)
{
	const Node *value = change->raw_default;
	const List *name;

	if (!is_type_of(change->typeName, column) ||
		GetColumnDefCollation(NULL, change, column->atttypid) != column->attcollation)
		return false;
	while (value != NULL && IsA(value, TypeCast) &&
		   is_type_of(((const TypeCast *) value)->typeName, column))
		value = ((const TypeCast *) value)->arg;
	name = value != NULL && IsA(value, ColumnRef) ? ((const ColumnRef *) value)->fields : NIL;
	return value == NULL || equal(name, list_make1(makeString(pstrdup(NameStr(column->attname)))));
}

/* The sharded tables may be the partitions of this one. */
static bool is_distribution_column(Oid relid, const char *name)
{
	ListCell *cell;

	if (get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE)
		return false;
	foreach (cell, find_all_inheritors(relid, NoLock, NULL))
		if (is_sharded(lfirst_oid(cell)) &&
			get_attnum(lfirst_oid(cell), name) == hash_partition_column(lfirst_oid(cell)))
			return true;
	return false;
}

/*
 * Whether the subcommand gives the distribution column the type that it has, as migration tools do
 * with any change of a column. Refuses a real change, because PostgreSQL's error has no hint.
 */
static bool repeats_distribution_type(const AlterTableStmt *stmt, const AlterTableCmd *cmd)
{
	Oid relid;
	HeapTuple row;
	Form_pg_attribute column;

	if (cmd->subtype != AT_AlterColumnType && cmd->subtype != AT_DropColumn)
		return false;
	relid = RangeVarGetRelid(stmt->relation, NoLock, true);
	if (!is_distribution_column(relid, cmd->name) ||
		!object_ownercheck(RelationRelationId, relid, GetUserId()) ||
		(row = SearchSysCacheCopyAttName(relid, cmd->name)) == NULL)
		return false;
	column = (Form_pg_attribute) GETSTRUCT(row);
	/* PostgreSQL refuses these for a table with time partitions even if it is not sharded. */
	if (column->attinhcount > 0 || (!stmt->relation->inh && !is_sharded(relid)))
		return false;
	if (cmd->subtype == AT_DropColumn || !keeps_column((ColumnDef *) cmd->def, column))
		ereport(ERROR, (errcode(ERRCODE_INVALID_TABLE_DEFINITION),
						errmsg("cannot %s column \"%s\" of sharded table \"%s\"",
							   cmd->subtype == AT_DropColumn ? "drop" : "change the type of",
							   cmd->name, get_rel_name(relid)),
						errdetail("It is the distribution column, and thus the partition key."),
						errhint("Call nodedb.undistribute_table() first, and shard the table "
								"again afterwards.")));
	return true;
}

/* Event triggers report no ALTER TABLE without subcommands. This one needs only a weak lock. */
static AlterTableCmd *make_idle_subcommand(void)
{
	AlterTableCmd *cmd = makeNode(AlterTableCmd);

	cmd->subtype = AT_ResetRelOptions;
	cmd->def = (Node *) list_make1(makeDefElem("fillfactor", NULL, -1));
	return cmd;
}

/* A query or a pending trigger event of this transaction implies a lock on its shard. */
static void check_shards_not_in_use(Oid relid)
{
	ListCell *cell;

	foreach (cell, is_sharded(relid) ? find_inheritance_children(relid, NoLock) : NIL)
	{
		Relation shard;
		bool is_open;

		if (table_locks_local_mode(lfirst_oid(cell)) == NoLock)
			continue;
		shard = table_open(lfirst_oid(cell), NoLock);
		is_open = shard->rd_refcnt > 1;
		table_close(shard, NoLock);
		if (is_open || AfterTriggerPendingOnRel(lfirst_oid(cell)))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
							errmsg("cannot ALTER TABLE \"%s\" because %s", get_rel_name(relid),
								   is_open ? "it is being used by active queries in this session"
										   : "it has pending trigger events")));
	}
}

/* PostgreSQL checks only the partitions that a subcommand reaches, and names those. */
static void check_not_in_use(const AlterTableStmt *stmt)
{
	Oid relid = RangeVarGetRelid(stmt->relation, NoLock, true);
	FormData_pg_class form;
	ListCell *cell;

	if (!nodedb_pg_class(relid, &form) || !has_privs_of_role(GetUserId(), form.relowner))
		return;
	check_shards_not_in_use(relid);
	foreach (cell, stmt->cmds)
	{
		const AlterTableCmd *cmd = lfirst(cell);
		Oid dropped = cmd->subtype == AT_DropConstraint
						  ? get_relation_constraint_oid(relid, cmd->name, true)
						  : InvalidOid;

		if (OidIsValid(dropped))
			check_shards_not_in_use(GetSysCacheOid1(CONSTROID, Anum_pg_constraint_confrelid,
													ObjectIdGetDatum(dropped)));
	}
}

static bool alter_table(const UtilityCall *call, AlterTableStmt *stmt)
{
	AlterTableStmt rest = *stmt;
	List *for_shards = NIL;
	List *retyped = NIL;
	List *users;
	bool has_shards = is_sharded(RangeVarGetRelid(stmt->relation, NoLock, true));
	LOCKMODE mode;
	Oid relid;
	ListCell *cell;

	rest.cmds = NIL;
	foreach (cell, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst(cell);

		if (repeats_distribution_type(stmt, cmd))
		{
			retyped = lappend(retyped, cmd->name);
			continue;
		}
		if (!has_shards)
		{
			rest.cmds = lappend(rest.cmds, cmd);
			continue;
		}
		if (is_replaced(stmt, cmd) || sets_not_null_too_early(stmt, cmd) ||
			changes_n_distinct(cmd) || cmd->subtype == AT_ChangeOwner ||
			cmd->subtype == AT_EnableRowSecurity || cmd->subtype == AT_DisableRowSecurity ||
			(stmt->relation->inh &&
			 (cmd->subtype == AT_ReplicaIdentity || cmd->subtype == AT_SetCompression ||
			  cmd->subtype == AT_SetTableSpace || switches_triggers(cmd))))
			for_shards = lappend(for_shards, cmd);
		if (!is_replaced(stmt, cmd) && !is_superseded(stmt, foreach_current_index(cell)))
			rest.cmds = lappend(rest.cmds, with_not_null(stmt, cmd));
	}
	if (for_shards == NIL && list_length(rest.cmds) == list_length(stmt->cmds))
		return false;
	if (rest.cmds == NIL)
		rest.cmds = list_make1(make_idle_subcommand());
	mode = AlterTableGetLockLevel(stmt->cmds);
	/* A replay must not fail because of a node-local object. */
	users = column_users_list(RangeVarGetRelid(stmt->relation, NoLock, true),
							  apply_active ? NIL : retyped);
	relid = run_rest(call, stmt, &rest);
	if (retyped != NIL && !apply_active && OidIsValid(relid))
		column_users_refuse_retyping(relid, users);
	foreach (cell, is_sharded(relid) ? for_shards : NIL)
		alter_shards(call, relid, lfirst(cell), mode);
	return true;
}

/* The table's index keeps the options too, for dumps and for new shards. */
static bool alter_index(const UtilityCall *call, AlterTableStmt *stmt)
{
	AlterTableStmt rest = *stmt;
	List *for_shards = NIL;
	LOCKMODE mode;
	Oid index;
	ListCell *cell;

	rest.cmds = NIL;
	foreach (cell, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst(cell);

		if (changes_options(cmd) || cmd->subtype == AT_SetTableSpace)
			for_shards = lappend(for_shards, cmd);
		if (!changes_options(cmd))
			rest.cmds = lappend(rest.cmds, cmd);
	}
	index = for_shards != NIL ? RangeVarGetRelid(stmt->relation, NoLock, true) : InvalidOid;
	/* Without an index on a shard, nothing would validate the options. */
	if (!is_sharded(IndexGetRelation(index, true)) ||
		find_inheritance_children(index, NoLock) == NIL)
		return false;
	mode = AlterTableGetLockLevel(stmt->cmds);
	index = run_rest(call, stmt, &rest);
	foreach (cell, is_sharded(IndexGetRelation(index, true)) ? for_shards : NIL)
	{
		const AlterTableCmd *cmd = lfirst(cell);

		alter_shards(call, index, cmd, mode);
		if (changes_options(cmd))
			ddl_shards_set_options(index, transformRelOptions(ddl_shards_options(index),
															  (List *) cmd->def, NULL, NULL, false,
															  cmd->subtype == AT_ResetRelOptions));
	}
	return true;
}

/* A dump attaches the index of each shard to that of the table. */
static bool attach_index(AlterTableStmt *stmt)
{
	const AlterTableCmd *cmd = linitial(stmt->cmds);
	Oid index;

	if (cmd->subtype != AT_AttachPartition ||
		!is_sharded(IndexGetRelation(RangeVarGetRelid(stmt->relation, NoLock, true), true)))
		return false;
	index = AlterTableLookupRelation(stmt, AlterTableGetLockLevel(stmt->cmds));
	return shard_constraints_attach_exclusion(
		index, RangeVarGetRelid(((PartitionCmd *) cmd->def)->name, NoLock, false));
}

/* Shards that stayed behind would be invisible there, and be dropped with the old schema. */
static bool move_to_schema(const UtilityCall *call, const AlterObjectSchemaStmt *stmt)
{
	AlterObjectSchemaStmt part = *stmt;
	Oid relid = stmt->objectType == OBJECT_TABLE ? RangeVarGetRelid(stmt->relation, NoLock, true)
												 : InvalidOid;
	ListCell *cell;

	if (!is_sharded(relid))
		return false;
	run_instead(call, (Node *) &part, call->context);
	foreach (cell, find_inheritance_children(relid, AccessExclusiveLock))
	{
		part.relation = shard_commands_name(lfirst_oid(cell));
		shard_commands_run(call, (Node *) &part);
	}
	return true;
}

static char constraint_type(Oid constraint)
{
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));

	return row != NULL ? ((Form_pg_constraint) GETSTRUCT(row))->contype : '\0';
}

/*
 * PostgreSQL leaves the old name to the shards' copies of a foreign key or a constraint trigger. SET
 * CONSTRAINTS would then accept that name, and miss such a trigger under the new one.
 */
static bool rename_constraint(const UtilityCall *call, RenameStmt *stmt)
{
	Oid relid;
	char type;
	ListCell *cell;

	if (stmt->renameType != OBJECT_TABCONSTRAINT ||
		!is_sharded(RangeVarGetRelid(stmt->relation, NoLock, true)))
		return false;
	run_instead(call, (Node *) stmt, call->context);
	relid = RangeVarGetRelid(stmt->relation, NoLock, true);
	type = constraint_type(get_relation_constraint_oid(relid, stmt->newname, true));
	if ((type != CONSTRAINT_FOREIGN && type != CONSTRAINT_TRIGGER) || !is_sharded(relid))
		return true;
	foreach (cell, find_inheritance_children(relid, AccessExclusiveLock))
	{
		Oid shard = lfirst_oid(cell);
		Oid copy = get_relation_constraint_oid(shard, stmt->subname, true);
		const char *name = stmt->newname;

		if (constraint_type(copy) != type)
			continue;
		if (ConstraintNameIsUsed(CONSTRAINT_RELATION, shard, name))
			name = ChooseConstraintName(name, NULL, "shard", get_rel_namespace(shard), NIL);
		RenameConstraintById(copy, name);
		CommandCounterIncrement();
	}
	return true;
}

/* Release 0.6 labeled no shard in group 1, so such a table counts as sharded from its first label. */
static bool place_partition(const UtilityCall *call, SecLabelStmt *stmt)
{
	Oid relid;

	if (stmt->objtype != OBJECT_TABLE)
		return false;
	relid = shard_tree_parent(
		RangeVarGetRelid(makeRangeVarFromNameList((List *) stmt->object), NoLock, true));
	if (!OidIsValid(relid) || shard_tree_is_sharded(relid))
		return false;
	run_instead(call, (Node *) stmt, call->context);
	if (!is_sharded(relid))
		return true;
	shard_privileges_adopt(relid);
	if (MyBackendType == B_BACKEND && !shard_dump_is_whole(relid))
		ereport(WARNING,
				(errmsg("the partitions of table \"%s\" are now shards, but keep their own "
						"privileges and properties",
						get_rel_name(relid)),
				 errdetail(
					 "An earlier REVOKE or ENABLE ROW LEVEL SECURITY on the table may have missed "
					 "them. While they differ from it, pg_restore -t must also name them."),
				 errhint("Unless roles use the shards by name, repeat such commands on the table. "
						 "To list the shards, set nodedb.show_shards.")));
	return true;
}

/* ---- names of indexes ---- */

/*
 * PostgreSQL names a shard's index after the shard. If it cuts off the shard's number, the name can
 * be one that the application, or the rest of a dump, is going to use.
 */
static void rename_truncated_indexes(Oid shard, CommandId since)
{
	const char *shard_name = get_rel_name(shard);
	ListCell *cell;

	foreach (cell, ddl_shards_indexes(shard))
	{
		HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(lfirst_oid(cell)));
		const char *name = get_rel_name(lfirst_oid(cell));
		const char *whole = get_rel_name(shard_tree_parent(lfirst_oid(cell)));
		char *label;

		if (whole == NULL || strncmp(name, shard_name, strlen(shard_name)) == 0 ||
			!TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data)) ||
			HeapTupleHeaderGetCmin(row->t_data) < since)
			continue;
		label = psprintf("%08x%s", (uint32) nd_checksum(whole, strlen(whole), 0),
						 strrchr(shard_name, '_'));
		RenameRelationInternal(
			lfirst_oid(cell),
			ChooseRelationName(whole, NULL, label, get_rel_namespace(shard), true), true, true);
		CommandCounterIncrement();
	}
}

/* Returns InvalidOid unless the command builds indexes on the shards of a table. */
static Oid find_indexed_table(const Node *stmt)
{
	const RangeVar *table = IsA(stmt, IndexStmt) ? ((IndexStmt *) stmt)->relation : NULL;
	Oid relid;
	ListCell *cell;

	foreach (cell, IsA(stmt, AlterTableStmt) ? ((AlterTableStmt *) stmt)->cmds : NIL)
	{
		const AlterTableCmd *cmd = lfirst(cell);

		if (cmd->subtype == AT_AddConstraint && ((Constraint *) cmd->def)->indexname == NULL)
			table = ((AlterTableStmt *) stmt)->relation;
	}
	relid = table != NULL && table->inh ? RangeVarGetRelid(table, NoLock, true) : InvalidOid;
	return OidIsValid(relid) && is_sharded(relid) ? relid : InvalidOid;
}

/* ---- rebuilt indexes ---- */

static Oid find_retyped_table(const Node *stmt)
{
	ListCell *cell;

	foreach (cell, IsA(stmt, AlterTableStmt) ? ((AlterTableStmt *) stmt)->cmds : NIL)
		if (lfirst_node(AlterTableCmd, cell)->subtype == AT_AlterColumnType)
			return RangeVarGetRelid(((AlterTableStmt *) stmt)->relation, NoLock, true);
	return InvalidOid;
}

/* When PostgreSQL rebuilds an index, it may copy the comment to the shards, which then look altered. */
static void remove_copied_comments(Oid relid)
{
	ListCell *index;
	ListCell *part;

	foreach (index, is_sharded(relid) ? ddl_shards_indexes(relid) : NIL)
	{
		const char *comment = GetComment(lfirst_oid(index), RelationRelationId, 0);

		foreach (part, comment != NULL ? find_inheritance_children(lfirst_oid(index), NoLock) : NIL)
		{
			const char *copy = GetComment(lfirst_oid(part), RelationRelationId, 0);

			if (copy != NULL && strcmp(copy, comment) == 0)
				DeleteComments(lfirst_oid(part), RelationRelationId, 0);
		}
	}
	CommandCounterIncrement();
}

/* PostgreSQL makes a rebuilt index the replica identity again only for the table itself. */
static void restore_replica_identity(const UtilityCall *call, Oid relid)
{
	ListCell *index;

	foreach (index, is_sharded(relid) ? ddl_shards_indexes(relid) : NIL)
	{
		ReplicaIdentityStmt identity = {T_ReplicaIdentityStmt, REPLICA_IDENTITY_INDEX,
										get_rel_name(lfirst_oid(index))};
		AlterTableCmd cmd = {T_AlterTableCmd, AT_ReplicaIdentity, .def = (Node *) &identity};

		if (get_index_isreplident(lfirst_oid(index)))
			alter_shards(call, relid, &cmd, AccessExclusiveLock);
	}
}

/* PostgreSQL would leave the shards' copies of the row trigger, which keep firing. */
static void check_replaced_trigger(const CreateTrigStmt *stmt)
{
	Oid relid = RangeVarGetRelid(stmt->relation, NoLock, true);
	Oid trigger = is_sharded(relid) ? get_trigger_oid(relid, stmt->trigname, true) : InvalidOid;
	SysScanDesc scan = catalog_scan_dependents(TriggerRelationId, trigger);
	bool has_copies = OidIsValid(trigger) && systable_getnext(scan) != NULL;

	catalog_scan_end(scan);
	if (has_copies)
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot replace a row trigger of sharded table \"%s\" with a statement trigger",
					get_rel_name(relid)),
			 errhint("Drop the trigger first, in the same transaction.")));
}

/* Whether the new column gives existing rows a value. The serial types are not in the catalog. */
static bool fills_rows(const ColumnDef *column)
{
	const Constraint *clause = results_value_clause(column);
	Oid type = LookupTypeNameOid(NULL, column->typeName, true);
	ListCell *cell;

	foreach (cell, column->constraints)
		if (lfirst_node(Constraint, cell)->contype == CONSTR_IDENTITY)
			return true;
	return !OidIsValid(type) || get_typdefault(type) != NULL ||
		   (clause != NULL &&
			!(IsA(clause->raw_expr, A_Const) && ((A_Const *) clause->raw_expr)->isnull));
}

/* PostgreSQL checks only the shards' row types. Stored values of the table's would show NULL. */
static void check_new_defaults(const AlterTableStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->cmds)
	{
		const AlterTableCmd *cmd = lfirst(cell);
		Oid relid;

		if (cmd->subtype != AT_AddColumn)
			continue;
		relid = RangeVarGetRelid(stmt->relation, NoLock, true);
		if (is_sharded(relid) && get_attnum(relid, ((ColumnDef *) cmd->def)->colname) <= 0 &&
			fills_rows((ColumnDef *) cmd->def))
			find_composite_type_dependencies(get_rel_type_id(relid), NULL, get_rel_name(relid));
	}
}

void shard_commands_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	bool is_grant = IsA(stmt, GrantStmt); /* other commands can free their statement */
	bool is_done = false;
	Oid indexed = find_indexed_table(stmt);
	Oid retyped = find_retyped_table(stmt);
	CommandId first = GetCurrentCommandId(false);
	ListCell *cell;

	if (!apply_active && IsA(stmt, CreateTrigStmt) && ((CreateTrigStmt *) stmt)->replace &&
		!((CreateTrigStmt *) stmt)->row)
		check_replaced_trigger((CreateTrigStmt *) stmt);
	if (!apply_active && IsA(stmt, AlterTableStmt))
	{
		check_not_in_use((AlterTableStmt *) stmt);
		check_new_defaults((AlterTableStmt *) stmt);
	}
	hidden_keys_free_names(stmt);
	if (IsA(stmt, AlterTableStmt) && ((AlterTableStmt *) stmt)->objtype == OBJECT_INDEX)
		is_done =
			attach_index((AlterTableStmt *) stmt) || alter_index(call, (AlterTableStmt *) stmt);
	else if (IsA(stmt, AlterTableStmt))
		is_done = attach_hash_partition(call, (AlterTableStmt *) stmt) ||
				  alter_table(call, (AlterTableStmt *) stmt) ||
				  alter_index(call, (AlterTableStmt *) stmt);
	else if (IsA(stmt, AlterObjectSchemaStmt))
		is_done = move_to_schema(call, (AlterObjectSchemaStmt *) stmt);
	else if (IsA(stmt, SecLabelStmt))
		is_done = place_partition(call, (SecLabelStmt *) stmt);
	else if (IsA(stmt, RenameStmt))
		is_done = rename_constraint(call, (RenameStmt *) stmt);
	else if (IsA(stmt, AlterEnumStmt))
		enum_key_check_command((AlterEnumStmt *) stmt);
	if (!is_done)
		utility_next(call);
	if (is_grant)
		shard_privileges_follow_grant((GrantStmt *) stmt);
	foreach (cell, OidIsValid(indexed) ? find_inheritance_children(indexed, AccessShareLock) : NIL)
		rename_truncated_indexes(lfirst_oid(cell), first);
	foreach (cell, OidIsValid(retyped) ? shard_tree_leaves(retyped) : NIL)
	{
		remove_copied_comments(lfirst_oid(cell));
		restore_replica_identity(call, lfirst_oid(cell));
	}
}
