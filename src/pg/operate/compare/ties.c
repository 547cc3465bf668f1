/*
 * ties.c: finds the tables whose replicas differ, with no majority for either (ties.h).
 *
 * Invariant: a tie ends when a vote has agreed, or when one of the two nodes is leaving or has no
 * ready replica, so a rebuild or a removal can always finish.
 */
#include "operate/compare/ties.h"

#include "internal.h"
#include "operate/compare/vote.h"
#include "shmem.h"
#include "state/member/node_properties.h"
#include "state/replica/replica_status.h"

#include "catalog/pg_type.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

typedef struct Ties
{
	NdNodeId party;
	List *relids;
	MemoryContext context;
} Ties;

/* An unreadable table makes no tie, because it cannot be copied. */
#define OPEN_DIFFERENCES                                                                           \
	" FROM nodedb.differences d WHERE error IS NULL AND number IN (SELECT "                        \
	"d.number" UNREPAIRED_RANGES ")"

/* Removing one of the two nodes ends a tie in favor of the other node's rows. */
static bool is_leaving_peer(Datum node)
{
	const NodeMember *member;
	bool is_leaving;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	member = replica_status_member(DatumGetUInt32(node));
	is_leaving = member != NULL && member->leaving && member->node != nodedb_shared->self;
	LWLockRelease(nodedb_shared->status_lock);
	return is_leaving;
}

/* A third replica that has just returned has not voted yet, so the last vote's failure counts too. */
static bool is_tied(const CompareRange *table, NdNodeId party)
{
	bool isnull;
	uint64 count = internal_read(
		psprintf("WITH h AS (SELECT node_id, connected OR is_self AS can_vote FROM (%s) h"
				 "  WHERE votes AND NOT nodedb.show_witness(node_id))"
				 " SELECT node_id, other_node" OPEN_DIFFERENCES
				 " AND schema = $1 AND table_name = $2 AND $3 IN (0, node_id, other_node)"
				 " AND ARRAY[node_id, other_node] <@ ARRAY(SELECT node_id FROM h)"
				 " AND (NOT EXISTS (SELECT FROM h"
				 "  WHERE can_vote AND node_id NOT IN (d.node_id, d.other_node))"
				 " OR EXISTS (SELECT FROM nodedb.repairs WHERE schema = $1 AND table_name = $2"
				 "  AND error = $4 AND node_id IN (SELECT node_id FROM h)))",
				 vote_holders_query(table)),
		ARGUMENTS(ARGUMENT_TEXT(table->schema), ARGUMENT_TEXT(table->table),
				  ARGUMENT_INT4((int32) party), ARGUMENT_TEXT(VOTE_NO_MAJORITY_ERROR)),
		1);

	for (int column = 1; count > 0 && column <= 2; column++)
		if (is_leaving_peer(internal_value(0, column, &isnull)))
			return false;
	return count > 0;
}

static void find_ties(void *arg)
{
	Ties *ties = arg;
	uint64 count = internal_read("SELECT DISTINCT schema, table_name" OPEN_DIFFERENCES, NULL, 0);
	CompareRange *tables = palloc0(count * sizeof(CompareRange));

	for (uint64 i = 0; i < count; i++)
	{
		strlcpy(tables[i].schema, internal_text(i, 1), NAMEDATALEN);
		strlcpy(tables[i].table, internal_text(i, 2), NAMEDATALEN);
	}
	for (uint64 i = 0; i < count; i++)
	{
		Oid relid = range_table(&tables[i]);

		if (OidIsValid(relid) && is_tied(&tables[i], ties->party))
		{
			MemoryContext old = MemoryContextSwitchTo(ties->context);

			ties->relids = lappend_oid(ties->relids, relid);
			MemoryContextSwitchTo(old);
		}
	}
}

List *ties_list_tables(NdNodeId party)
{
	Ties ties = {party, NIL, CurrentMemoryContext};

	if (findings_may_exist())
		session_internal(find_ties, &ties);
	return ties.relids;
}

void ties_refuse_tables(const List *relids)
{
	ListCell *cell;

	PushActiveSnapshot(GetLatestSnapshot());
	foreach (cell, ties_list_tables(0))
		if (list_member_oid(relids, lfirst_oid(cell)))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("the two replicas of table \"%s\" differ, so rebuild or remove the "
							"wrong one first",
							get_rel_name(lfirst_oid(cell))),
					 errdetail("A copy of the wrong rows would outvote or replace the right ones."),
					 errhint("See nodedb.status().")));
	PopActiveSnapshot();
}

static void refuse_suspect(void *arg)
{
	Oid relid = *(Oid *) arg;

	if (internal_run("SELECT" UNREPAIRED_RANGES " AND r.error IS NULL"
					 " AND (node_id, schema, table_name) = ($1, $2, $3)",
					 ARGUMENTS(ARGUMENT_INT4((int32) nodedb_shared->self),
							   ARGUMENT_TEXT(get_namespace_name(get_rel_namespace(relid))),
							   ARGUMENT_TEXT(get_rel_name(relid)))) > 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("table \"%s\" may be damaged on node %u", get_rel_name(relid),
							   nodedb_shared->self),
						errdetail("The replicas have yet to vote on a difference."),
						errhint("See nodedb.differing_tables.")));
}

void ties_refuse_source(Oid relid)
{
	ties_refuse_tables(list_make1_oid(relid));
	/* No vote is held while the nodes have different versions of the extension. */
	if (findings_may_exist() && node_properties_agree(PROPERTY_EXTENSION))
		session_internal(refuse_suspect, &relid);
}
