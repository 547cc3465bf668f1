/*
 * schema.c: runs the coordinator's schema changes in a branch (schema.h).
 *
 * The branch replays a command with the applier's code, so whatever could fail in an applier fails
 * here first. It does so only on the tables that the coordinator has *claimed* for the command. The
 * node's other tables count as empty, because their copies lack the transaction's changes.
 *
 * Invariants:
 * 1. A table that the command scans is claimed at its place, or never read through this branch.
 * 2. The branch takes no cluster locks and no reservations, and fires no triggers.
 */
#include "schema.h"

#include "view.h"

#include "ddl/branches.h"
#include "ddl/index_definition.h"
#include "ddl/index_digest.h"
#include "ddl/names.h"
#include "ddl/row_access.h"
#include "ddl/validate.h"
#include "state/replica/held_rows.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "util/own_table.h"
#include "util/permission_hook.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "util/setting_save.h"
#include "wait.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "commands/extension.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_type.h"
#include "storage/proc.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

static struct
{
	LocalTransactionId lxid;
	uint32 command;
	List *relids; /* in TopTransactionContext */
} claims;

/* Claims are valid for one command, which may have failed before it was sent. */
static void select_command(uint32 command)
{
	if (claims.lxid != pg_lxid(MyProc) || claims.command != command)
		claims.relids = NIL;
	claims.lxid = pg_lxid(MyProc);
	claims.command = command;
}

static RangeVar *read_name(StringInfo request)
{
	char *schema = pstrdup(pq_getmsgrawstring(request));

	return makeRangeVar(schema, pstrdup(pq_getmsgrawstring(request)), -1);
}

/* Lock the table, so that this node keeps its rows. The caller needs no privilege on the schema. */
static Oid lock_table(const RangeVar *name)
{
	Rights caller = rights_of_nodedb(NULL);
	Relation rel = table_openrv(name, AccessShareLock);
	Oid relid = RelationGetRelid(rel);

	rights_back(&caller);
	if (replicas_table_is_remote(rel))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("the rows of table \"%s\" have moved to another node", name->relname),
				 errhint("Retry the transaction.")));
	table_close(rel, NoLock);
	return relid;
}

/* Apply what was committed in the group before the coordinator reserved its tables. */
static void catch_up(StringInfo request)
{
	NdGroupId group = (NdGroupId) pq_getmsgint(request, 4);

	(void) branch_view_decode(request, group, false);
}

/* The same for every group that this node stores, whether or not the branch is its place. */
static void await_reservations(StringInfo request)
{
	while (request->cursor < request->len)
	{
		NdGroupId group = (NdGroupId) pq_getmsgint(request, 4);
		uint64 index = (uint64) pq_getmsgint64(request);

		if (group < pg_atomic_read_u32(&nodedb_shared->n_groups) &&
			!replicas_group_is_remote(group))
			wait_watermark(group, index, nodedb_commit_timeout);
	}
}

static void claim_tables(StringInfo request)
{
	select_command(pq_getmsgint(request, 4));
	catch_up(request);
	while (request->cursor < request->len)
	{
		Oid relid = lock_table(read_name(request));
		MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

		claims.relids = lappend_oid(claims.relids, relid);
		MemoryContextSwitchTo(caller);
	}
}

static bool is_unclaimed(RowAccess *access, Relation rel, bool remote)
{
	/* A rewrite fills a transient table, and a script may read what it has written. */
	if (is_transient_table(rel) || RelationGetNamespace(rel) == nodedb_schema_oid() ||
		(creating_extension && rel->rd_createSubid != InvalidSubTransactionId))
		return remote;
	return !list_member_oid(claims.relids, RelationGetRelid(rel));
}

static void replay_command(void *arg)
{
	StringInfo request = arg;
	bool rows_are_shipped = pq_getmsgbyte(request) != 0;
	int level = NewGUCNestLevel();

	/* As in an applier (apply/replay.c), because the origin fires the triggers and is audited. */
	setting_save("session_replication_role", "replica");
	if (GetConfigOption("pgaudit.log", true, false) != NULL)
		setting_save("pgaudit.log", "none");
	ddl_apply_in_branch(request->data + request->cursor, request->len - request->cursor,
						rows_are_shipped);
	AtEOXact_GUC(true, level);
	request->cursor = request->len;
}

static void take_names(void *arg)
{
	StringInfo request = arg;
	DdlRecord r = {.kind = DDL_RECORD_CHOSEN, .n_pairs = (int) pq_getmsgint(request, 4)};

	if (r.n_pairs < 0 || r.n_pairs > request->len)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION), errmsg("invalid message format")));
	r.keys = palloc(r.n_pairs * sizeof(char *));
	r.values = palloc(r.n_pairs * sizeof(char *));
	for (int i = 0; i < r.n_pairs; i++)
	{
		r.keys[i] = pstrdup(pq_getmsgrawstring(request));
		r.values[i] = pstrdup(pq_getmsgrawstring(request));
	}
	names_apply(&r);
}

static void run_as_applier(void (*run)(void *request), StringInfo request)
{
	RowAccess access = {.is_empty = is_unclaimed};
	bool was_applying = apply_mode_begin();
	ExecutorCheckPerms_hook_type check_permissions = permission_hook_replace(NULL);

	ddl_in_branch = held_rows_ignore_marks = true;
	PG_TRY();
	{
		row_access_run(&access, run, request);
	}
	PG_FINALLY();
	{
		ddl_in_branch = held_rows_ignore_marks = false;
		apply_mode_end(was_applying);
		(void) permission_hook_replace(check_permissions);
	}
	PG_END_TRY();
}

static void check_constraint(StringInfo request)
{
	Oid relid = lock_table(read_name(request));
	const RangeVar *domain = read_name(request);
	const char *name = pq_getmsgrawstring(request);
	Rights caller = rights_of_nodedb(NULL);
	Oid constraint;

	if (domain->relname[0] == '\0')
		constraint = get_relation_constraint_oid(relid, name, false);
	else
	{
		List *names = list_make2(makeString(domain->schemaname), makeString(domain->relname));

		constraint = get_domain_constraint_oid(
			typenameTypeId(NULL, makeTypeNameFromNameList(names)), name, false);
	}
	rights_back(&caller);
	validate_check_constraint(relid, constraint);
}

static void look_for_duplicates(StringInfo request)
{
	const RangeVar *name;
	const char *definition;
	Oid index;

	catch_up(request);
	name = read_name(request);
	definition = pq_getmsgrawstring(request);
	index = get_relname_relid(name->relname, get_namespace_oid(name->schemaname, false));
	if (!OidIsValid(index) || get_rel_relkind(index) != RELKIND_INDEX ||
		!get_index_isvalid(index) || !ddl_index_has_definition(index, definition))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("could not check index \"%s\" for duplicates", name->relname),
				 errdetail("The node that was asked for the table's rows has not built the index."),
				 errhint("Run the command again.")));
	(void) lock_table(
		makeRangeVar(name->schemaname, get_rel_name(IndexGetRelation(index, false)), -1));
	ddl_unique_look(index);
}

static void run_command(StringInfo request)
{
	select_command(pq_getmsgint(request, 4));
	run_as_applier(replay_command, request);
}

void branch_schema_serve(StringInfo request, StringInfo reply)
{
	int kind = pq_getmsgbyte(request);

	if (kind == SCHEMA_REQUEST_COMMAND)
		run_command(request);
	else if (kind == SCHEMA_REQUEST_NAMES)
		run_as_applier(take_names, request);
	else if (kind == SCHEMA_REQUEST_CLAIM)
		claim_tables(request);
	else if (kind == SCHEMA_REQUEST_RESERVED)
		await_reservations(request);
	else if (kind == SCHEMA_REQUEST_CHECK)
		check_constraint(request);
	else if (kind == SCHEMA_REQUEST_DUPLICATES)
		look_for_duplicates(request);
	else if (kind == SCHEMA_REQUEST_DIGEST)
		index_digest_serve(request, reply);
	else if (kind != SCHEMA_REQUEST_CONFIRM)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION),
						errmsg("unknown request %d for a schema change", kind)));
}
