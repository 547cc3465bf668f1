/*
 * tid_marks.c: reads and writes nodedb.ctid_marks (tid_marks.h).
 */
#include "tid_marks.h"

#include "read.h"

#include "internal.h"
#include "placement.h"
#include "shard_tree.h"
#include "shmem.h"
#include "state/applier/stuck.h"
#include "state/member/databases.h"
#include "state/replica/replicas.h"
#include "util/relation_name.h"
#include "util/type_oid_range.h"

#include "access/heapam.h"
#include "access/xlog.h"
#include "catalog/pg_inherits.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/snapmgr.h"

#define QUALIFIED_NAME_BYTES (4 * NAMEDATALEN + 4) /* if every character is a quote */
#define REMOTE_NODE 0 /* the version then names the marking node, so that no two insert one row */

/* The columns of nodedb.ctid_marks. */
enum
{
	COLUMN_ROW_TYPE = 1,
	COLUMN_TABLE_NAME,
	COLUMN_NODE_ID,
	COLUMN_VERSION
};

/*
 * The OID of its row type identifies a table on all nodes, also after a rename. A type that is older
 * than the cluster's OIDs may differ between nodes, so such a table is also identified by its name.
 */
typedef struct Mark
{
	Oid row_type;
	char table_name[QUALIFIED_NAME_BYTES]; /* or empty */
	int32 node;	   /* negated for the layout of a sharded table, which is the same on all nodes */
	int64 version; /* changes when nodedb replaces the node's copy */
} Mark;

/* The argument of a worker. */
typedef struct Marks
{
	int count;
	Mark items[FLEXIBLE_ARRAY_MEMBER];
} Marks;

/* What is recorded about one table. */
typedef struct Finding
{
	Oid relid;
	Mark own;
	bool is_marked;
	bool has_other;
	int32 other_node;
} Finding;

static Oid marks_table(void)
{
	return get_relname_relid("ctid_marks", nodedb_schema_oid());
}

bool tid_marks_are_kept(void)
{
	return pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING && !stuck_now() &&
		   OidIsValid(marks_table());
}

/* A node copy begins a new timeline, and a replica that moves back gets a new file. */
static int64 local_version(Oid relid)
{
	int64 version = GetWALInsertionTimeLine();

	if (replicas_are_partial() && placement_group(relid) != PLACEMENT_DEFAULT)
		version |=
			(int64) (DirectFunctionCall1(pg_relation_filenode, ObjectIdGetDatum(relid)) << 32);
	return version;
}

/* Resharding replaces some shards, and the new ones have other row types. */
static int64 layout_version(Oid table)
{
	int64 version = 0;
	const ListCell *cell;

	foreach (cell, find_inheritance_children(table, NoLock))
		version += get_rel_type_id(lfirst_oid(cell));
	return version;
}

static List *add_sharded_tables(const List *relids)
{
	List *tables = NIL;
	const ListCell *cell;

	foreach (cell, relids)
	{
		Oid table = shard_tree_identify(lfirst_oid(cell)).table;

		if (OidIsValid(table))
			tables = list_append_unique_oid(tables, table);
	}
	return list_concat(tables, relids);
}

static Mark describe_copy(Oid relid)
{
	Mark mark = {
		.row_type = get_rel_type_id(relid), .node = REMOTE_NODE, .version = nodedb_shared->self};

	if (mark.row_type < TYPE_OIDS_FIRST || mark.row_type > TYPE_OIDS_LAST)
		strlcpy(mark.table_name, relation_qualified_name(relid), sizeof(mark.table_name));
	if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE)
	{
		mark.node = -(int32) nodedb_shared->self;
		mark.version = layout_version(relid);
	}
	else if (!replicas_group_is_remote(placement_group(relid)))
	{
		mark.node = (int32) nodedb_shared->self;
		mark.version = local_version(relid);
	}
	return mark;
}

/* ---- reading ---- */

static void compare_row(TupleTableSlot *row, const List *findings)
{
	bool is_null;
	Oid row_type = DatumGetObjectId(slot_getattr(row, COLUMN_ROW_TYPE, &is_null));
	char *name = TextDatumGetCString(slot_getattr(row, COLUMN_TABLE_NAME, &is_null));
	int32 node = DatumGetInt32(slot_getattr(row, COLUMN_NODE_ID, &is_null));
	int64 version = DatumGetInt64(slot_getattr(row, COLUMN_VERSION, &is_null));
	const ListCell *cell;

	foreach (cell, findings)
	{
		Finding *finding = lfirst(cell);

		if (row_type != finding->own.row_type &&
			(name[0] == '\0' || strcmp(name, finding->own.table_name) != 0))
			continue;
		if ((node == finding->own.node || (node < 0 && finding->own.node < 0)) &&
			version == finding->own.version)
			finding->is_marked = true;
		else
		{
			finding->has_other = true;
			finding->other_node = node;
		}
	}
	pfree(name);
}

/* This bypasses the transaction's snapshot, and is no read of a SERIALIZABLE transaction. */
static List *read_marks(const List *relids)
{
	Relation table = table_open(marks_table(), AccessShareLock);
	TableScanDesc scan = heap_beginscan(table, SnapshotSelf, 0, NULL, NULL, SO_TYPE_SEQSCAN);
	TupleTableSlot *row = MakeSingleTupleTableSlot(RelationGetDescr(table), &TTSOpsBufferHeapTuple);
	List *findings = NIL;
	const ListCell *cell;

	foreach (cell, add_sharded_tables(relids))
	{
		Finding *finding = palloc(sizeof(Finding));

		*finding = (Finding){.relid = lfirst_oid(cell), .own = describe_copy(lfirst_oid(cell))};
		findings = lappend(findings, finding);
	}
	while (heap_getnextslot(scan, ForwardScanDirection, row))
		compare_row(row, findings);
	ExecDropSingleTupleTableSlot(row);
	heap_endscan(scan);
	table_close(table, AccessShareLock);
	return findings;
}

/* ---- writing, in a worker ---- */

static void insert_marks(void *arg)
{
	const Marks *marks = arg;

	for (const Mark *mark = marks->items; mark < marks->items + marks->count; mark++)
		internal_run("INSERT INTO nodedb.ctid_marks VALUES ($1, $2, $3, $4, now())"
					 " ON CONFLICT DO NOTHING",
					 ARGUMENTS(ARGUMENT_OID(mark->row_type), ARGUMENT_TEXT(mark->table_name),
							   ARGUMENT_INT4(mark->node), ARGUMENT_INT8(mark->version)));
	/* The table of a newer mark may belong to a transaction that is still open. */
	internal_run(
		"DELETE FROM nodedb.ctid_marks WHERE table_name = '' AND marked_at < now() -"
		" interval '1 day' AND NOT EXISTS (SELECT FROM pg_catalog.pg_type WHERE oid = row_type)",
		NULL);
}

static void delete_marks(void *arg)
{
	const Marks *marks = arg;

	for (const Mark *mark = marks->items; mark < marks->items + marks->count; mark++)
		internal_run("DELETE FROM nodedb.ctid_marks"
					 " WHERE row_type = $1 OR table_name = nullif($2, '')",
					 ARGUMENTS(ARGUMENT_OID(mark->row_type), ARGUMENT_TEXT(mark->table_name)));
}

static void run_insertion(void *marks)
{
	session_internal(insert_marks, marks);
}

static void run_deletion(void *marks)
{
	read_know_schema(); /* and so all marks, which are in the same group */
	session_internal(delete_marks, marks);
}

/* The client would take an unknown outcome for that of its own transaction. */
static void call_in_worker(void (*function)(void *marks), Marks *marks, Size size)
{
	PG_TRY();
	{
		databases_run(MyDatabaseId, function, marks, size);
	}
	PG_CATCH();
	{
		if (geterrcode() == ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN)
			(void) errcode(ERRCODE_CANNOT_CONNECT_NOW);
		PG_RE_THROW();
	}
	PG_END_TRY();
}

static void run_worker(void (*function)(void *marks), const List *relids)
{
	Size size = offsetof(Marks, items) + list_length(relids) * sizeof(Mark);
	Marks *marks = palloc0(size);
	const ListCell *cell;

	foreach (cell, relids)
		marks->items[marks->count++] = describe_copy(lfirst_oid(cell));
	if (marks->count > 0)
		call_in_worker(function, marks, size);
	pfree(marks);
}

static void add_missing_marks(const List *findings)
{
	List *relids = NIL;
	const ListCell *cell;

	foreach (cell, findings)
		if (!((const Finding *) lfirst(cell))->is_marked)
			relids = lappend_oid(relids, ((const Finding *) lfirst(cell))->relid);
	run_worker(run_insertion, relids);
}

/* ---- the session ---- */

bool tid_marks_apply_to(Oid relid)
{
	return nodedb_relid_is_distributed(relid) || get_rel_relkind(relid) == RELKIND_MATVIEW;
}

void tid_marks_set(const List *relids)
{
	if (tid_marks_are_kept())
		add_missing_marks(read_marks(relids));
}

static void refuse_remote_tables(const List *relids)
{
	const ListCell *cell;

	foreach (cell, relids)
		if (replicas_group_is_remote(placement_group(lfirst_oid(cell))))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("a ctid of table \"%s\" may come from another node",
							get_rel_name(lfirst_oid(cell))),
					 errdetail("This node does not store the table, and each of its replicas has "
							   "its own ctids."),
					 errhint("Select the ctids FOR UPDATE in the transaction that uses them, "
							 "identify the rows by a key, or use a node that holds the table.")));
}

static char *describe_other(const Finding *finding)
{
	if (finding->other_node < 0 || finding->own.node < 0)
		return "before its shards changed";
	if (finding->other_node == REMOTE_NODE)
		return "through a node that does not store it";
	if (finding->other_node == finding->own.node)
		return "before it was rewritten, moved or rebuilt on this node";
	return psprintf("on node %d", finding->other_node);
}

static void refuse_other_copies(const List *findings)
{
	const ListCell *cell;

	foreach (cell, findings)
	{
		const Finding *finding = lfirst(cell);

		if (finding->has_other)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("a ctid of table \"%s\" may come from another node",
							get_rel_name(finding->relid)),
					 errdetail("Each node has its own ctids and pages, and a client has used those "
							   "of this table %s.",
							   describe_other(finding)),
					 errhint("Select the ctids FOR UPDATE in the transaction that uses them, or "
							 "identify the "
							 "rows by a key. To start over on this node, when no client has kept "
							 "earlier ctids, call nodedb.reset_ctids(%s).",
							 quote_literal_cstr(relation_qualified_name(finding->relid)))));
	}
}

void tid_marks_claim(const List *relids)
{
	List *findings;

	refuse_remote_tables(relids);
	if (!tid_marks_are_kept())
		return;
	read_know_schema();
	findings = read_marks(relids);
	refuse_other_copies(findings);
	add_missing_marks(findings);
	/* Two nodes may have claimed a table at once. */
	refuse_other_copies(read_marks(relids));
}

PG_FUNCTION_INFO_V1(nodedb_reset_ctids);
Datum nodedb_reset_ctids(PG_FUNCTION_ARGS)
{
	Oid table = PG_GETARG_OID(0);
	List *relids = NIL;
	const ListCell *cell;

	if (!object_ownercheck(RelationRelationId, table, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, get_rel_name(table));
	foreach (cell, find_all_inheritors(table, AccessShareLock, NULL))
		if (tid_marks_apply_to(lfirst_oid(cell)))
			relids = lappend_oid(relids, lfirst_oid(cell));
	run_worker(run_deletion, add_sharded_tables(relids));
	PG_RETURN_VOID();
}
