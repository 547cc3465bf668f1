/*
 * moved_triggers.c: queues the AFTER UPDATE events of rows that change shards (moved_triggers.h).
 *
 * PostgreSQL can queue and fire such an event on the partitioned table, but does so only for foreign
 * keys. For another trigger it builds the event, evaluates the WHEN condition, and then skips it
 * because the table is partitioned. So that condition is replaced with one that queues the event
 * again, on a copy of the table that turns into a plain one between those steps.
 *
 * Invariant: only the statement's own copy of the triggers changes, and never the relation cache.
 */
#include "moved_triggers.h"

#include "catalog/pg_trigger.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "utils/rel.h"

#define HAS_CONDITION "" /* PostgreSQL parses tgqual only if the condition has no state yet */

typedef struct Disguise
{
	ExprState condition;
	FormData_pg_class table;
} Disguise;

typedef struct MovedTrigger
{
	ExprState condition;
	ModifyTableState *modify;
	RowMove move;
	Disguise disguise;
	Trigger triggers[2]; /* the first runs the disguise, and the second is the real one */
	ExprState *conditions[2];
} MovedTrigger;

static Datum show_plain_table(ExprState *state, ExprContext *context, bool *is_null)
{
	((Disguise *) state)->table.relkind = RELKIND_RELATION;
	*is_null = false;
	return BoolGetDatum(false);
}

static Datum queue_event(ExprState *state, ExprContext *context, bool *is_null)
{
	MovedTrigger *moved = (MovedTrigger *) state;
	EState *estate = moved->modify->ps.state;
	/* PostgreSQL 15 finds the updated generated columns by this address, so a copy would not do. */
	ResultRelInfo *root = moved->modify->rootResultRelInfo;
	const ResultRelInfo saved = *root;
	RelationData table = *root->ri_RelationDesc;
	TriggerDesc triggers = {.triggers = moved->triggers,
							.numtriggers = lengthof(moved->triggers),
							.trig_update_after_row = true};
	ItemPointerData old_row;
	RowMove move = moved->move;

	*is_null = false;
	if (move.source == NULL)
		return BoolGetDatum(false); /* the triggers of that shard are disabled */
	moved->move.source = NULL;
	old_row = ExecGetTriggerOldSlot(estate, move.source)->tts_tid;
	memcpy(&moved->disguise.table, table.rd_rel, CLASS_TUPLE_SIZE);
	table.rd_rel = &moved->disguise.table;
	root->ri_RelationDesc = &table;
	root->ri_TrigDesc = &triggers;
	root->ri_TrigWhenExprs = moved->conditions;
	ExecARUpdateTriggers(estate, root, move.source, move.destination, &old_row, NULL, move.new_row,
						 NIL, NULL, true);
	root->ri_RelationDesc = saved.ri_RelationDesc;
	root->ri_TrigDesc = saved.ri_TrigDesc;
	root->ri_TrigWhenExprs = saved.ri_TrigWhenExprs;
	return BoolGetDatum(false);
}

static ExprState make_condition(ExprStateEvalFunc function)
{
	return (ExprState){.type = T_ExprState, .flags = EEO_FLAG_IS_QUAL, .evalfunc = function};
}

static ExprState *replace_condition(ModifyTableState *modify, Trigger *trigger)
{
	MovedTrigger *moved = MemoryContextAlloc(modify->ps.state->es_query_cxt, sizeof(MovedTrigger));

	*moved = (MovedTrigger){.condition = make_condition(queue_event),
							.modify = modify,
							.disguise = {make_condition(show_plain_table)},
							.triggers = {*trigger, *trigger},
							.conditions = {&moved->disguise.condition}};
	trigger->tgqual = moved->triggers[0].tgqual = HAS_CONDITION;
	return &moved->condition;
}

void moved_triggers_expect(ModifyTableState *modify, RowMove move)
{
	const ResultRelInfo *root = modify->rootResultRelInfo;

	for (int i = 0; root->ri_TrigDesc != NULL && i < root->ri_TrigDesc->numtriggers; i++)
	{
		Trigger *trigger = &root->ri_TrigDesc->triggers[i];
		ExprState **condition = &root->ri_TrigWhenExprs[i];

		if (trigger->tgisinternal || !TRIGGER_TYPE_MATCHES(trigger->tgtype, TRIGGER_TYPE_ROW,
														   TRIGGER_TYPE_AFTER, TRIGGER_TYPE_UPDATE))
			continue;
		if (*condition == NULL || (*condition)->evalfunc != queue_event)
			*condition = replace_condition(modify, trigger);
		((MovedTrigger *) *condition)->move = move;
	}
}
