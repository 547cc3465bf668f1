/*
 * upgrade.c: the SQL functions with which "nodedb upgrade" begins, cancels and watches a PostgreSQL
 * major upgrade (state/member/major_upgrade.h).
 */
#include "nodedb.h"

#include "capture/writeset.h"
#include "ddl/ddl.h"
#include "ddl/reserve.h"
#include "ddl/schema_keys.h"
#include "operate/copy/copy.h"
#include "session/session.h"
#include "shmem.h"
#include "state/member/major_upgrade.h"
#include "state/replica/replicas.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "funcapi.h"

PG_FUNCTION_INFO_V1(nodedb_set_upgrade_target);
PG_FUNCTION_INFO_V1(nodedb_show_upgrade);

static bool other_node_may_be_upgraded(void)
{
	bool found = !major_upgrade_is_uniform();

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];

		found |= member->node != nodedb_shared->self && !member->witness &&
				 (member->drained || !nodedb_shared->member_connected[i]);
	}
	LWLockRelease(nodedb_shared->status_lock);
	return found;
}

static void check_change(int current, int wanted)
{
	if (wanted != 0 && wanted <= OWN_MAJOR)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot upgrade from PostgreSQL %d to %d", OWN_MAJOR, wanted)));
	if (wanted != 0 && replicas_are_partial())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot upgrade a cluster that has a replication factor"),
						errhint("Use logical replication, as docs/upgrading.md describes.")));
	if (current != 0 && (current == OWN_MAJOR || other_node_may_be_upgraded()))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot cancel the cluster's upgrade to PostgreSQL %d", current),
						errdetail("A data node runs that version, is drained or is unreachable."),
						errhint("Upgrade the remaining nodes, or resume or remove that node.")));
}

/*
 * A node of scope database that joins after the upgrade can have replayed the old version's schema
 * changes, with other results. So it requests a copy, and is stuck until that arrives.
 */
static void refuse_replayed_history(int target)
{
	if (target == 0 || target > OWN_MAJOR)
		return;
	if (!copy_is_wanted() && copy_stopped(NULL, NULL) == COPY_FAILURE_NONE)
		copy_request(false, false);
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("this node needs a copy, because the cluster's schema is older than "
						   "its upgrade to PostgreSQL %d",
						   target)));
}

/* set_upgrade_target(major int): 0 cancels the upgrade. The other nodes replay the call. */
Datum nodedb_set_upgrade_target(PG_FUNCTION_ARGS)
{
	int wanted = PG_GETARG_INT32(0);

	if (apply_active)
		refuse_replayed_history(wanted);
	else
	{
		session_check_node();
		ddl_reserve_keys(schema_keys_of_cluster());
		if (major_upgrade_target() == wanted)
			PG_RETURN_VOID();
		check_change(major_upgrade_target(), wanted);
		writeset_key(ddl_global_key(), GLOBAL_KEY_ALONE);
		ddl_record_command(
			psprintf("DO 'BEGIN PERFORM nodedb.set_upgrade_target(%d); END'", wanted));
		writeset_command_finished();
	}
	major_upgrade_store_target(wanted);
	PG_RETURN_VOID();
}

/* show_upgrade(OUT target int, OUT is_uniform boolean) */
Datum nodedb_show_upgrade(PG_FUNCTION_ARGS)
{
	Datum values[] = {Int32GetDatum(major_upgrade_target()),
					  BoolGetDatum(major_upgrade_is_uniform())};
	bool nulls[lengthof(values)] = {false};
	TupleDesc desc;

	if (get_call_result_type(fcinfo, NULL, &desc) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	PG_RETURN_DATUM(HeapTupleGetDatum(heap_form_tuple(desc, values, nulls)));
}
