/*
 * apply_own.c: the deferred checks of a body that becomes a session's own change (apply.h).
 *
 * Another process has run the statements, and all triggers but the deferred ones. Its queue of
 * events cannot travel: it names rows by their places. So each replayed row is queued for the
 * deferrable triggers of its table, as the executor would. These are checks of foreign keys and of
 * unique and exclusion constraints: one that has run before finds nothing the second time.
 */
#include "apply_internal.h"

#include "commands/trigger.h"

void apply_own_open(ApplyTable *table)
{
	TriggerDesc *triggers = table->result_rel->ri_TrigDesc; /* a copy */

	table->queues = table->own != NULL && triggers != NULL &&
					list_member_oid(table->own->pending, RelationGetRelid(table->rel));
	for (int i = 0; table->queues && i < triggers->numtriggers; i++)
		if (!triggers->triggers[i].tgdeferrable)
			triggers->triggers[i].tgenabled = TRIGGER_DISABLED;
}

void apply_own_queue(ApplyTable *table, ItemPointer old, TupleTableSlot *new, List *doubtful)
{
	if (old == NULL)
		ExecARInsertTriggers(table->estate, table->result_rel, new, doubtful, NULL);
	else if (new == NULL)
		ExecARDeleteTriggers(table->estate, table->result_rel, old, NULL, NULL, false);
	else
		ExecARUpdateTriggers(table->estate, table->result_rel, NULL, NULL, old, NULL, new, doubtful,
							 NULL, false);
}

void apply_own_end(void)
{
	EState *estate = CreateExecutorState();

	AfterTriggerEndQuery(estate);
	ExecResetTupleTable(estate->es_tupleTable, false);
	ExecCloseResultRelations(estate);
	FreeExecutorState(estate);
}
