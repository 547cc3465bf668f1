/*
 * moved_rows.c: postpones the foreign key checks of rows that change shards (moved_rows.h).
 *
 * PostgreSQL checks a moved row like a new one, even if its reference is unchanged. That would fail
 * if the statement has also changed the parent's key, and the ON UPDATE action is still queued.
 *
 * Invariants:
 * 1. No check is omitted. Each runs before the ExecutorFinish() that has fired it returns.
 * 2. Only the statement's own events are postponed. Their relations, triggers and slots belong to
 *    its executor state, and no rollback can remove their rows without ending the statement.
 */
#include "moved_rows.h"

#include "keys.h"

#include "scale/remote/parents.h"
#include "shard_tree.h"

#include "access/tableam.h"
#include "catalog/pg_constraint.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct Check
{
	Relation shard;
	Trigger *trigger;
	TupleTableSlot *slot;
	ItemPointerData tid;
} Check;

typedef struct Statement
{
	MemoryContext memory;
	List *checks;
} Statement;

static Statement *finishing;
static bool
	may_cascade; /* a shard that has lost a row or a key has a foreign key with an ON UPDATE action */

static bool changes_referencing_rows(Oid constraint)
{
	HeapTuple row = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
	char action;

	if (!HeapTupleIsValid(row))
		return false;
	action = ((Form_pg_constraint) GETSTRUCT(row))->confupdtype;
	ReleaseSysCache(row);
	return action == FKCONSTR_ACTION_CASCADE || action == FKCONSTR_ACTION_SETNULL ||
		   action == FKCONSTR_ACTION_SETDEFAULT;
}

/* Both tables of a foreign key have its triggers. */
void moved_rows_note_removal(Relation rel)
{
	const TriggerDesc *triggers = rel->trigdesc;

	for (int i = 0; !may_cascade && triggers != NULL && i < triggers->numtriggers; i++)
		may_cascade = triggers->triggers[i].tgisinternal &&
					  changes_referencing_rows(triggers->triggers[i].tgconstraint) &&
					  OidIsValid(shard_tree_identify(RelationGetRelid(rel)).table);
}

void moved_rows_forget(void)
{
	may_cascade = false;
}

Datum moved_rows_check_insert(PG_FUNCTION_ARGS)
{
	const TriggerData *event = (TriggerData *) fcinfo->context;
	MemoryContext caller;
	Check *check;

	if (finishing == NULL || !may_cascade || !CALLED_AS_TRIGGER(fcinfo) ||
		!event->tg_trigger->tgisinternal || !event->tg_trigger->tgisclone ||
		event->tg_trigslot->tts_mcxt != finishing->memory)
		return parents_check_insert(fcinfo);
	caller = MemoryContextSwitchTo(finishing->memory);
	check = palloc(sizeof(Check));
	*check = (Check){event->tg_relation, event->tg_trigger, event->tg_trigslot,
					 event->tg_trigslot->tts_tid};
	finishing->checks = lappend(finishing->checks, check);
	MemoryContextSwitchTo(caller);
	return PointerGetDatum(NULL);
}

/* A version that an action has replaced passes. That update has had its own check. */
static void run_check(Check *check)
{
	LOCAL_FCINFO(call, 0);
	TriggerData event = {.type = T_TriggerData,
						 .tg_event = TRIGGER_EVENT_INSERT | TRIGGER_EVENT_ROW,
						 .tg_relation = check->shard,
						 .tg_trigger = check->trigger,
						 .tg_trigslot = check->slot};

	if (!table_tuple_fetch_row_version(check->shard, &check->tid, SnapshotAny, check->slot))
		elog(ERROR, "could not fetch a moved row to check its foreign key");
	event.tg_trigtuple = ExecFetchSlotHeapTuple(check->slot, false, NULL);
	InitFunctionCallInfoData(*call, NULL, 0, InvalidOid, (Node *) &event, NULL);
	(void) parents_check_insert(call);
	ExecClearTuple(check->slot);
}

static void finish_statement(QueryDesc *query, const ExecutorCall *call)
{
	Statement statement = {query->estate->es_query_cxt, NIL};
	Statement *outer = finishing;
	ListCell *cell;

	finishing = &statement;
	PG_TRY();
	{
		executor_next(query, call);
	}
	PG_FINALLY();
	{
		finishing = outer;
	}
	PG_END_TRY();
	foreach (cell, statement.checks)
	{
		MemoryContext caller = MemoryContextSwitchTo(GetPerTupleMemoryContext(query->estate));

		CHECK_FOR_INTERRUPTS();
		run_check(lfirst(cell));
		MemoryContextReset(MemoryContextSwitchTo(caller));
	}
}

void moved_rows_executor(QueryDesc *query, const ExecutorCall *call)
{
	const Plan *plan = query->plannedstmt->planTree;
	bool changes_rows = (query->operation != CMD_SELECT && query->operation != CMD_INSERT) ||
						(IsA(plan, ModifyTable) &&
						 ((const ModifyTable *) plan)->onConflictAction == ONCONFLICT_UPDATE);

	/* The first row may move only in ExecutorFinish(), by a cascade or a WITH query. */
	if (call->phase == EXECUTOR_FINISH && (changes_rows || query->plannedstmt->hasModifyingCTE))
		finish_statement(query, call);
	else
		executor_next(query, call);
}
