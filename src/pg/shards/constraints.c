/*
 * constraints.c: adds exclusion constraints, and constraints USING INDEX, to a sharded table.
 *
 * PostgreSQL adds the constraint to each shard, and so checks the definition and the rows. This file
 * adds the table's own constraint and attaches those of the shards. New shards then inherit it.
 *
 * Invariants:
 * 1. An exclusion constraint compares the distribution column for equality, so conflicting rows are
 *    always in the same shard.
 * 2. Only a restore adds a key to the table and to its shards separately. Until it has done both,
 *    nobody else can add rows.
 */
#include "as_table.h"

#include "catalog_view.h"
#include "ddl/restore_local.h"
#include "ddl/shard_errors.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/partition.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "commands/defrem.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "parser/parse_oper.h"
#include "parser/parse_target.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

/* The constraint gets the name of the index. */
static Oid create_constraint(Relation index, IndexInfo *info, const Constraint *definition)
{
	Relation table = table_open(index->rd_index->indrelid, NoLock);
	bits16 flags = INDEX_CONSTR_CREATE_UPDATE_INDEX;
	char type = CONSTRAINT_UNIQUE;
	ObjectAddress constraint;

	if (definition->contype == CONSTR_EXCLUSION)
		type = CONSTRAINT_EXCLUSION;
	else
		flags |= INDEX_CONSTR_CREATE_REMOVE_OLD_DEPS;
	if (definition->contype == CONSTR_PRIMARY)
	{
		type = CONSTRAINT_PRIMARY;
		flags |= INDEX_CONSTR_CREATE_MARK_AS_PRIMARY;
	}
	if (definition->deferrable)
		flags |= INDEX_CONSTR_CREATE_DEFERRABLE;
	if (definition->initdeferred)
		flags |= INDEX_CONSTR_CREATE_INIT_DEFERRED;
	constraint =
		index_constraint_create(table, RelationGetRelid(index), InvalidOid, info,
								pstrdup(RelationGetRelationName(index)), type, flags, false, false);
	table_close(table, NoLock);
	CommandCounterIncrement();
	return constraint.objectId;
}

/* ---- exclusion constraints ---- */

bool shard_constraints_compare_column(Oid indexid, AttrNumber column)
{
	Relation index = index_open(indexid, AccessShareLock);
	Oid type = getBaseType(get_atttype(index->rd_index->indrelid, column));
	Oid family = lookup_type_cache(type, TYPECACHE_HASH_OPFAMILY)->hash_opf;
	Oid *operators;
	Oid *functions;
	uint16 *strategies;
	bool found = false;

	RelationGetExclusionInfo(index, &operators, &functions, &strategies);
	for (int i = 0; i < index->rd_index->indnkeyatts; i++)
		found |= index->rd_index->indkey.values[i] == column &&
				 op_in_opfamily(operators[i], family) &&
				 (!OidIsValid(index->rd_indcollation[i]) ||
				  get_collation_isdeterministic(index->rd_indcollation[i]));
	index_close(index, AccessShareLock);
	return found;
}

static void check_distribution_columns(Oid relid, Oid index)
{
	Relation table = table_open(relid, NoLock);
	PartitionKey key = RelationGetPartitionKey(table);

	for (int i = 0; i < key->partnatts; i++)
		if (key->partattrs[i] == 0 || !shard_constraints_compare_column(index, key->partattrs[i]))
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot add exclusion constraint \"%s\" to sharded table \"%s\"",
								   get_rel_name(index), RelationGetRelationName(table)),
							errdetail("Conflicting rows could be in different shards."),
							errhint("Add the distribution column WITH = to the constraint.")));
	table_close(table, NoLock);
}

/* The index is valid once every shard has its part. */
static void mark_exclusion_index(Oid index)
{
	Relation catalog = table_open(IndexRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index));
	Form_pg_index form = (Form_pg_index) GETSTRUCT(row);

	form->indisexclusion = true;
	form->indisvalid = list_length(find_inheritance_children(index, NoLock)) ==
					   list_length(find_inheritance_children(form->indrelid, NoLock));
	CatalogTupleUpdate(catalog, &row->t_self, row);
	CacheInvalidateRelcacheByRelid(form->indrelid);
	table_close(catalog, RowExclusiveLock);
	CommandCounterIncrement();
}

static char *choose_exclusion_name(Oid relid, const Constraint *definition)
{
	StringInfoData columns;
	ListCell *cell;

	initStringInfo(&columns);
	foreach (cell, definition->exclusions)
	{
		const IndexElem *element = linitial(lfirst(cell));
		const char *name = element->name ? element->name : FigureIndexColname(element->expr);

		appendStringInfo(&columns, "%s%s", columns.len > 0 ? "_" : "", name ? name : "expr");
	}
	return ChooseRelationName(get_rel_name(relid), columns.data, "excl", get_rel_namespace(relid),
							  true);
}

static Oid create_table_index(const UtilityCall *call, Oid relid, const Constraint *definition)
{
	IndexStmt *stmt = makeNode(IndexStmt);
	ListCell *cell;

	stmt->idxname =
		definition->conname ? definition->conname : choose_exclusion_name(relid, definition);
	stmt->relation = shard_commands_name(relid);
	stmt->relation->inh = false;
	stmt->accessMethod = definition->access_method ? definition->access_method : DEFAULT_INDEX_TYPE;
	stmt->options = definition->options;
	stmt->whereClause = definition->where_clause;
	foreach (cell, definition->exclusions)
		stmt->indexParams = lappend(stmt->indexParams, linitial(lfirst(cell)));
	foreach (cell, definition->including)
	{
		IndexElem *element = makeNode(IndexElem);

		element->name = strVal(lfirst(cell));
		stmt->indexIncludingParams = lappend(stmt->indexIncludingParams, element);
	}
	shard_commands_run(call, (Node *) stmt);
	return get_relname_relid(stmt->idxname, get_rel_namespace(relid));
}

static void create_table_exclusion(Oid indexid, const Constraint *definition)
{
	Relation index = index_open(indexid, AccessExclusiveLock);
	IndexInfo *info = BuildDummyIndexInfo(index);

	info->ii_ExclusionOps = palloc(info->ii_NumIndexKeyAttrs * sizeof(Oid));
	for (int i = 0; i < info->ii_NumIndexKeyAttrs; i++)
	{
		List *name = lsecond(list_nth(definition->exclusions, i));

		info->ii_ExclusionOps[i] =
			compatible_oper_opid(name, index->rd_opcintype[i], index->rd_opcintype[i], false);
		if (!op_in_opfamily(info->ii_ExclusionOps[i], index->rd_opfamily[i]))
			ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
							errmsg("operator %s is not a member of the operator family of its "
								   "index column",
								   strVal(llast(name)))));
	}
	(void) create_constraint(index, info, definition);
	index_close(index, NoLock);
	mark_exclusion_index(indexid);
}

/* Returns an empty string unless the index belongs to an exclusion constraint. */
static const char *describe_exclusion(Oid index)
{
	HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index));

	if (row == NULL || !((Form_pg_index) GETSTRUCT(row))->indisexclusion)
		return "";
	return TextDatumGetCString(
		DirectFunctionCall1(pg_get_constraintdef, ObjectIdGetDatum(get_index_constraint(index))));
}

bool shard_constraints_attach_exclusion(Oid index, Oid shard_index)
{
	const char *definition = describe_exclusion(index);
	Oid shard = IndexGetRelation(shard_index, true);
	Relation rel;
	bool has_part;

	if (definition[0] == '\0' || shard_tree_parent(shard) != IndexGetRelation(index, false) ||
		get_rel_relispartition(shard_index) || !get_index_isvalid(shard_index) ||
		strcmp(definition, describe_exclusion(shard_index)) != 0)
		return false;
	rel = table_open(shard, AccessShareLock);
	has_part = OidIsValid(index_get_partition(rel, index));
	table_close(rel, NoLock);
	if (has_part)
		return false;
	PreventCommandIfReadOnly("ALTER INDEX");
	rel = index_open(shard_index, AccessExclusiveLock);
	IndexSetParentIndex(rel, index);
	index_close(rel, NoLock);
	ConstraintSetParentConstraint(get_index_constraint(shard_index), get_index_constraint(index),
								  shard);
	CommandCounterIncrement();
	mark_exclusion_index(index);
	return true;
}

/* The shard's index is not attached yet, so shard_errors.c could not find the constraint's name. */
static void add_to_shard(const UtilityCall *call, Oid shard, const AlterTableCmd *cmd,
						 const char *name)
{
	MemoryContext caller = CurrentMemoryContext;

	PG_TRY();
	{
		shard_commands_alter(call, shard, cmd);
	}
	PG_CATCH();
	{
		ErrorData *error;

		if (geterrcode() != ERRCODE_EXCLUSION_VIOLATION)
			PG_RE_THROW();
		MemoryContextSwitchTo(caller);
		error = CopyErrorData();
		FlushErrorState();
		shard_errors_rename(error, &error->constraint_name, name);
		ReThrowError(error);
	}
	PG_END_TRY();
}

void shard_constraints_add_exclusion(const UtilityCall *call, Oid relid, const AlterTableCmd *cmd,
									 bool recurses)
{
	AlterTableCmd *part = copyObjectImpl(cmd);
	Constraint *definition = (Constraint *) part->def;
	Oid index = create_table_index(call, relid, definition);
	ListCell *cell;

	create_table_exclusion(index, definition);
	check_distribution_columns(relid, index);
	foreach (cell, recurses ? find_inheritance_children(relid, NoLock) : NIL)
	{
		Oid shard = lfirst_oid(cell);

		definition->conname = choose_exclusion_name(shard, definition);
		add_to_shard(call, shard, part, get_rel_name(index));
		if (!shard_constraints_attach_exclusion(
				index, get_relname_relid(definition->conname, get_rel_namespace(shard))))
			elog(ERROR, "nodedb: could not attach constraint \"%s\"", definition->conname);
	}
}

/* ---- USING INDEX ---- */

static void prepare_primary_key(const UtilityCall *call, Oid relid, Oid indexid)
{
	Relation index = index_open(indexid, AccessShareLock);
	IndexInfo *info = BuildDummyIndexInfo(index);
	AlterTableCmd *cmd = makeNode(AlterTableCmd);
	Relation table;

	index_close(index, NoLock);
	cmd->subtype = AT_SetNotNull;
	for (int i = 0; i < info->ii_NumIndexKeyAttrs; i++)
	{
		cmd->name = get_attname(relid, info->ii_IndexAttrNumbers[i], true);
		if (cmd->name != NULL)
			shard_commands_alter(call, relid, cmd);
	}
	table = table_open(relid, NoLock);
	index_check_primary_key(table, info, true, NULL);
	table_close(table, NoLock);
}

void shard_constraints_add_using_index(const UtilityCall *call, Oid relid, const AlterTableCmd *cmd)
{
	AlterTableCmd *part = copyObjectImpl(cmd);
	Constraint *definition = (Constraint *) part->def;
	const char *name = definition->conname;
	Oid indexid = get_relname_relid(definition->indexname, get_rel_namespace(relid));
	List *parts;
	Relation index;
	Oid constraint;
	ListCell *cell;

	/* PostgreSQL raises the error for these. */
	if (IndexGetRelation(indexid, true) != relid || !get_index_isvalid(indexid) ||
		OidIsValid(get_index_constraint(indexid)))
	{
		shard_commands_alter(call, relid, cmd);
		return;
	}
	if (definition->contype == CONSTR_PRIMARY)
		prepare_primary_key(call, relid, indexid);
	parts = find_inheritance_children(indexid, NoLock);
	definition->conname = NULL;
	foreach (cell, parts)
	{
		definition->indexname = get_rel_name(lfirst_oid(cell));
		shard_commands_alter(call, IndexGetRelation(lfirst_oid(cell), false), part);
	}
	if (name != NULL && strcmp(name, get_rel_name(indexid)) != 0)
	{
		RenameRelationInternal(indexid, name, false, true);
		CommandCounterIncrement();
	}
	index = index_open(indexid, AccessShareLock);
	constraint = create_constraint(index, BuildDummyIndexInfo(index), definition);
	index_close(index, NoLock);
	foreach (cell, parts)
		ConstraintSetParentConstraint(get_index_constraint(lfirst_oid(cell)), constraint,
									  IndexGetRelation(lfirst_oid(cell), false));
}

/* ---- incomplete keys ---- */

/* Returns the invalid index of a constraint, or InvalidOid. */
static Oid find_incomplete_key(Oid relid)
{
	Relation rel = try_table_open(relid, AccessShareLock);
	Oid found = InvalidOid;
	ListCell *cell;

	if (rel == NULL)
		return InvalidOid;
	foreach (cell, RelationGetIndexList(rel))
		if (!get_index_isvalid(lfirst_oid(cell)) &&
			OidIsValid(get_index_constraint(lfirst_oid(cell))))
			found = lfirst_oid(cell);
	table_close(rel, AccessShareLock);
	return found;
}

void shard_constraints_require_complete(Oid relid)
{
	ListCell *cell;

	if (get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE || apply_active ||
		restore_is_running() || !OidIsValid(find_incomplete_key(relid)))
		return;
	foreach (cell, shard_tree_leaves(relid))
	{
		Oid table = lfirst_oid(cell);
		Oid index = find_incomplete_key(table);

		if (OidIsValid(index) && named_shards_were_attached(table) && shard_tree_is_supported())
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("constraint \"%s\" of table \"%s\" is not completely restored",
							get_rel_name(index), get_rel_name(table)),
					 errdetail("Some of the table's shards would not enforce it."),
					 errhint("If the restore has ended, drop the constraint and add it again.")));
	}
}
