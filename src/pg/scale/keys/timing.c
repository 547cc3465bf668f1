/*
 * timing.c: tells whether a deferrable global key is deferred at the moment (timing.h).
 */
#include "timing.h"

#include "access/htup_details.h"
#include "catalog/dependency.h"
#include "catalog/pg_constraint.h"
#include "commands/trigger.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

typedef struct Timing
{
	struct Timing *earlier;
	SubTransactionId subtransaction;
	const ConstraintsSetStmt *command;
} Timing;

static Timing *latest; /* in TopTransactionContext */

void key_timing_set(const ConstraintsSetStmt *command)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Timing *timing = palloc(sizeof(Timing));

	*timing = (Timing){latest, GetCurrentSubTransactionId(), copyObjectImpl(command)};
	latest = timing;
	MemoryContextSwitchTo(caller);
}

void key_timing_roll_back(SubTransactionId subtransaction)
{
	while (latest != NULL && latest->subtransaction >= subtransaction)
		latest = latest->earlier;
}

static Form_pg_constraint read_constraint(Oid constraint)
{
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));

	return HeapTupleIsValid(row) ? (Form_pg_constraint) GETSTRUCT(row) : NULL;
}

static bool names_constraint(const ConstraintsSetStmt *command, Form_pg_constraint constraint)
{
	ListCell *cell;

	for (; constraint != NULL; constraint = read_constraint(constraint->conparentid))
		foreach (cell, command->constraints)
		{
			const RangeVar *name = lfirst(cell);

			if (strcmp(name->relname, NameStr(constraint->conname)) == 0 &&
				(name->schemaname == NULL ||
				 strcmp(name->schemaname, get_namespace_name(constraint->connamespace)) == 0))
				return true;
		}
	return command->constraints == NIL;
}

bool key_timing_is_deferred(const GlobalKey *key)
{
	Form_pg_constraint constraint =
		key->is_deferrable ? read_constraint(get_index_constraint(key->index)) : NULL;

	if (constraint == NULL)
		return false;
	for (const Timing *timing = latest; timing != NULL; timing = timing->earlier)
		if (names_constraint(timing->command, constraint))
			return timing->command->deferred;
	return constraint->condeferred;
}

bool key_timing_is_checked(Relation shard, const ShardKey *part)
{
	const TriggerDesc *triggers = part->key->is_deferrable ? shard->trigdesc : NULL;
	char silent = SessionReplicationRole == SESSION_REPLICATION_ROLE_REPLICA
					  ? TRIGGER_FIRES_ON_ORIGIN
					  : TRIGGER_FIRES_ON_REPLICA;

	for (int i = 0; triggers != NULL && i < triggers->numtriggers; i++)
	{
		const Trigger *trigger = &triggers->triggers[i];

		if (trigger->tgfoid == F_UNIQUE_KEY_RECHECK &&
			trigger->tgconstrindid == part->index->indexoid)
			return trigger->tgenabled != TRIGGER_DISABLED && trigger->tgenabled != silent;
	}
	return true;
}
