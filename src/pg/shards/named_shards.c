/*
 * named_shards.c: commands that name a shard instead of its table.
 *
 * They keep working as in release 0.6. A dump can then hold the result only as a partitioned table
 * (dump.c), which changes how pg_restore selects its rows, so the command warns of that. The
 * exceptions are commands that probably mean another object, whose name a hidden shard has taken.
 *
 * Invariant: a command's text only decides about the warning. The catalogs decide about the dump.
 */
#include "as_table.h"

#include "catalog_view.h"
#include "ddl/restore_local.h"
#include "session/read.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "parser/scansup.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The shards whose names this session's restore has wanted for its own tables. */
static List *namesakes = NIL;

static Oid table_of(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_INDEX ? IndexGetRelation(relid, true) : relid;
}

/* ---- names that meet a shard by accident ---- */

pg_noreturn static void refuse_name(int sqlstate, Oid relid)
{
	ereport(ERROR,
			(errcode(sqlstate),
			 errmsg("\"%s\" is part of sharded table \"%s\"", get_rel_name(relid),
					get_rel_name(shard_tree_parent(table_of(relid)))),
			 errdetail("Listings hide the shards, which hold the table's rows."),
			 errhint("Use another name. If you do mean the shard, set nodedb.show_shards.")));
}

static void check_dropped_tables(const List *names)
{
	List *tables = NIL;
	ListCell *cell;

	foreach (cell, names)
		tables = lappend_oid(
			tables, RangeVarGetRelid(makeRangeVarFromNameList(lfirst(cell)), NoLock, true));
	foreach (cell, tables)
		if (!list_member_oid(tables, shard_tree_parent(lfirst_oid(cell))) &&
			shard_tree_is_shard(lfirst_oid(cell)))
			refuse_name(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST, lfirst_oid(cell));
}

static Oid find_namesake(bool if_not_exists, const RangeVar *name)
{
	return if_not_exists && name->relpersistence != RELPERSISTENCE_TEMP
			   ? get_relname_relid(name->relname, RangeVarGetCreationNamespace(name))
			   : InvalidOid;
}

/* The relation that satisfies the command's IF EXISTS or IF NOT EXISTS, or InvalidOid. */
static Oid find_existing(const Node *stmt)
{
	const CreateStmt *table = (const CreateStmt *) stmt;
	const CreateTableAsStmt *query = (const CreateTableAsStmt *) stmt;
	const IndexStmt *index = (const IndexStmt *) stmt;
	const RenameStmt *rename = (const RenameStmt *) stmt;
	const CreateSeqStmt *sequence = (const CreateSeqStmt *) stmt;
	const AlterObjectSchemaStmt *move = (const AlterObjectSchemaStmt *) stmt;

	if (IsA(stmt, CreateStmt) || IsA(stmt, CreateForeignTableStmt))
		return find_namesake(table->if_not_exists && table->partbound == NULL, table->relation);
	if (IsA(stmt, CreateTableAsStmt))
		return find_namesake(query->if_not_exists, query->into->rel);
	if (IsA(stmt, CreateSeqStmt))
		return find_namesake(sequence->if_not_exists, sequence->sequence);
	if (IsA(stmt, AlterObjectSchemaStmt) && move->missing_ok && move->objectType == OBJECT_TABLE)
		return RangeVarGetRelid(move->relation, NoLock, true);
	if (IsA(stmt, IndexStmt) && index->if_not_exists)
	{
		Oid indexed = RangeVarGetRelid(index->relation, NoLock, true);

		if (!shard_tree_is_shard(indexed))
			return get_relname_relid(index->idxname, get_rel_namespace(indexed));
	}
	if (IsA(stmt, RenameStmt) && rename->missing_ok &&
		(rename->renameType == OBJECT_TABLE || rename->renameType == OBJECT_INDEX))
		return RangeVarGetRelid(rename->relation, NoLock, true);
	return InvalidOid;
}

static bool restore_hides_shards(void)
{
	return restore_is_running() && !nodedb_show_shards && shard_tree_is_supported();
}

/* A dump that has the shards as partitions drops them before their table, so that must succeed. */
bool named_shards_skips_drop(const Node *stmt)
{
	const DropStmt *drop = (const DropStmt *) stmt;
	RangeVar *name;

	if (!IsA(stmt, DropStmt) || drop->removeType != OBJECT_TABLE ||
		list_length(drop->objects) != 1 || !restore_hides_shards())
		return false;
	name = makeRangeVarFromNameList(linitial(drop->objects));
	if (!shard_tree_is_shard(RangeVarGetRelid(name, NoLock, true)))
		return false;
	ereport(NOTICE,
			(errmsg("shard \"%s\" is only dropped with its table, skipping", name->relname)));
	return true;
}

void named_shards_refuse_namesake(Oid relid)
{
	if (list_member_oid(namesakes, relid) && restore_hides_shards() && shard_tree_is_shard(relid))
		refuse_name(ERRCODE_WRONG_OBJECT_TYPE, relid);
}

/* The table that a command of a dump fills or completes, or NULL. */
static const RangeVar *restored_table(const Node *stmt)
{
	const GrantStmt *grant = (const GrantStmt *) stmt;

	switch (nodeTag(stmt))
	{
		case T_CopyStmt:
			return ((const CopyStmt *) stmt)->relation;
		case T_AlterTableStmt:
			return ((const AlterTableStmt *) stmt)->relation;
		case T_IndexStmt:
			return ((const IndexStmt *) stmt)->relation;
		case T_CreateTrigStmt:
			return ((const CreateTrigStmt *) stmt)->relation;
		case T_CreatePolicyStmt:
			return ((const CreatePolicyStmt *) stmt)->table;
		case T_GrantStmt:
			return IsA(linitial(grant->objects), RangeVar) ? linitial(grant->objects) : NULL;
		default:
			return NULL;
	}
}

/* A restore continues after CREATE TABLE has failed, and would load its rows into the shard. */
static void check_restored_table(const Node *stmt)
{
	Oid existing = IsA(stmt, CreateStmt) && !((const CreateStmt *) stmt)->if_not_exists
					   ? find_namesake(true, ((const CreateStmt *) stmt)->relation)
					   : InvalidOid;

	if (shard_tree_is_shard(existing))
	{
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		namesakes = list_append_unique_oid(namesakes, existing);
		MemoryContextSwitchTo(caller);
		refuse_name(ERRCODE_DUPLICATE_TABLE, existing);
	}
	if (namesakes != NIL && restored_table(stmt) != NULL)
		named_shards_refuse_namesake(RangeVarGetRelid(restored_table(stmt), NoLock, true));
}

void named_shards_refuse_accident(const Node *stmt)
{
	Oid existing;

	if (nodedb_show_shards ||
		(GetCommandLogLevel((Node *) stmt) != LOGSTMT_DDL && !IsA(stmt, CopyStmt)) ||
		!shard_tree_is_supported())
		return;
	if (restore_is_running())
		check_restored_table(stmt);
	existing = find_existing(stmt);
	if (shard_tree_is_shard(table_of(existing)))
		refuse_name(IsA(stmt, RenameStmt) || IsA(stmt, AlterObjectSchemaStmt)
						? ERRCODE_WRONG_OBJECT_TYPE
						: ERRCODE_DUPLICATE_TABLE,
					existing);
	if (IsA(stmt, DropStmt) && ((DropStmt *) stmt)->removeType == OBJECT_TABLE)
		check_dropped_tables(((DropStmt *) stmt)->objects);
}

/* ---- the warning ---- */

static bool has_shard_number(const char *text)
{
	for (const char *at = strchr(text, '_'); at != NULL; at = strchr(at + 1, '_'))
		if (isdigit((unsigned char) at[1]))
			return true;
	return false;
}

/* Returns InvalidOid unless the name is that of a partition or of its index. */
static Oid find_parent(const char *schema, const char *name)
{
	Oid relid = schema != NULL ? get_relname_relid(name, get_namespace_oid(schema, true))
							   : RelnameGetRelid(name);

	return shard_tree_parent(table_of(relid));
}

/* Advances past one name, or past one other character, for which it returns an empty string. */
static char *read_name(const char **text)
{
	const char *at = *text;
	StringInfoData name;

	if (*at != '"')
	{
		int length = 0;

		while (isalnum((unsigned char) at[length]) || IS_HIGHBIT_SET(at[length]) ||
			   at[length] == '_' || at[length] == '$')
			length++;
		*text += Max(length, 1);
		return downcase_truncate_identifier(at, length, false);
	}
	initStringInfo(&name);
	for (at++; *at != '\0'; at++)
	{
		if (*at == '"' && *++at != '"')
			break;
		appendStringInfoChar(&name, *at);
	}
	*text = *at == '.' ? at : *text + 1; /* the quote may be in a string or comment */
	truncate_identifier(name.data, name.len, false);
	return name.data;
}

/* PostgreSQL's scanner would repeat its notices, and fail if a setting has changed since parsing. */
static List *find_sharded_tables(const char *text)
{
	const char *schema = NULL;
	List *tables = NIL;

	while (*text != '\0')
	{
		char *name = read_name(&text);
		Oid parent = has_shard_number(name) ? find_parent(schema, name) : InvalidOid;

		if (OidIsValid(parent) && !list_member_oid(tables, parent) && shard_tree_is_sharded(parent))
			tables = lappend_oid(tables, parent);
		schema = *text == '.' ? name : NULL;
		if (schema != NULL)
			text++;
		else
			pfree(name);
	}
	return tables;
}

static bool may_move_indexes(const Node *stmt)
{
	return IsA(stmt, ReindexStmt) && ((const ReindexStmt *) stmt)->params != NIL;
}

List *named_shards_find_tables(const UtilityCall *call)
{
	const PlannedStmt *pstmt = call->pstmt;
	bool is_internal = call->context != PROCESS_UTILITY_TOPLEVEL && call->dest == None_Receiver;
	const char *text = call->source + Max(pstmt->stmt_location, 0);
	List *tables;

	if (is_internal || MyBackendType != B_BACKEND || restore_is_running() ||
		(GetCommandLogLevel(pstmt->utilityStmt) != LOGSTMT_DDL &&
		 !may_move_indexes(pstmt->utilityStmt)))
		return NIL;
	if (pstmt->stmt_len > 0)
		text = pnstrdup(text, pstmt->stmt_len);
	tables = has_shard_number(text) && shard_tree_is_supported() ? find_sharded_tables(text) : NIL;
	/* The warning reads a replicated table, so choose the transaction's snapshot now, as for DO. */
	if (tables != NIL)
		read_before_utility(
			&(PlannedStmt){.type = T_PlannedStmt, .utilityStmt = (Node *) makeNode(DoStmt)},
			call->context);
	return tables;
}

void named_shards_warn(const List *tables)
{
	ListCell *cell;

	foreach (cell, tables)
	{
		Oid relid = lfirst_oid(cell);

		read_take_first_snapshot(); /* CONCURRENTLY has begun another transaction */
		CommandCounterIncrement();
		if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE && !shard_dump_is_whole(relid))
			ereport(WARNING,
					(errmsg("pg_dump treats \"%s\" as a partitioned table, because a shard has "
							"objects or properties of its own",
							get_rel_name(relid)),
					 errdetail("To restore its rows, pg_restore -t must also name the shards."),
					 errhint("To avoid this, undo the change and apply it to the table instead.")));
	}
}

/* ---- ATTACH PARTITION ---- */

/* The note is a second copy of the shard's dependency, so it is not dumped and goes with the shard. */
void named_shards_note_attached(Oid partition)
{
	if (shard_tree_is_supported() && shard_tree_is_shard(partition))
		recordDependencyOn(&(ObjectAddress){RelationRelationId, partition, 0},
						   &(ObjectAddress){RelationRelationId, shard_tree_parent(partition), 0},
						   DEPENDENCY_AUTO);
}

bool named_shards_were_attached(Oid relid)
{
	int count = 0;
	ListCell *cell;

	foreach (cell, find_inheritance_children(relid, NoLock))
	{
		SysScanDesc scan = catalog_scan_dependencies(RelationRelationId, lfirst_oid(cell));
		HeapTuple row;

		while ((row = systable_getnext(scan)) != NULL)
			count += ((Form_pg_depend) GETSTRUCT(row))->refobjid == relid;
		catalog_scan_end(scan);
		count--;
	}
	return count > 0 || !shard_tree_is_supported();
}
