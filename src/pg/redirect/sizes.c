/*
 * sizes.c: makes the size functions count the rows of sharded and remote tables.
 *
 * A sharded table or its index has the sum of its shards' sizes. A remote table, its indexes and its
 * TOAST relations have their sizes at the group's place. Otherwise a program that derives batches of
 * pages from a size would take the table for empty.
 *
 * Invariants:
 * 1. A size that no replica can report raises an error.
 * 2. The size of a table covers the rows that a read would find.
 * 3. No lock is held while another node is asked, so a size query cannot deadlock with a schema
 *    change. The relation is examined again afterwards, and measured again if it has changed.
 */
#include "nodedb.h"

#include "core/wire/entry.h"
#include "ddl/gather.h"
#include "hooks.h"
#include "placement.h"
#include "scale/remote/probe.h"
#include "scale/remote/remote.h"
#include "scale/remote/sizes.h"
#include "session/read.h"
#include "session/read_partial.h"
#include "session/tid_pages.h"
#include "state/replica/replicas.h"
#include "state/replica/size_notes.h"
#include "util/catalog_scan.h"
#include "util/relation_files.h"
#include "util/rights.h"

#include "access/relation.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

extern Datum sizes_relation_size(PG_FUNCTION_ARGS);
extern Datum sizes_relation_filepath(PG_FUNCTION_ARGS);
extern Datum sizes_table_size(PG_FUNCTION_ARGS);
extern Datum sizes_indexes_size(PG_FUNCTION_ARGS);
extern Datum sizes_total_relation_size(PG_FUNCTION_ARGS);

/* Where the rows of a relation are. If neither field is set, they are in its files on this node. */
typedef struct Location
{
	List *shards;
	SizeTarget remote; /* set if it has a group */
} Location;

static Oid owner_of_toast(Oid toast)
{
	SysScanDesc scan = catalog_scan_dependencies(RelationRelationId, toast);
	Oid table = InvalidOid;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		if (((Form_pg_depend) GETSTRUCT(row))->refclassid == RelationRelationId)
			table = ((Form_pg_depend) GETSTRUCT(row))->refobjid;
	catalog_scan_end(scan);
	return table;
}

/* Leaves the target unchanged unless the relation belongs to a remote table. */
static void find_remote_target(Relation rel, SizeTarget *target)
{
	bool is_index = rel->rd_rel->relkind == RELKIND_INDEX;
	Oid table = is_index ? rel->rd_index->indrelid : RelationGetRelid(rel);
	SizePart part = is_index ? SIZE_PART_INDEX : SIZE_PART_TABLE;
	FormData_pg_class form;
	NdGroupId group;

	if (get_rel_relkind(table) == RELKIND_TOASTVALUE)
	{
		table = owner_of_toast(table);
		part = is_index ? SIZE_PART_TOAST_INDEX : SIZE_PART_TOAST;
	}
	if (!nodedb_relid_is_distributed(table) || !nodedb_pg_class(table, &form) ||
		form.relpersistence != RELPERSISTENCE_PERMANENT)
		return;
	group = part == SIZE_PART_TABLE ? replicas_table_group(rel) : placement_group(table);
	if (!replicas_group_is_remote(group) || gather_has_table(table))
		return;
	target->group = group;
	target->part = part;
	namestrcpy(&target->schema, get_namespace_name(form.relnamespace));
	namestrcpy(&target->table, NameStr(form.relname));
	namestrcpy(&target->index, part == SIZE_PART_INDEX ? RelationGetRelationName(rel) : "");
}

static Location locate_rows(Relation rel)
{
	Oid relid = RelationGetRelid(rel);
	Location location = {0};

	if (rel->rd_rel->relkind == RELKIND_PARTITIONED_TABLE)
		location.shards = sizes_shards(relid);
	else if (rel->rd_rel->relkind == RELKIND_PARTITIONED_INDEX)
	{
		if (sizes_shards(rel->rd_index->indrelid) != NIL)
			location.shards = find_inheritance_children(relid, NoLock);
	}
	else if (relid >= FirstNormalObjectId && replicas_lack_groups() && remote_tables_empty == 0)
		find_remote_target(rel, &location.remote);
	return location;
}

static bool is_same_location(const Location *a, const Location *b)
{
	return equal(a->shards, b->shards) && memcmp(&a->remote, &b->remote, sizeof(SizeTarget)) == 0;
}

/*
 * Make the size cover the rows that a read would find. Later requests carry the index that this wait
 * has reached, so a statement needs only one wait for each group, however many shards it measures.
 */
static void await_commits(NdGroupId group)
{
	static struct
	{
		LocalTransactionId transaction;
		TimestampTz statement;
	} awaited[ENTRY_GROUPS_MAX + 1];

	if (awaited[group].transaction == pg_lxid(MyProc) &&
		awaited[group].statement == GetCurrentStatementStartTimestamp())
		return;
	read_remote_wait(group, (ReadDemand){.level = (ReadConsistency) nodedb_read_consistency});
	awaited[group].transaction = pg_lxid(MyProc);
	awaited[group].statement = GetCurrentStatementStartTimestamp();
}

/* An index may exist only on some nodes, but a table may not. */
static void check_table_was_found(const SizeTarget *target, int64 bytes)
{
	if (bytes == SIZE_MISSING && target->part == SIZE_PART_TABLE)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access due to a concurrent schema change"),
						errdetail("Table \"%s\" does not exist on the node that should store it.",
								  NameStr(target->table)),
						errhint("Retry the transaction.")));
}

static int64 measure_relation(Oid relid, SizeQuestion question);

static int64 measure_elsewhere(Oid relid, const Location *location, SizeQuestion question)
{
	int64 sum = 0;
	ListCell *cell;

	if (location->shards == NIL)
	{
		await_commits(location->remote.group);
		return sizes_measure_remotely(relid, &location->remote, question);
	}
	foreach (cell, location->shards)
	{
		int64 bytes = measure_relation(lfirst_oid(cell), question);

		if (bytes != SIZE_MISSING)
			sum += bytes;
	}
	return sum;
}

/* A node that is not the origin of a commit may not have applied it yet. */
static void await_local_commits(Oid relid)
{
	NdGroupId group;

	if (MyBackendType != B_BACKEND || !nodedb_relid_is_distributed(relid))
		return;
	group = placement_group(relid);
	if (!replicas_group_is_remote(group))
		read_await_group(group);
}

static int64 find_size(Oid relid, SizeQuestion question)
{
	Location measured = {0};
	int64 bytes = SIZE_MISSING;
	Relation rel;

	await_local_commits(relid);
	while ((rel = try_relation_open(relid, AccessShareLock)) != NULL)
	{
		Location location = locate_rows(rel);
		bool is_here = location.shards == NIL && location.remote.group == 0;

		if (is_here)
			bytes = sizes_measure_here(relid, question);
		relation_close(rel, AccessShareLock);
		if (is_here)
			return bytes;
		if (is_same_location(&location, &measured))
		{
			check_table_was_found(&location.remote, bytes);
			return bytes;
		}
		CHECK_FOR_INTERRUPTS();
		bytes = measure_elsewhere(relid, &location, question);
		measured = location;
	}
	return SIZE_MISSING;
}

/* The client may derive the bound of a loop over pages from the size. */
static int64 measure_relation(Oid relid, SizeQuestion question)
{
	int64 bytes = find_size(relid, question);

	if (bytes != SIZE_MISSING && question.function != SIZE_OF_INDEXES &&
		question.fork == MAIN_FORKNUM)
		tid_pages_measured(relid, bytes / BLCKSZ);
	return bytes;
}

/* The views must answer during a schema change, because they show which moves it delays. */
static int64 measure_for_view(Oid relid, bool is_shown)
{
	int64 bytes = relation_files_total_bytes(relid);

	if (is_shown && !rights_are_nodedbs())
		tid_pages_reported(relid, bytes / BLCKSZ);
	return bytes;
}

static Datum answer_call(FunctionCallInfo fcinfo, SizeFunction function, ForkNumber fork)
{
	SizeQuestion question = {function, fork};
	int64 bytes;

	if (function == SIZE_IN_TOTAL && sizes_call_is_local(fcinfo))
		PG_RETURN_INT64(measure_for_view(PG_GETARG_OID(0), sizes_call_is_shown(fcinfo)));
	bytes = rights_are_nodedbs() ? sizes_measure_here(PG_GETARG_OID(0), question)
								 : measure_relation(PG_GETARG_OID(0), question);
	if (bytes == SIZE_MISSING)
		PG_RETURN_NULL();
	PG_RETURN_INT64(bytes);
}

/* The client can measure the file at any time. A remote table's file is empty, so it has no path. */
Datum sizes_relation_filepath(PG_FUNCTION_ARGS)
{
	if (nodedb_check_page_ranges && !rights_are_nodedbs())
	{
		if (probe_table_is_remote(PG_GETARG_OID(0)))
			PG_RETURN_NULL();
		tid_pages_reported(PG_GETARG_OID(0), 0);
	}
	return pg_relation_filepath(fcinfo);
}

Datum sizes_relation_size(PG_FUNCTION_ARGS)
{
	return answer_call(fcinfo, SIZE_OF_FORK,
					   forkname_to_number(text_to_cstring(PG_GETARG_TEXT_PP(1))));
}

Datum sizes_table_size(PG_FUNCTION_ARGS)
{
	return answer_call(fcinfo, SIZE_OF_TABLE, MAIN_FORKNUM);
}

Datum sizes_indexes_size(PG_FUNCTION_ARGS)
{
	return answer_call(fcinfo, SIZE_OF_INDEXES, MAIN_FORKNUM);
}

Datum sizes_total_relation_size(PG_FUNCTION_ARGS)
{
	return answer_call(fcinfo, SIZE_IN_TOTAL, MAIN_FORKNUM);
}

/* The extension pgstattuple has another size function, pg_relpages(). */
bool sizes_wants_call(Oid function)
{
	HeapTuple row = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	const FormData_pg_proc *form;
	bool is_wanted;

	if (!HeapTupleIsValid(row))
		return false;
	form = (Form_pg_proc) GETSTRUCT(row);
	is_wanted = form->prolang == ClanguageId && form->pronargs == 1 &&
				strcmp(NameStr(form->proname), "pg_relpages") == 0;
	ReleaseSysCache(row);
	return is_wanted;
}

Datum sizes_wrap_call(WatchedCall *call)
{
	Datum result = function_calls_continue(call); /* this also checks the argument */
	Datum relation;
	Oid *types;
	int count;

	if (!sizes_wants_call(call->function) || !session_in_replicated_database())
		return result;
	(void) get_func_signature(call->function, &types, &count);
	relation = call->fcinfo->args[0].value;
	if (types[0] == TEXTOID)
		relation = DirectFunctionCall1(text_regclass, relation);
	return Int64GetDatum(
		measure_relation(DatumGetObjectId(relation), (SizeQuestion){SIZE_OF_FORK, MAIN_FORKNUM}) /
		BLCKSZ);
}
