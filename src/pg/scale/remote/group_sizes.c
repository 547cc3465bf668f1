/*
 * group_sizes.c: measures the data groups, and has their sizes recorded in the placement.
 *
 * Invariants:
 * 1. Sizes decide only where replicas go. A lost, late or repeated measurement costs at most a move.
 * 2. A group that has a locked table or no reachable replica keeps its recorded size.
 * 3. No table stays locked while another one is measured.
 */
#include "group_sizes.h"

#include "protocol.h"
#include "remote.h"

#include "placement.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/member/mailbox.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/worker/databases_run.h"
#include "util/catalog_scan.h"
#include "util/subtransaction.h"
#include "wait.h"

#include "access/table.h"
#include "libpq/pqformat.h"
#include "storage/lmgr.h"
#include "utils/fmgrprotos.h"

typedef struct GroupSizes
{
	uint64 bytes[PLACEMENT_LAST_GROUP + 1];
	bool is_unknown[PLACEMENT_LAST_GROUP + 1];
} GroupSizes;

/* Returns 0 for a table that has been dropped. */
static uint64 local_bytes(Oid relid)
{
	LOCAL_FCINFO(call, 1);
	Datum bytes;

	InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
	call->args[0] = (NullableDatum){.value = ObjectIdGetDatum(relid)};
	bytes = pg_total_relation_size(call);
	return call->isnull ? 0 : (uint64) DatumGetInt64(bytes);
}

void group_sizes_serve(StringInfo request, StringInfo reply)
{
	while (request->cursor < request->len)
	{
		Oid relid = protocol_get_table(request, AccessShareLock);

		pq_sendint64(reply, local_bytes(relid));
		if (OidIsValid(relid))
			UnlockRelationOid(relid, AccessShareLock);
	}
}

static void fetch_sizes(NdGroupId group, const List *relids, uint64 *bytes)
{
	List *asked = NIL;
	StringInfoData request;
	StringInfo reply;
	ListCell *cell;

	initStringInfo(&request);
	foreach (cell, relids)
	{
		Relation rel = try_table_open(lfirst_oid(cell), AccessShareLock);

		if (rel == NULL)
			continue;
		protocol_put_table(&request, rel);
		table_close(rel, AccessShareLock);
		asked = lappend_int(asked, foreach_current_index(cell));
	}
	reply = remote_call(group, REMOTE_SERVICE_SIZES, &request, false);
	foreach (cell, asked)
		bytes[lfirst_int(cell)] = (uint64) pq_getmsgint64(reply);
}

uint64 *group_sizes_of_tables(NdGroupId group, const List *relids)
{
	uint64 *bytes = palloc0(list_length(relids) * sizeof(uint64));

	if (replicas_group_is_remote(group))
		fetch_sizes(group, relids, bytes);
	else
		for (int i = 0; i < list_length(relids); i++)
			bytes[i] = local_bytes(list_nth_oid(relids, i));
	return bytes;
}

/* Invariant 2. A schema change holds its lock on every node, so the local one tells. */
static bool can_measure(NdGroupId group, const List *relids)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];
	ListCell *cell;

	foreach (cell, relids)
	{
		if (!ConditionalLockRelationOid(lfirst_oid(cell), AccessShareLock))
			return false;
		UnlockRelationOid(lfirst_oid(cell), AccessShareLock);
	}
	return !replicas_group_is_remote(group) || replicas_ready_nodes(group, nodes) > 0;
}

static void add_group(GroupSizes *sizes, NdGroupId group, const List *relids)
{
	const uint64 *bytes;

	sizes->is_unknown[group] |= !can_measure(group, relids);
	if (sizes->is_unknown[group])
		return;
	bytes = group_sizes_of_tables(group, relids);
	for (int i = 0; i < list_length(relids); i++)
		sizes->bytes[group] += bytes[i];
}

static void add_database(void *sizes)
{
	List *tables[PLACEMENT_LAST_GROUP + 1] = {NIL};
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_class *form = (const FormData_pg_class *) GETSTRUCT(row);
		NdGroupId group = form->relkind == RELKIND_RELATION ? placement_group(form->oid) : 0;

		if (group >= PLACEMENT_FIRST_GROUP && group <= placement_groups())
			tables[group] = lappend_oid(tables[group], form->oid);
	}
	catalog_scan_end(scan);
	for (NdGroupId group = PLACEMENT_FIRST_GROUP; group <= PLACEMENT_LAST_GROUP; group++)
		if (tables[group] != NIL)
			add_group(sizes, group, tables[group]);
}

typedef struct Measurement
{
	Oid database;
	GroupSizes *sizes;
} Measurement;

static void measure_database(void *arg)
{
	const Measurement *job = arg;

	(void) databases_run_unless_dropped(WORKER_DATABASE_TASK, job->database, add_database,
										job->sizes, sizeof(GroupSizes));
}

/* A DROP DATABASE that has not committed yet terminates the worker, or keeps it from connecting. */
static bool is_being_dropped(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_ADMIN_SHUTDOWN ||
		   error->sqlerrcode == ERRCODE_UNDEFINED_DATABASE ||
		   error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
}

void group_sizes_record(void)
{
	NodeCall call = {
		.command = CALL_GROUP_SIZES, .group = ND_GROUP_META, .timeout_ms = nodedb_commit_timeout};
	uint32 last_group = placement_groups();
	GroupSizes sizes = {0};
	const char *failure;
	NdReader reply;
	NdBuf *request;
	ListCell *cell;

	if (replica_status_factor() == 0 || !cluster_runs_0_7())
		return;
	foreach (cell, databases_list())
		(void) subtransaction_try(measure_database, is_being_dropped,
								  &(Measurement){lfirst_oid(cell), &sizes});
	request = mailbox_begin();
	for (NdGroupId group = PLACEMENT_FIRST_GROUP; group <= last_group; group++)
		nd_buf_u32(request, sizes.is_unknown[group] ? PLACEMENT_SIZE_UNKNOWN
													: (uint32) (sizes.bytes[group] >> 20));
	failure = mailbox_call(call, true, &reply);
	if (failure != NULL)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("could not record the sizes of the data groups"),
						errdetail("%s", failure), errhint("See nodedb.status().")));
	wait_watermark(ND_GROUP_META, nd_read_u64(&reply), nodedb_commit_timeout);
}

void group_sizes_record_if_leader(void *unused)
{
	bool leads;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	leads = nodedb_groups[ND_GROUP_META].status.raft.leader == nodedb_shared->self;
	LWLockRelease(nodedb_shared->status_lock);
	if (leads)
		group_sizes_record();
}
