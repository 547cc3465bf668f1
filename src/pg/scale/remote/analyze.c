/*
 * analyze.c: completes ANALYZE and VACUUM for remote tables, and repeats ANALYZE on other nodes.
 *
 * Both commands work on this node's empty files, and record that a remote table is empty. After
 * ANALYZE, a branch analyzes the real rows and its statistics are copied, and a partitioned table is
 * analyzed again with rows of all partitions. After VACUUM, the earlier size is restored.
 *
 * ANALYZE also queues a request for each replicated table (analyze_requests.h). The other nodes
 * analyze the table themselves, because a copy would lack extended statistics and have the sizes of
 * the wrong files. A request's body has the OID of the table's row type, the statistics target, and
 * then the schema, the table, its owner and the search path as strings.
 */
#include "statistics.h"

#include "protocol.h"
#include "sizes.h"

#include "hooks.h"
#include "placement.h"
#include "scope.h"
#include "state/commit/read_index.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/replica/analyze_requests.h"
#include "state/replica/replicas.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "util/setting_save.h"
#include "wait.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "commands/defrem.h"
#include "commands/vacuum.h"
#include "common/hashfn.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define CATCH_UP_MS 2000
/* Types from this OID on have the same OID on every node (ddl/type_oids.h). */
#define FIRST_SHARED_TYPE (UINT32_C(1) << 30)

typedef struct Target
{
	Oid relid;
	char kind;
	BlockNumber pages; /* before the command */
	double tuples;
} Target;

static bool may_maintain(Oid relid)
{
	return object_ownercheck(RelationRelationId, relid, GetUserId()) ||
		   has_privs_of_role(GetUserId(), ROLE_PG_DATABASE_OWNER) ||
		   (ACL_MAINTAIN != 0 && pg_class_aclmask(relid, GetUserId(), ACL_MAINTAIN, ACLMASK_ANY));
}

static List *all_tables(void)
{
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	List *relids = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		relids = lappend_oid(relids, ((Form_pg_class) GETSTRUCT(row))->oid);
	catalog_scan_end(scan);
	return relids;
}

/* The command itself locks the tables and reports those that do not exist. */
static List *named_tables(const VacuumStmt *command)
{
	List *relids = NIL;
	ListCell *cell;

	foreach (cell, command->rels)
	{
		Oid relid = RangeVarGetRelid(lfirst_node(VacuumRelation, cell)->relation, NoLock, true);

		if (OidIsValid(relid))
			relids = list_concat(relids, get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE
											 ? statistics_list_inheritors(relid)
											 : list_make1_oid(relid));
	}
	return relids;
}

static List *tables_of(const VacuumStmt *command)
{
	return command->rels == NIL ? all_tables() : named_tables(command);
}

/* The remote tables and the partitioned tables that the command will process. */
static List *find_targets(const VacuumStmt *command)
{
	List *targets = NIL;
	ListCell *cell;

	foreach (cell, tables_of(command))
	{
		Oid relid = lfirst_oid(cell);
		FormData_pg_class form;
		Target *target;

		if (relid < FirstNormalObjectId || !nodedb_pg_class(relid, &form))
			continue;
		if (form.relkind != RELKIND_PARTITIONED_TABLE &&
			(form.relkind != RELKIND_RELATION || !replicas_group_is_remote(placement_group(relid))))
			continue;
		if (!may_maintain(relid))
			continue;
		target = palloc(sizeof(Target));
		*target = (Target){relid, form.relkind, (BlockNumber) form.relpages, form.reltuples};
		targets = lappend(targets, target);
	}
	return targets;
}

static bool has_option(const VacuumStmt *command, const char *name)
{
	bool found = false;
	ListCell *cell;

	foreach (cell, command->options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, name) == 0)
			found = defGetBoolean(lfirst(cell));
	return found;
}

static bool is_analyze(const VacuumStmt *command)
{
	return !command->is_vacuumcmd || has_option(command, "analyze");
}

/* Unlike analyze_rel(), the command refuses a nested ANALYZE in an index expression. */
void statistics_analyze_locally(Relation rel)
{
	VacuumStmt *command = makeNode(VacuumStmt);
	MemoryContext portal_context = PortalContext;

	command->rels = list_make1(makeVacuumRelation(NULL, RelationGetRelid(rel), NIL));
	PortalContext = CurrentMemoryContext; /* the parent of the command's memory */
	PG_TRY();
	{
		ExecVacuum(make_parsestate(NULL), command, false);
	}
	PG_FINALLY();
	{
		PortalContext = portal_context;
	}
	PG_END_TRY();
}

static void analyze_remotely(Relation rel)
{
	StringInfo request = statistics_begin_request(STATISTICS_ANALYZE, rel);

	pq_sendint32(request, default_statistics_target);
	protocol_put_string(request, rights_search_path());
	statistics_import(statistics_send_request(request, rel), rel);
}

static void analyze_table(Relation rel)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb analyze", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);

	if (replicas_table_is_remote(rel))
		analyze_remotely(rel);
	else if (statistics_parent_is_spread(RelationGetRelid(rel)))
		statistics_analyze_parent(rel);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

/* Returns NULL if the table is skipped or has been dropped. */
static Relation open_for_completion(Oid relid, bool skips_locked)
{
	if (!skips_locked)
		LockRelationOid(relid, ShareUpdateExclusiveLock);
	else if (!ConditionalLockRelationOid(relid, ShareUpdateExclusiveLock))
		return NULL;
	return try_relation_open(relid, NoLock);
}

static void complete_target(const Target *target, bool analyzes, bool skips_locked)
{
	Relation rel = open_for_completion(target->relid, skips_locked);

	if (rel == NULL)
		return;
	if (analyzes)
		analyze_table(rel);
	else if (replicas_table_is_remote(rel))
		statistics_set_size(rel, target->pages, target->tuples);
	relation_close(rel, NoLock);
	CommandCounterIncrement();
}

static void complete_command(const VacuumStmt *command, const List *targets)
{
	bool analyzes = is_analyze(command);
	bool skips_locked = has_option(command, "skip_locked");
	ListCell *cell;

	CommandCounterIncrement();
	PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, targets)
		if (((Target *) lfirst(cell))->kind == RELKIND_RELATION)
			complete_target(lfirst(cell), analyzes, skips_locked);
	foreach (cell, targets)
		if (((Target *) lfirst(cell))->kind == RELKIND_PARTITIONED_TABLE && analyzes)
			complete_target(lfirst(cell), analyzes, skips_locked);
	PopActiveSnapshot();
}

/* ---- sharded tables ---- */

/* PostgreSQL records no pages for a partitioned table, but an application expects a plain one. */
static void record_pages_of_shards(Relation rel)
{
	BlockNumber pages;

	CommandCounterIncrement();
	pages = sizes_parent_pages(RelationGetRelid(rel));
	if (pages != InvalidBlockNumber)
		statistics_set_size(rel, pages, rel->rd_rel->reltuples);
}

static void complete_sharded_tables(const VacuumStmt *command)
{
	bool skips_locked = has_option(command, "skip_locked");
	ListCell *cell;

	foreach (cell, tables_of(command))
	{
		Oid relid = lfirst_oid(cell);
		Relation rel;

		if (sizes_shards(relid) == NIL || !may_maintain(relid) ||
			(rel = open_for_completion(relid, skips_locked)) == NULL)
			continue;
		record_pages_of_shards(rel);
		relation_close(rel, NoLock);
	}
}

/* ---- asking other nodes ---- */

/* A partitioned table counts if it has a replicated partition, and a materialized view always. */
static bool has_replicated_rows(Oid relid)
{
	ListCell *cell;

	foreach (cell, statistics_list_inheritors(relid))
		if (nodedb_relid_is_distributed(lfirst_oid(cell)) ||
			(get_rel_relkind(lfirst_oid(cell)) == RELKIND_FOREIGN_TABLE &&
			 ddl_relation_scope(lfirst_oid(cell)) == DDL_CLUSTER))
			return true;
	return get_rel_relkind(relid) == RELKIND_MATVIEW;
}

/* The highest bit puts a partitioned table after its partitions. */
static uint64 request_key(const FormData_pg_class *form, const char *schema)
{
	const char *name = NameStr(form->relname);
	uint64 seed = hash_bytes((const unsigned char *) schema, (int) strlen(schema));
	uint64 hash = hash_bytes_extended((const unsigned char *) name, (int) strlen(name), seed);

	return hash >> 1 | (uint64) (form->relkind == RELKIND_PARTITIONED_TABLE) << 63;
}

static void request_table(const FormData_pg_class *form, const char *search_path)
{
	const char *schema = get_namespace_name(form->relnamespace);
	const char *owner = GetUserNameFromId(form->relowner, true);
	StringInfoData body;

	if (schema == NULL || owner == NULL)
		return;
	initStringInfo(&body);
	pq_sendint32(&body, form->reltype);
	pq_sendint32(&body, default_statistics_target);
	protocol_put_string(&body, schema);
	protocol_put_string(&body, NameStr(form->relname));
	protocol_put_string(&body, owner);
	protocol_put_string(&body, search_path);
	analyze_requests_add(request_key(form, schema), &body);
	pfree(body.data);
}

static void request_tables(const VacuumStmt *command)
{
	const char *search_path = rights_search_path();
	ListCell *cell;

	foreach (cell, tables_of(command))
	{
		Oid relid = lfirst_oid(cell);
		FormData_pg_class form;

		if (relid >= FirstNormalObjectId && nodedb_pg_class(relid, &form) &&
			form.relnamespace != nodedb_schema_oid() && has_replicated_rows(relid) &&
			may_maintain(relid))
			request_table(&form, search_path);
	}
}

void remote_analyze_utility(UtilityCall *call)
{
	const VacuumStmt *command = (VacuumStmt *) call->pstmt->utilityStmt;
	List *targets = NIL;

	if (!IsA(command, VacuumStmt) || apply_active)
	{
		utility_next(call);
		return;
	}
	/* The list must outlive the command's transactions. */
	if (replicas_lack_groups())
	{
		MemoryContext caller =
			MemoryContextSwitchTo(PortalContext != NULL ? PortalContext : CurrentMemoryContext);

		targets = find_targets(command);
		MemoryContextSwitchTo(caller);
	}
	utility_next(call);
	if (targets != NIL)
		complete_command(command, targets);
	if (databases_current_is_replicated())
		complete_sharded_tables(command);
	if (is_analyze(command) && nodedb_replicate_ddl && cluster_runs_0_7() &&
		databases_current_is_replicated())
		request_tables(command);
}

/* ---- executing another node's request ---- */

void statistics_await_group(NdGroupId group)
{
	uint64 *indexes = palloc((group + 1) * sizeof(uint64));
	ReadIndexRequest request;
	ReadIndexState state;
	uint32 ends;

	read_index_ask(&request, group + 1, false, bms_make_singleton((int) group));
	while ((state = read_index_poll(&request, group + 1, indexes, &ends)) == READ_INDEX_RUNNING &&
		   read_index_sleep(&request, ends, CATCH_UP_MS))
		CHECK_FOR_INTERRUPTS();
	if (state != READ_INDEX_DONE)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("could not confirm the state of data group %u", group)));
	if (replicas_group_is_remote(group))
		remote_require(group, indexes[group]);
	else
		wait_watermark(group, indexes[group], CATCH_UP_MS);
	AcceptInvalidationMessages();
}

static void await_rows(Oid relid)
{
	Bitmapset *awaited = bms_make_singleton(PLACEMENT_DEFAULT);
	ListCell *cell;

	foreach (cell, statistics_list_inheritors(relid))
	{
		NdGroupId group = placement_group(lfirst_oid(cell));

		if (!bms_is_member((int) group, awaited))
			statistics_await_group(group);
		awaited = bms_add_member(awaited, (int) group);
	}
}

/* A loader often renames a table right after ANALYZE, which its row type's OID survives. */
static Oid find_table(Oid type, const char *schema, const char *name)
{
	Oid relid = type >= FIRST_SHARED_TYPE ? get_typ_typrelid(type) : InvalidOid;

	return OidIsValid(relid) ? relid : get_relname_relid(name, get_namespace_oid(schema, true));
}

/* The parent's sample depends on the partitions' sizes, so their requests must succeed first. */
static void require_partitions(Relation parent)
{
	ListCell *cell;

	foreach (cell, find_all_inheritors(RelationGetRelid(parent), AccessShareLock, NULL))
	{
		FormData_pg_class form;

		if (nodedb_pg_class(lfirst_oid(cell), &form) && form.relkind == RELKIND_RELATION &&
			analyze_requests_has(request_key(&form, get_namespace_name(form.relnamespace))))
			ereport(ERROR,
					(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
					 errmsg("partition \"%s\" has not been analyzed yet", NameStr(form.relname))));
	}
}

static void analyze_for_request(Relation rel)
{
	if (replicas_table_is_remote(rel))
		analyze_remotely(rel);
	else if (replicas_lack_groups() && statistics_parent_is_spread(RelationGetRelid(rel)))
	{
		require_partitions(rel);
		statistics_analyze_parent(rel);
	}
	else
	{
		statistics_analyze_locally(rel);
		record_pages_of_shards(rel);
	}
}

void statistics_execute_request(StringInfo body)
{
	Oid type = pq_getmsgint(body, 4);
	const char *target = psprintf("%u", pq_getmsgint(body, 4));
	const char *schema = pq_getmsgrawstring(body);
	const char *name = pq_getmsgrawstring(body);
	const char *owner = pq_getmsgrawstring(body);
	const char *search_path = pq_getmsgrawstring(body);
	Oid relid;
	Relation rel;

	statistics_await_group(PLACEMENT_DEFAULT); /* which has a part of every schema change */
	relid = find_table(type, schema, name);
	if (!OidIsValid(relid) || !has_replicated_rows(relid))
		return;
	await_rows(relid);
	if ((rel = try_relation_open(relid, ShareUpdateExclusiveLock)) == NULL)
		return;
	statistics_yield_table(relid);
	/* The client's search path must not apply to the index functions of another role's table. */
	if (rel->rd_rel->relowner == get_role_oid(owner, true))
	{
		Rights rights = rights_of_role(rel->rd_rel->relowner, search_path);
		bool was_read_only = XactReadOnly;

		setting_save("default_statistics_target", target);
		/* An index function's writes have been made by the client's command. */
		XactReadOnly = true;
		analyze_for_request(rel);
		XactReadOnly = was_read_only;
		rights_back(&rights);
	}
	relation_close(rel, NoLock);
}
