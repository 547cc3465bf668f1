/*
 * named_shards.c: commands that name a shard instead of its table.
 *
 * They keep working as in release 0.6. A dump can then hold the result only as a partitioned table
 * (dump.c), which changes how pg_restore selects its rows, so the command warns of that. The
 * exceptions are commands that probably mean another object, whose name a hidden shard has taken.
 *
 * Invariant: the catalogs decide about the dump, never a command's text.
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
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/scansup.h"
#include "tcop/tcopprot.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The shards whose names this session has wanted for its own tables. */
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

/* Scripts for release 0.6 create shards in this way. */
static bool is_hash_partition(const CreateStmt *stmt)
{
	return stmt->partbound != NULL && stmt->partbound->strategy == PARTITION_STRATEGY_HASH;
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
		return find_namesake(table->if_not_exists && !is_hash_partition(table), table->relation);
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

/* A script may continue after CREATE TABLE has failed, and would load its rows into the shard. */
static void check_created_table(const Node *stmt)
{
	Oid existing = IsA(stmt, CreateStmt) && !((const CreateStmt *) stmt)->if_not_exists &&
						   (!is_hash_partition((const CreateStmt *) stmt) || restore_is_running())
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
	check_created_table(stmt);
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
		bool is_quote = *at == '"';

		/* A doubled quote stands for one, and any other quote ends the name. */
		at += is_quote;
		if (is_quote && *at != '"')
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

/* ---- names that may mean another relation ---- */

static bool checks_names(void)
{
	return MyBackendType == B_BACKEND && !nodedb_show_shards;
}

/* What the name would mean if there were no shards, or InvalidOid. */
static Oid find_shadowed(const char *name)
{
	ListCell *cell;

	foreach (cell, fetch_search_path(true))
	{
		Oid relid = get_relname_relid(name, lfirst_oid(cell));

		if (OidIsValid(relid) && !shard_tree_is_shard(table_of(relid)))
			return relid;
	}
	return InvalidOid;
}

/* This is much cheaper than shard_tree_is_shard(), which reads all partitions. */
static bool has_namesake(Oid relid)
{
	ListCell *cell;

	if (!get_rel_relispartition(relid))
		return false;
	foreach (cell, fetch_search_path(false))
		if (lfirst_oid(cell) != get_rel_namespace(relid) &&
			OidIsValid(get_relname_relid(get_rel_name(relid), lfirst_oid(cell))))
			return true;
	return list_member_oid(namesakes, relid);
}

/* The statements that PostgreSQL and nodedb generate for a shard have qualified names. */
static void check_meaning(Oid relid, bool is_qualified, bool is_from_client)
{
	Oid shadowed;

	if (!has_namesake(relid) || !shard_tree_is_shard(table_of(relid)) || !shard_tree_is_supported())
		return;
	if (list_member_oid(namesakes, relid) && (!is_qualified || is_from_client) &&
		!restore_is_running())
		refuse_name(ERRCODE_WRONG_OBJECT_TYPE, relid);
	if (is_qualified || !RelationIsVisible(relid))
		return;
	shadowed = find_shadowed(get_rel_name(relid));
	if (OidIsValid(shadowed))
		ereport(ERROR, (errcode(ERRCODE_AMBIGUOUS_ALIAS),
						errmsg("relation name \"%s\" is ambiguous", get_rel_name(relid)),
						errdetail("A hidden part of sharded table \"%s\" in schema \"%s\" precedes "
								  "the relation in schema \"%s\".",
								  shard_tree_application_name(table_of(relid)),
								  get_namespace_name(get_rel_namespace(relid)),
								  get_namespace_name(get_rel_namespace(shadowed))),
						errhint("Qualify the name with its schema, or rename the shard and keep "
								"the number at its end.")));
}

/* An analyzed query does not show how it has named a relation, so this searches its text. */
static void check_relation_in_text(Oid relid, const char *source)
{
	bool follows_schema = false;
	bool is_named = false;
	bool is_qualified = false;
	const char *schema;
	const char *relation;

	if (!has_namesake(relid))
		return;
	schema = get_namespace_name(get_rel_namespace(relid));
	relation = get_rel_name(relid);
	for (const char *text = source; schema != NULL && relation != NULL && *text != '\0';)
	{
		char *name = read_name(&text);

		is_named |= strcmp(name, relation) == 0;
		is_qualified |= follows_schema && strcmp(name, relation) == 0;
		follows_schema = *text == '.' && strcmp(name, schema) == 0;
		text += *text == '.';
		pfree(name);
	}
	if (is_named)
		check_meaning(relid, is_qualified, source == debug_query_string);
}

static bool check_query_names(Node *node, void *source)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query) && ((Query *) node)->commandType == CMD_UTILITY)
		return check_query_names((Node *) UtilityContainsQuery(((Query *) node)->utilityStmt),
								 source);
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, check_query_names, source,
								 QTW_EXAMINE_RTES_BEFORE);
	if (IsA(node, Const) && ((Const *) node)->consttype == REGCLASSOID &&
		!((Const *) node)->constisnull)
		check_relation_in_text(DatumGetObjectId(((Const *) node)->constvalue), source);
	if (!IsA(node, RangeTblEntry))
		return expression_tree_walker(node, check_query_names, source);
	if (((RangeTblEntry *) node)->rtekind == RTE_RELATION)
		check_relation_in_text(((RangeTblEntry *) node)->relid, source);
	return false;
}

void named_shards_after_parse(ParseState *state, Query *query)
{
	/* Searching the whole text for each statement of a script would take quadratic time. */
	if (checks_names() && state->p_sourcetext != NULL &&
		(query->stmt_location > 0 || has_shard_number(state->p_sourcetext)))
		(void) check_query_names((Node *) query, unconstify(char *, state->p_sourcetext));
}

static RangeVar *relation_of_object(ObjectType type, Node *object)
{
	List *names = (List *) object;

	if (type == OBJECT_TABLE || type == OBJECT_INDEX)
		return makeRangeVarFromNameList(names);
	if ((type == OBJECT_COLUMN || type == OBJECT_TABCONSTRAINT || type == OBJECT_TRIGGER ||
		 type == OBJECT_POLICY || type == OBJECT_RULE) &&
		list_length(names) > 1)
		return makeRangeVarFromNameList(list_truncate(list_copy(names), list_length(names) - 1));
	return NULL;
}

/* The parts of a command that may name existing relations. Some may be NULL. */
static List *parts_with_names(Node *node)
{
	List *parts = NIL;
	ListCell *cell;

#define PART(type, field)                                                                          \
	case T_##type:                                                                                 \
		return list_make1(((type *) node)->field)
	switch (nodeTag(node))
	{
		PART(AlterObjectSchemaStmt, relation);
		PART(AlterPolicyStmt, table);
		PART(AlterPublicationStmt, pubobjects);
		PART(AlterTableCmd, def);
		PART(ClusterStmt, relation);
		PART(ColumnDef, constraints);
		PART(Constraint, pktable);
		PART(CopyStmt, relation);
		PART(CreatePolicyStmt, table);
		PART(CreatePublicationStmt, pubobjects);
		PART(CreateStatsStmt, relations);
		PART(CreateStmt, tableElts);
		PART(CreateTrigStmt, relation);
		PART(GrantStmt, objects);
		PART(IndexStmt, relation);
		PART(LockStmt, relations);
		PART(PublicationObjSpec, pubtable);
		PART(PublicationTable, relation);
		PART(ReindexStmt, relation);
		PART(RenameStmt, relation);
		PART(RuleStmt, relation);
		PART(TableLikeClause, relation);
		PART(TruncateStmt, relations);
		PART(VacuumRelation, relation);
		PART(VacuumStmt, rels);
		case T_AlterTableStmt:
			return list_make2(((AlterTableStmt *) node)->relation, ((AlterTableStmt *) node)->cmds);
		case T_CommentStmt:
			return list_make1(relation_of_object(((CommentStmt *) node)->objtype,
												 ((CommentStmt *) node)->object));
		case T_DropStmt:
			foreach (cell, ((DropStmt *) node)->objects)
				parts = lappend(parts,
								relation_of_object(((DropStmt *) node)->removeType, lfirst(cell)));
			return parts;
		case T_List:
			return (List *) node;
		default:
			return NIL;
	}
#undef PART
}

static bool check_raw_names(Node *node, void *unused)
{
	if (node != NULL && IsA(node, RangeVar) && ((RangeVar *) node)->schemaname == NULL)
		check_meaning(RelnameGetRelid(((RangeVar *) node)->relname), false, false);
	return raw_expression_tree_walker(node, check_raw_names, NULL);
}

/* PostgreSQL's walker fails on other statements than these. */
static void check_raw_queries(Node *node)
{
	ListCell *cell;

	if (node == NULL)
		return;
	if (IsA(node, List))
	{
		foreach (cell, (List *) node)
			check_raw_queries(lfirst(cell));
	}
	else if (IsA(node, ReturnStmt))
		(void) check_raw_names(((ReturnStmt *) node)->returnval, NULL);
	else if (IsA(node, SelectStmt) || IsA(node, InsertStmt) || IsA(node, UpdateStmt) ||
			 IsA(node, DeleteStmt) || IsA(node, MergeStmt))
		(void) check_raw_names(node, NULL);
}

static void check_command_names(Node *node, bool is_from_client)
{
	const RangeVar *name = (RangeVar *) node;
	ListCell *cell;

	if (node == NULL)
		return;
	if (IsA(node, RangeVar) && has_shard_number(name->relname) &&
		(name->schemaname == NULL || namesakes != NIL))
		check_meaning(RangeVarGetRelid(name, NoLock, true), name->schemaname != NULL,
					  is_from_client);
	foreach (cell, parts_with_names(node))
		check_command_names(lfirst(cell), is_from_client);
}

void named_shards_check_command(const UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;

	if (!checks_names() || call->context == PROCESS_UTILITY_SUBCOMMAND)
		return;
	check_command_names(stmt, call->context == PROCESS_UTILITY_TOPLEVEL);
	/* PostgreSQL analyzes the queries in these definitions without calling the hook. */
	if (IsA(stmt, CreateFunctionStmt))
		check_raw_queries(((CreateFunctionStmt *) stmt)->sql_body);
	else if (IsA(stmt, RuleStmt))
		check_raw_queries((Node *) ((RuleStmt *) stmt)->actions);
	else if (IsA(stmt, CreatePolicyStmt))
		(void) check_raw_names((Node *) list_make2(((CreatePolicyStmt *) stmt)->qual,
												   ((CreatePolicyStmt *) stmt)->with_check),
							   NULL);
	else if (IsA(stmt, AlterPolicyStmt))
		(void) check_raw_names((Node *) list_make2(((AlterPolicyStmt *) stmt)->qual,
												   ((AlterPolicyStmt *) stmt)->with_check),
							   NULL);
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
