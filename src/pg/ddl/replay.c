/*
 * replay.c: a command of another node, in the applier's transaction.
 *
 * Invariants:
 * 1. The command runs as its role, with its settings and its time, and leaves the applier's own as they were (an error leaves it to the abort).
 * 2. It runs as a part of a command: event triggers do not fire, whatever their mode; what they did at the origin travels by itself.
 * 3. What is a matter of the node is not taken over: tablespaces, CONCURRENTLY, checks of function bodies.
 * 4. An error that this node's own objects may cause (a name that is taken, a missing extension) is class 55, which the applier tries again, for ever. What
 *    stands in the way gives way (local_conflicts.c); what is missing waits for an administrator. The other nodes go on meanwhile.
 * 5. An error of code that the command runs keeps its class, so that the node can replace the replay with a node copy (stuck.h).
 */
#include "ddl/database/database_apply.h"
#include "ddl.h"
#include "ddl_internal.h"
#include "absent_names.h"

#include "extension_effects.h"
#include "extension_replay.h"
#include "extension_script.h"
#include "folding.h"
#include "gather.h"
#include "index_digest.h"
#include "index_match.h"
#include "index_order.h"
#include "index_outdated.h"
#include "index_unshared.h"
#include "local_rename.h"
#include "renames.h"
#include "branches.h"
#include "session_settings.h"
#include "names.h"
#include "ddl/role/role_relay.h"
#include "restriction.h"
#include "results.h"
#include "shard_tree.h"
#include "capture/value_names.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "util/setting_save.h"
#include "ddl/role/roles.h"
#include "state/commit/schema_version.h"
#include "sharded.h"
#include "trust_checks.h"
#include "type_oids.h"
#include "view_rule.h"

#include "access/htup_details.h"
#include "access/parallel.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/analyze.h"
#include "parser/parse_node.h"
#include "parser/parse_type.h"
#include "tcop/dest.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

bool		ddl_code_has_failed = false;

static uint64 calls_before;		/* function_calls_prepared when the record's own work began */
static bool runs_script;		/* the record's command runs an extension's script */

/* ---- as it was there ---- */

static void
set_times(TimestampTz xact, TimestampTz statement)
{
	int			worker = ParallelWorkerNumber;

	/* PostgreSQL lets only parallel workers take over another process's timestamps. */
	ParallelWorkerNumber = 0;
	SetParallelStartTimestamps(xact, statement);
	ParallelWorkerNumber = worker;
}

/* ---- the statement ---- */

/* Of constraints, alone or in columns: where their index lies. */
static void
make_constraints_local(List *elements)
{
	ListCell   *lc;

	foreach(lc, elements)
	{
		Node	   *element = lfirst(lc);

		if (element != NULL && IsA(element, Constraint))
			((Constraint *) element)->indexspace = NULL;
		else if (element != NULL && IsA(element, ColumnDef))
			make_constraints_local(((ColumnDef *) element)->constraints);
	}
}

/* What is a matter of the node; and a thing to be dropped that is not here is as good as dropped. False: nothing is left to run. */
static bool
make_local(Node *stmt)
{
	ListCell   *lc;

	switch (nodeTag(stmt))
	{
		case T_CreateSchemaStmt:
			foreach(lc, ((CreateSchemaStmt *) stmt)->schemaElts)
				(void) make_local(lfirst(lc));
			return ddl_schemas_create((CreateSchemaStmt *) stmt);
		case T_CreateStmt:
			((CreateStmt *) stmt)->tablespacename = NULL;
			make_constraints_local(((CreateStmt *) stmt)->tableElts);
			make_constraints_local(((CreateStmt *) stmt)->constraints);
			break;
		case T_AlterTableStmt:
			foreach(lc, ((AlterTableStmt *) stmt)->cmds)
				make_constraints_local(list_make1(lfirst_node(AlterTableCmd, lc)->def));
			break;
		case T_IndexStmt:
			((IndexStmt *) stmt)->tableSpace = NULL;
			if (((IndexStmt *) stmt)->if_not_exists)
				ddl_drop_unfinished((IndexStmt *) stmt);
			break;
		case T_CreateTableAsStmt:
			((CreateTableAsStmt *) stmt)->into->tableSpaceName = NULL;
			break;
		case T_DropStmt:
			((DropStmt *) stmt)->missing_ok = true;
			((DropStmt *) stmt)->concurrent = false;
			ddl_schemas_drop((DropStmt *) stmt);
			return ((DropStmt *) stmt)->objects != NIL;
		case T_RuleStmt:
			view_rule_before_replay((RuleStmt *) stmt);
			break;
		case T_SecLabelStmt:
			ddl_placement_lock((SecLabelStmt *) stmt);
			break;
		case T_CreateExtensionStmt:
			ddl_extension_make_room(((CreateExtensionStmt *) stmt)->extname);
			break;
		case T_AlterExtensionStmt:
			return !ddl_extension_is_newer((AlterExtensionStmt *) stmt);
		case T_CreateForeignServerStmt:
			((CreateForeignServerStmt *) stmt)->if_not_exists = false;	/* a node-local server must give up the name */
			break;
		case T_CreateUserMappingStmt:
			((CreateUserMappingStmt *) stmt)->if_not_exists = !apply_prepares;	/* a node-local mapping cannot be renamed */
			break;
		case T_DropUserMappingStmt:
			((DropUserMappingStmt *) stmt)->missing_ok = true;
			break;
		case T_DropRoleStmt:
			((DropRoleStmt *) stmt)->missing_ok = true;
			break;
		default:
			break;
	}
	return true;
}

typedef struct Command
{
	const char *text;
	List	   *parsed;			/* one statement */
	const DdlRefused *refused;	/* before, here; NULL: it was not */
	Oid			type_oids;
	const List *results;
	PlannedStmt *planned;
	AlterFunctionStmt *settings;	/* see ddl_take_settings() */
} Command;

static void
run_planned(void *arg)
{
	const Command *command = arg;

	ProcessUtility(command->planned, command->text, false, PROCESS_UTILITY_SUBCOMMAND, NULL, NULL, None_Receiver, NULL);
}

static void
run_with_results(void *arg)
{
	const Command *command = arg;

	names_translate_triggers(command->planned->utilityStmt, command->results);
	results_run(NULL, command->planned->utilityStmt, command->results, run_planned, arg);
}

static void
run_command(void *arg)
{
	const char *text = ((Command *) arg)->text;
	List	   *parsed = ((Command *) arg)->parsed;
	List	   *queries;
	PlannedStmt *pstmt;
	const DdlRefused *refused = ((Command *) arg)->refused;
	DdlTrust	trust;
	List	   *renamed = NIL;
	List	   *sheltered = NIL;
	List	   *invalid_keys = NIL;
	bool		has_rows;
	bool		keeps_rows;
	bool		to_run;
	bool		analysis_resolves_names = analyze_requires_snapshot(linitial_node(RawStmt, parsed));

	PushActiveSnapshot(GetTransactionSnapshot());
	if (refused != NULL && analysis_resolves_names)
		renamed = ddl_local_rename(linitial_node(RawStmt, parsed)->stmt, text, refused);
	queries = pg_analyze_and_rewrite_fixedparams(linitial_node(RawStmt, parsed), text, NULL, 0, NULL);
	PopActiveSnapshot();
	if (list_length(queries) != 1 || linitial_node(Query, queries)->commandType != CMD_UTILITY)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is not a utility command")));
	PushActiveSnapshot(GetTransactionSnapshot());
	to_run = make_local(linitial_node(Query, queries)->utilityStmt);
	PopActiveSnapshot();
	CommandCounterIncrement();
	if (!to_run)
		return;
	pstmt = linitial_node(PlannedStmt, pg_plan_queries(queries, text, 0, NULL));

	PushActiveSnapshot(GetTransactionSnapshot());
	if (refused != NULL)
	{
		ddl_local_resolve(refused);
		if (refused->by_name)
			ddl_roles_make_room(pstmt->utilityStmt);
		if (!analysis_resolves_names)
			renamed = ddl_local_rename(pstmt->utilityStmt, text, refused);
		calls_before = function_calls_prepared;	/* those were nodedb's own queries */
	}
	/* A branch cannot repeat a command. */
	if (!ddl_in_branch && (refused == NULL || !refused->by_name))
		local_rename_check_targets(((Command *) arg)->results, text);
	if (IsA(pstmt->utilityStmt, DropOwnedStmt))
		sheltered = ddl_shelter_owned((DropOwnedStmt *) pstmt->utilityStmt);
	if (IsA(pstmt->utilityStmt, RenameStmt) && !ddl_in_branch)
		renames_lock_for_replay((RenameStmt *) pstmt->utilityStmt);
	runs_script = ddl_is_extension(pstmt->utilityStmt);
	has_rows = ddl_matview_begin(pstmt->utilityStmt);
	((Command *) arg)->planned = pstmt;
	if (not_valid_is_added(pstmt->utilityStmt))
		invalid_keys = not_valid_begin(pstmt->utilityStmt);
	keeps_rows = gather_keeps_replayed_table(pstmt->utilityStmt);
	if (ddl_trust_begin(pstmt->utilityStmt, ((Command *) arg)->results, &trust))
		type_oids_run(((Command *) arg)->type_oids, run_with_results, arg);
	CommandCounterIncrement();
	not_valid_finish(pstmt->utilityStmt, invalid_keys);
	if (ddl_is_extension(pstmt->utilityStmt))
		ddl_extension_made(pstmt->utilityStmt);
	if (IsA(pstmt->utilityStmt, ReindexStmt))
		index_outdated_clear((ReindexStmt *) pstmt->utilityStmt);
	ddl_trust_finish(&trust);
	if (IsA(pstmt->utilityStmt, SecLabelStmt) && ((SecLabelStmt *) pstmt->utilityStmt)->objtype == OBJECT_TABLE && !keeps_rows)
		gather_drop_remote_rows(RangeVarGetRelid(makeRangeVarFromNameList((List *) ((SecLabelStmt *) pstmt->utilityStmt)->object), NoLock, true));
	if (has_rows)
		ddl_matview_finish(pstmt->utilityStmt);
	ddl_shelter_ends(sheltered);
	ddl_local_rename_back(renamed);
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommandCounterIncrement();
}

static void
run_with_triggers(void *arg)
{
	const Command *command = arg;

	extension_replay_run(linitial_node(RawStmt, command->parsed)->stmt, command->results, run_command, arg);
}

static void
run_with_digests(void *arg)
{
	index_digest_run(((Command *) arg)->results, run_with_triggers, arg);
}

static void
run_with_shared_indexes(void *arg)
{
	const Command *command = arg;

	index_unshared_replay(linitial_node(RawStmt, command->parsed)->stmt, command->results, run_with_digests, arg);
}

static void
run_in_index_order(void *arg)
{
	index_order_run(((Command *) arg)->results, run_with_shared_indexes, arg);
}

static void
run_with_safe_matching(void *arg)
{
	index_match_run(linitial_node(RawStmt, ((Command *) arg)->parsed)->stmt, run_in_index_order, arg);
}

static void
run_with_safe_folding(void *arg)
{
	if (results_contain(((Command *) arg)->results, RESULT_FOLDS_UNUSED))
		folding_run(run_with_safe_matching, arg);
	else
		run_in_index_order(arg);
}

static void
run_with_trusted_checks(void *arg)
{
	const Command *command = arg;

	trust_checks_run(linitial_node(RawStmt, command->parsed)->stmt, command->results, run_with_safe_folding, arg);
}

/* This runs as the command's role. */
static void
run_as_at_origin(void *arg)
{
	const Command *command = arg;

	session_settings_apply(command->results);
	script_replay_command(command->results, run_with_trusted_checks, arg);
}

static void
store_settings(void *settings)
{
	PushActiveSnapshot(GetTransactionSnapshot());	/* the row may have values out of line */
	(void) AlterFunction(make_parsestate(NULL), settings);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

/* The role resolves the names. It may lack USAGE on the function's schema, which only ALTER FUNCTION needs. */
static void
alter_function(void *arg)
{
	const Command *command = arg;
	ObjectWithArgs *function = command->settings->func;
	char	   *name;
	Oid			schema = QualifiedNameGetCreationNamespace(function->objname, &name);
	ListCell   *lc;

	function->objname = list_make2(makeString(get_namespace_name(schema)), makeString(name));	/* pg_catalog may have a namesake */
	foreach(lc, function->objargs)
		lfirst(lc) = makeTypeNameFromOid(LookupTypeNameOid(NULL, lfirst(lc), false), -1);
	session_settings_apply(command->results);
	rights_in_session(GetSessionUserId(), BOOTSTRAP_SUPERUSERID, 0, store_settings, command->settings);
}

static bool
is_kind_of_relation(ObjectType type)
{
	return type == OBJECT_TABLE || type == OBJECT_INDEX || type == OBJECT_SEQUENCE || type == OBJECT_VIEW || type == OBJECT_MATVIEW;
}

/* Any expression can use a table's row type without naming the table. */
static bool
changes_row_type(const AlterTableCmd *command)
{
	return command->subtype == AT_AddColumn || command->subtype == AT_DropColumn || command->subtype == AT_AlterColumnType;
}

/* The list only spares a lagging node's clients a retry after the most frequent commands. */
static SchemaReach
reach_of(Node *stmt)
{
	ObjectType	type;
	ListCell   *lc;

	switch (nodeTag(stmt))
	{
		case T_CommentStmt:
		case T_CreateSchemaStmt:
		case T_CreateSeqStmt:
		case T_CreateStmt:
		case T_CreateTableAsStmt:
		case T_IndexStmt:
		case T_RefreshMatViewStmt:
		case T_ReindexStmt:
		case T_TruncateStmt:
			return SCHEMA_REACHES_RELATIONS;
		case T_ViewStmt:
			return ((ViewStmt *) stmt)->replace ? SCHEMA_REACHES_ALL : SCHEMA_REACHES_RELATIONS;
		case T_CreateRoleStmt:
			foreach(lc, ((CreateRoleStmt *) stmt)->options)
				if (strcmp(lfirst_node(DefElem, lc)->defname, "rolemembers") == 0 || strcmp(lfirst_node(DefElem, lc)->defname, "adminmembers") == 0)
					return SCHEMA_REACHES_ALL;
			return SCHEMA_REACHES_RELATIONS;
		case T_AlterTableStmt:
			foreach(lc, ((AlterTableStmt *) stmt)->cmds)
				if (changes_row_type(lfirst_node(AlterTableCmd, lc)))
					return SCHEMA_REACHES_ALL;
			type = ((AlterTableStmt *) stmt)->objtype;
			break;
		case T_DropStmt:
			type = ((DropStmt *) stmt)->removeType;
			return type == OBJECT_INDEX || type == OBJECT_SEQUENCE ? SCHEMA_REACHES_RELATIONS : SCHEMA_REACHES_ALL;	/* the others have row types */
		case T_GrantStmt:
			type = ((GrantStmt *) stmt)->objtype;
			break;
		case T_SecLabelStmt:
			type = ((SecLabelStmt *) stmt)->objtype;
			break;
		default:
			return SCHEMA_REACHES_ALL;
	}
	return is_kind_of_relation(type) ? SCHEMA_REACHES_RELATIONS : SCHEMA_REACHES_ALL;
}

static void
apply_command(const DdlRecord *r, const DdlRefused *refused)
{
	Oid			session_role = ddl_record_role(r->session_role);
	Oid			role = ddl_record_role(r->role);
	int			level = NewGUCNestLevel();
	TimestampTz xact_time = GetCurrentTransactionStartTimestamp();
	TimestampTz statement_time = GetCurrentStatementStartTimestamp();
	Command		command = {.text = r->text, .refused = refused, .type_oids = r->type_oids, .results = r->results};
	const bool *outer_mark = shard_tree_replayed_mark;
	bool		has_mark = false;
	List	   *volatile placeholders = NIL;
	Node	   *stmt;

	/* Setting the abbreviations parses a file, which takes as long as a small command. */
	for (int i = 0; i < r->n_pairs; i++)
		if (strcmp(r->keys[i], SHARD_TREE_RECORD_MARK) == 0)
			has_mark = true;
		else if (strcmp(r->keys[i], "timezone_abbreviations") != 0 || strcmp(r->values[i], GetConfigOption(r->keys[i], false, false)) != 0)
			setting_save(r->keys[i], r->values[i]);
	setting_save("default_tablespace", "");
	setting_save("check_function_bodies", "off");
	command.parsed = list_make1(ddl_record_parse(r));	/* the grammar listens to some of the settings */
	stmt = linitial_node(RawStmt, command.parsed)->stmt;
	absent_names_remove(stmt, r->results);
	schema_version_will_replay(reach_of(stmt));
	command.settings = ddl_take_settings(stmt, role);
	PG_TRY();
	{
		shard_tree_replayed_mark = &has_mark;
		set_times(r->xact_time, r->statement_time);
		placeholders = ddl_allow_custom_settings(stmt, r->results);
		rights_in_session(session_role, role, ddl_restriction(stmt), run_as_at_origin, &command);
		if (command.settings != NULL)
		{
			placeholders = ddl_allow_custom_settings((Node *) command.settings, NIL);
			rights_in_session(session_role, role, ddl_restriction((Node *) command.settings), alter_function, &command);
		}
	}
	PG_FINALLY();
	{
		ddl_restore_custom_settings(placeholders);
		shard_tree_replayed_mark = outer_mark;
		set_times(xact_time, statement_time);
	}
	PG_END_TRY();
	AtEOXact_GUC(!ddl_is_extension(stmt), level);	/* what a script SETs would stay set */
	(void) set_config_option("search_path", RIGHTS_OWN_PATH, PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SET, true, 0, false);
}

void
ddl_apply_in_branch(const char *data, Size len, bool rows_are_shipped)
{
	DdlRecord	r;

	ddl_record_decode(data, len, &r);
	if (r.kind != DDL_RECORD_COMMAND)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is malformed")));
	ddl_record_need_roles(&r);
	if (rows_are_shipped)
		ddl_trust_rows_are_shipped();
	apply_command(&r, NULL);
}

/* A relation of that name is not enough: it must be this transaction that made it. */
static bool
was_made_now(Oid relid)
{
	HeapTuple	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	bool		now;

	if (!HeapTupleIsValid(tuple))
		return false;
	now = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(tuple->t_data));
	ReleaseSysCache(tuple);
	return now;
}

static TransactionId refilling = InvalidTransactionId;	/* which transaction does */

bool
ddl_refills(void)
{
	return TransactionIdIsValid(refilling) && refilling == GetTopTransactionIdIfAny();
}

static void
check_names(const DdlRecord *r)
{
	if (r->n_pairs == 0)
		refilling = ddl_refills() ? InvalidTransactionId : GetTopTransactionId();
	for (int i = 0; i < r->n_pairs; i++)
	{
		Oid			schema = get_namespace_oid(r->keys[i], true);

		if (!OidIsValid(schema) || !was_made_now(get_relname_relid(r->values[i], schema)))
			ereport(ERROR,
					(errcode(ERRCODE_DUPLICATE_OBJECT),
					 errmsg("replicated command did not create \"%s.%s\" on this node", r->keys[i], r->values[i]),
					 errdetail("PostgreSQL chose a different name because a node-local object already has this name.")));
	}
}

/* ---- errors ---- */

/* Can it be this node's own objects that stand in the way? */
static bool
can_be_mended(int code)
{
	int			category = ERRCODE_TO_CATEGORY(code);

	return category == ERRCODE_TO_CATEGORY(ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION) ||	/* missing, there already, not allowed */
		category == ERRCODE_TO_CATEGORY(ERRCODE_DEPENDENT_PRIVILEGE_DESCRIPTORS_STILL_EXIST) ||	/* objects of this node depend on it */
		category == ERRCODE_TO_CATEGORY(ERRCODE_INVALID_SCHEMA_NAME) ||
		code == ERRCODE_UNDEFINED_FILE ||	/* the library of a C function */
		category == ERRCODE_TO_CATEGORY(ERRCODE_FEATURE_NOT_SUPPORTED);	/* missing extensions, languages */
}

/* CREATE TEXT SEARCH CONFIGURATION and others do not look whether the name is free: a catalog's index does. */
static int
code_of(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION && error->schema_name != NULL && strcmp(error->schema_name, "pg_catalog") == 0 ?
		ERRCODE_DUPLICATE_OBJECT : error->sqlerrcode;
}

/* For the log, where nobody looks for the hash of a password. */
static const char *
shown_text(const DdlRecord *r)
{
	if (r->kind != DDL_RECORD_COMMAND)
		return "";
	return strcasestr(r->text, "password") != NULL ? ": a command with a password" : psprintf(": %s", r->text);
}

/* PostgreSQL reports a missing control file as an unsupported feature, so only the error's untranslated text identifies it. */
static bool
lacks_package(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_UNDEFINED_FILE || (error->filename != NULL && strcmp(error->filename, "dfmgr.c") == 0) ||
		(error->sqlerrcode == ERRCODE_FEATURE_NOT_SUPPORTED && error->message_id != NULL &&
		 strcmp(error->message_id, "extension \"%s\" is not available") == 0);
}

bool
ddl_row_is_too_big(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_PROGRAM_LIMIT_EXCEEDED && error->filename != NULL && strcmp(error->filename, "hio.c") == 0;
}

/*
 * A function in SQL or a procedural language adds a context to its errors, and all other code runs in an expression. A node copy would not
 * supply a missing file, and would hide that this node's rows violate a constraint or are damaged.
 *
 * An expression that ran earlier in the command says nothing about an error that local objects can cause. Only a script has no other sign.
 */
static bool
is_error_of_code(const ErrorData *error)
{
	int			category = ERRCODE_TO_CATEGORY(error->sqlerrcode);
	bool		is_of_expression = function_calls_prepared != calls_before && (runs_script || !can_be_mended(code_of(error)));

	if (ddl_row_is_too_big(error))
		return true;
	/* The origin's rows may satisfy the constraint only because of a trigger that a replica skips. */
	if (runs_script && category == ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION)
		return true;
	return (error->context != NULL || is_of_expression) && !lacks_package(error) && category != ERRCODE_CONFIG_FILE_ERROR &&
		category != ERRCODE_INTEGRITY_CONSTRAINT_VIOLATION && category != ERRCODE_INTERNAL_ERROR;
}

/* What to type, for whoever reads nodedb.status(). */
static const char *
remedy(const ErrorData *error, const List *retyped)
{
	if (lacks_package(error))
		return "Install the package that provides the missing file on this server, as on the other nodes.";
	if (retyped != NIL)
		return "If a node-local index or another local object uses a column whose type changes, run SET nodedb.replicate_ddl = off on this node, then "
			"DROP INDEX or drop that object. Otherwise, rename, drop or create the object that the error names in the same way.";
	return "On this node, run SET nodedb.replicate_ddl = off, then rename, drop or create the object that the error names.";
}

void
ddl_apply(const char *data, Size len)
{
	MemoryContext caller = CurrentMemoryContext;
	DdlLocalConflicts in_the_way;
	const DdlRefused *refused;
	const char *database = get_database_name(MyDatabaseId);
	DdlRecord	r;

	ddl_record_decode(data, len, &r);
	schema_version_will_change();
	if (r.kind == DDL_RECORD_SCRIPT_END)
		return;
	if (r.kind == DDL_RECORD_SCRIPT_TABLES)
	{
		extension_effects_compare(&r);
		return;
	}
	/* No local object can make these two fail. */
	if (r.kind == DDL_RECORD_CHOSEN)
	{
		names_apply(&r);
		return;
	}
	if (r.kind == DDL_RECORD_DIGESTS)
	{
		index_digest_compare(&r);
		return;
	}
	if (r.kind == DDL_RECORD_COMMAND)
	{
		value_names_check_resolved();
		if (database_is_command_record(&r))
		{
			database_apply(&r, false);
			return;
		}
		database_await_origin();
		if (ddl_role_relay_has_run(&r))
			return;
	}
	if (!apply_prepares)
		ddl_record_need_roles(&r);
	refused = ddl_local_conflicts_begin(&in_the_way, &r, nd_checksum(data, len, 0));
	calls_before = function_calls_prepared;
	runs_script = false;
	PG_TRY();
	{
		if (r.kind == DDL_RECORD_COMMAND)
			apply_command(&r, refused);
		else if (r.kind == DDL_RECORD_EMPTIED)
			ddl_rewrite_empty(&r);
		else if (r.kind == DDL_RECORD_UNIQUE)
		{
			local_rename_for_unique(&r, refused);
			ddl_unique_apply(&r);
		}
		else if (r.kind == DDL_RECORD_NAMED)
			ddl_named_apply(&r);
		else
			check_names(&r);
	}
	PG_CATCH();
	{
		ErrorData  *error;
		int			ended;

		MemoryContextSwitchTo(caller);
		error = CopyErrorData();
		ddl_code_has_failed = is_error_of_code(error);
		if (!can_be_mended(code_of(error)))
		{
			error->context = psprintf("replaying a schema change in database \"%s\"%s", database, shown_text(&r));
			FlushErrorState();
			ReThrowError(error);
		}
		ended = ddl_local_conflicts_refused(&in_the_way, &r, code_of(error));
		FlushErrorState();
		if ((apply_prepares || ddl_code_has_failed) && ended == 0)
			ReThrowError(error);	/* for the origin's client, or invariant 5 */
		if (ended != 0)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("a replicated schema change is waiting for process %d to exit and drop its temporary objects", ended)));
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
		/* in one line, for the applier logs no more than that */
				 errmsg("a replicated schema change %s: %s%s%s%s",
						lacks_package(error) ? "needs a package that this node lacks" : "conflicts with this node's local objects", error->message,
						error->detail ? ": " : "", error->detail ? error->detail : "", shown_text(&r)),
				 errhint("%s No restart is needed.", remedy(error, in_the_way.retyped))));
	}
	PG_END_TRY();
}
