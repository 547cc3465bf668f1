/*
 * branches.c: runs a schema change at its origin and in the transaction's branches (branches.h).
 *
 * The origin runs the command with its remote tables empty, and notes each of them that PostgreSQL
 * scans. It then *claims* those tables at their places and sends the command to all branches, which
 * replay it on the claimed tables (branch/schema.c). A command that scans no remote table opens no
 * branch. Finally the origin checks the constraints that a replay takes on trust (validate.c).
 *
 * Invariants:
 * 1. A branch has run the command before it serves a query that sees the command's effects. If the
 *    command runs such a query, it is sent early, and all its remote tables are claimed.
 * 2. Every scanned table is claimed. A claim fixes the group's place, because in any other branch
 *    the command has treated the table as empty.
 * 3. The branch has applied all commits before the claim. A later one is either excluded by the
 *    table's lock, or has been checked against the constraint by its own transaction.
 * 4. A branch locks the command's unclaimed tables too. Its node first applies their earlier commits,
 *    because an applier that waits for those locks would abort the transaction.
 *
 * If a branch is lost before it has answered, the command fails with 40001. If it is lost later,
 * its answer stays valid, because the reservation keeps the rows unchanged.
 */
#include "branches.h"

#include "names.h"
#include "reserve.h"
#include "row_access.h"
#include "validate.h"

#include "state/member/cluster_version.h"
#include "scale/remote/protocol.h"
#include "scale/remote/view.h"
#include "state/replica/replicas.h"
#include "transaction_end.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_type.h"
#include "libpq/pqformat.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct RunningCommand
{
	RowAccess access; /* must be first */
	DdlCommand *command;
	const StringInfoData *record;
	MemoryContext context;
	uint32 number;
	List *files;   /* for TRUNCATE: the file of each of the command's relations before it ran */
	List *scanned; /* remote tables that PostgreSQL has found empty */
	List *claimed;
	List *groups; /* of the claimed tables */
	bool sent;
	SubTransactionId sent_in;
	struct RunningCommand *outer;
} RunningCommand;

bool ddl_in_branch = false;

static RunningCommand *innermost;

static void put_relation(StringInfo request, Oid relid)
{
	protocol_put_string(request, get_namespace_name(get_rel_namespace(relid)));
	protocol_put_string(request, get_rel_name(relid));
}

static void put_latest_view(StringInfo request, NdGroupId group)
{
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());

	pq_sendint32(request, group);
	remote_view_encode(request, group, snapshot);
	UnregisterSnapshot(snapshot);
}

static StringInfo begin_request(SchemaRequest kind)
{
	StringInfo request = makeStringInfo();

	pq_sendbyte(request, kind);
	return request;
}

/* ---- sending the command ---- */

/* Returns 0 unless the table exists and is remote. */
static NdGroupId remote_group_of(Oid relid)
{
	Relation rel;
	NdGroupId group;

	if (!nodedb_relid_is_distributed(relid))
		return 0;
	rel = table_open(relid, AccessShareLock);
	group = replicas_table_is_remote(rel) ? replicas_table_group(rel) : 0;
	table_close(rel, NoLock);
	return group;
}

static void claim_tables(RunningCommand *running, const List *relids)
{
	StringInfo *requests = palloc0((ENTRY_GROUPS_MAX + 1) * sizeof(StringInfo));
	const ListCell *cell;

	foreach (cell, relids)
	{
		NdGroupId group = remote_group_of(lfirst_oid(cell));

		if (group == 0)
			continue;
		if (requests[group] == NULL)
		{
			requests[group] = begin_request(SCHEMA_REQUEST_CLAIM);
			pq_sendint32(requests[group], running->number);
			put_latest_view(requests[group], group);
		}
		put_relation(requests[group], lfirst_oid(cell));
		running->claimed = lappend_oid(running->claimed, lfirst_oid(cell));
	}
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		if (requests[group] != NULL)
		{
			(void) remote_call(group, REMOTE_SERVICE_SCHEMA, requests[group], true);
			running->groups = lappend_int(running->groups, (int) group);
		}
	pfree(requests);
}

static void send_reservations(const DdlCommand *c)
{
	StringInfo request = begin_request(SCHEMA_REQUEST_RESERVED);

	if (c->relations == NIL || !cluster_runs_0_7())
		return;
	for (NdGroupId group = 1; group <= ENTRY_GROUPS_MAX; group++)
		if (ddl_reserved_index(group) != 0)
		{
			pq_sendint32(request, group);
			pq_sendint64(request, ddl_reserved_index(group));
		}
	remote_call_all(REMOTE_SERVICE_SCHEMA, request);
}

/* remote_call_all() passes over a lost branch, whose rows would then be unchecked. */
static void confirm_places(const RunningCommand *running)
{
	ListCell *cell;

	foreach (cell, running->groups)
		(void) remote_call((NdGroupId) lfirst_int(cell), REMOTE_SERVICE_SCHEMA,
						   begin_request(SCHEMA_REQUEST_CONFIRM), true);
}

/* Whether the command can fail on a row, or changes how the rows are stored or indexed. */
static bool needs_rows(const Node *stmt)
{
	return IsA(stmt, AlterTableStmt) || IsA(stmt, IndexStmt) || IsA(stmt, AlterDomainStmt) ||
		   IsA(stmt, CreateStmt) || IsA(stmt, CreateForeignTableStmt) || IsA(stmt, ReindexStmt);
}

static void send_command(RunningCommand *running, bool early)
{
	const DdlCommand *c = running->command;
	MemoryContext caller = MemoryContextSwitchTo(running->context);
	StringInfo request = begin_request(SCHEMA_REQUEST_COMMAND);

	running->sent = true;
	running->sent_in = GetCurrentSubTransactionId();
	if (early && needs_rows(c->stmt))
		claim_tables(running, list_union_oid(running->scanned, c->relations));
	else
		claim_tables(running, running->scanned);
	pq_sendint32(request, running->number);
	pq_sendbyte(request, c->rewritten != NIL);
	appendBinaryStringInfo(request, running->record->data, running->record->len);
	/* Neither changes anything that a branch uses. Placed tables are gathered (gather.c). */
	if (!IsA(c->stmt, RefreshMatViewStmt) && !IsA(c->stmt, SecLabelStmt))
	{
		send_reservations(c);
		remote_call_all(REMOTE_SERVICE_SCHEMA, request);
	}
	confirm_places(running);
	MemoryContextSwitchTo(caller);
}

/* Later requests name constraints and indexes, and must not find a different one there. */
static void send_names(const DdlCommand *c)
{
	StringInfo request = begin_request(SCHEMA_REQUEST_NAMES);
	List *descriptions;
	List *names;

	if (!cluster_runs_0_7() || ddl_is_extension(c->stmt))
		return;
	names_describe(c, &descriptions, &names);
	if (names == NIL)
		return;
	pq_sendint32(request, list_length(names));
	for (int i = 0; i < list_length(names); i++)
	{
		protocol_put_string(request, list_nth(descriptions, i));
		protocol_put_string(request, list_nth(names, i));
	}
	remote_call_all(REMOTE_SERVICE_SCHEMA, request);
}

static List *files_of(const List *relids)
{
	List *files = NIL;
	const ListCell *cell;
	FormData_pg_class form;

	foreach (cell, relids)
		if (nodedb_pg_class(lfirst_oid(cell), &form))
			files = lappend_oid(files, form.relfilenode);
	return files;
}

/* False in a trigger that fires before the command, which must still see the old rows. */
static bool has_had_effect(const RunningCommand *running)
{
	const DdlCommand *c = running->command;

	return c->created != NIL || c->altered != NIL || c->dropped != NIL || running->scanned != NIL ||
		   (running->files != NIL && !equal(running->files, files_of(c->relations)));
}

static void before_query(RowAccess *access)
{
	RunningCommand *running = (RunningCommand *) access;
	ErrorContextCallback *context = error_context_stack;

	if (running->sent || !has_had_effect(running))
		return;
	/* An error of the command in a branch has nothing to do with this query. */
	error_context_stack = NULL;
	send_command(running, true);
	error_context_stack = context;
}

static bool note_scan(RowAccess *access, Relation rel, bool remote)
{
	RunningCommand *running = (RunningCommand *) access;

	/* TRUNCATE scans only the new files, which are empty in every branch. */
	if (remote && !IsA(running->command->stmt, TruncateStmt))
	{
		MemoryContext caller = MemoryContextSwitchTo(running->context);

		running->scanned = list_append_unique_oid(running->scanned, RelationGetRelid(rel));
		MemoryContextSwitchTo(caller);
	}
	return remote;
}

static void require_claims(const RunningCommand *running)
{
	ListCell *cell;

	foreach (cell, list_difference_oid(running->scanned, running->claimed))
		if (remote_group_of(lfirst_oid(cell)) != 0)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot check the remote rows of table \"%s\"",
							get_rel_name(lfirst_oid(cell))),
					 errdetail("The command ran a query before it reached this table, which it "
							   "does not name."),
					 errhint("Add the constraint as NOT VALID and validate it separately, or run "
							 "the command on a node that has the table's rows.")));
}

void branches_run_command(DdlCommand *c, const StringInfoData *record, void (*run)(void *arg),
						  void *arg)
{
	static uint32 commands;
	RunningCommand running = {.access = {note_scan, before_query},
							  .command = c,
							  .record = record,
							  .context = CurrentMemoryContext,
							  .number = ++commands,
							  .outer = innermost};

	if (!replicas_are_partial())
	{
		run(arg);
		return;
	}
	if (IsA(c->stmt, TruncateStmt))
		running.files = files_of(c->relations);
	innermost = &running;
	PG_TRY();
	{
		row_access_run(&running.access, run, arg);
	}
	PG_FINALLY();
	{
		innermost = running.outer;
	}
	PG_END_TRY();
	CommandCounterIncrement();
	if (!running.sent)
		send_command(&running, false);
	send_names(c);
	require_claims(&running);
	validate_remote_rows(c, running.scanned);
}

/* A function may roll back the subtransaction of its query, and the branches' command with it. */
void branches_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	for (RunningCommand *running = innermost; running != NULL; running = running->outer)
		if (event == SUBXACT_EVENT_ABORT_SUB && running->sent && running->sent_in >= mine)
		{
			running->sent = false;
			running->claimed = running->groups = NIL;
		}
}

/* ---- checks at a table's place ---- */

void branches_check_constraint(Relation rel, Oid domain, const char *constraint)
{
	StringInfo request = begin_request(SCHEMA_REQUEST_CHECK);
	HeapTuple tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(domain));
	Form_pg_type type = HeapTupleIsValid(tuple) ? (Form_pg_type) GETSTRUCT(tuple) : NULL;

	put_relation(request, RelationGetRelid(rel));
	protocol_put_string(request, type != NULL ? get_namespace_name(type->typnamespace) : "");
	protocol_put_string(request, type != NULL ? NameStr(type->typname) : "");
	protocol_put_string(request, constraint);
	if (type != NULL)
		ReleaseSysCache(tuple);
	(void) remote_call(replicas_table_group(rel), REMOTE_SERVICE_SCHEMA, request, true);
}

void branches_look_for_duplicates(Relation rel, const char *index, const char *definition)
{
	StringInfo request = begin_request(SCHEMA_REQUEST_DUPLICATES);

	put_latest_view(request, replicas_table_group(rel));
	protocol_put_string(request, get_namespace_name(RelationGetNamespace(rel)));
	protocol_put_string(request, index);
	protocol_put_string(request, definition);
	(void) remote_call(replicas_table_group(rel), REMOTE_SERVICE_SCHEMA, request, false);
}
