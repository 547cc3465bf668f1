/*
 * analyze.c: completes ANALYZE and VACUUM for remote tables.
 *
 * Both commands work on this node's empty files, and record that the table is empty. After ANALYZE,
 * a branch analyzes the real rows and its statistics are copied, and a partitioned table is analyzed
 * again with rows of all partitions. After VACUUM, the earlier size is restored.
 */
#include "statistics.h"

#include "protocol.h"

#include "hooks.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/rights.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "commands/defrem.h"
#include "commands/vacuum.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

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
											 ? find_all_inheritors(relid, NoLock, NULL)
											 : list_make1_oid(relid));
	}
	return relids;
}

/* The remote tables and the partitioned tables that the command will process. */
static List *find_targets(const VacuumStmt *command)
{
	List *targets = NIL;
	ListCell *cell;

	foreach (cell, command->rels == NIL ? all_tables() : named_tables(command))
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

static void complete_target(const Target *target, bool analyzes, bool skips_locked)
{
	Relation rel;

	if (!skips_locked)
		LockRelationOid(target->relid, ShareUpdateExclusiveLock);
	else if (!ConditionalLockRelationOid(target->relid, ShareUpdateExclusiveLock))
		return;
	rel = try_relation_open(target->relid, NoLock);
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
	bool analyzes = !command->is_vacuumcmd || has_option(command, "analyze");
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

void remote_analyze_utility(UtilityCall *call)
{
	List *targets = NIL;

	/* The list must outlive the command's transactions. */
	if (IsA(call->pstmt->utilityStmt, VacuumStmt) && replicas_lack_groups() && !apply_active)
	{
		MemoryContext caller =
			MemoryContextSwitchTo(PortalContext != NULL ? PortalContext : CurrentMemoryContext);

		targets = find_targets((VacuumStmt *) call->pstmt->utilityStmt);
		MemoryContextSwitchTo(caller);
	}
	utility_next(call);
	if (targets != NIL)
		complete_command((VacuumStmt *) call->pstmt->utilityStmt, targets);
}
