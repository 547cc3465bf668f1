/*
 * names.c: discards the holder's lease of a sequence that is dropped or gets another name.
 *
 * The holder finds its leases by name, and the name may later belong to another sequence. This runs
 * on every node, in sessions and in appliers.
 *
 * Invariant: the leases are discarded in the COMMIT callback, and therefore in log order. The object
 * access hook is too early, because an applier starts its work before earlier leases have committed.
 */
#include "sequence_internal.h"

#include "transaction_end.h"

#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* The name that an object had before this transaction altered or dropped it. */
typedef struct FormerName
{
	Oid object;
	SequenceName sequence; /* its name is empty if the object is a schema */
	bool changed;		   /* set at pre-commit */
} FormerName;

static List *former_names = NIL; /* in TopTransactionContext */

void names_note(Oid object, const char *schema, const char *name)
{
	SequenceName sequence = holder_name(schema, name);
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);
	FormerName *former = palloc(sizeof(FormerName));

	*former = (FormerName){object, sequence, true};
	former_names = lappend(former_names, former);
	MemoryContextSwitchTo(old);
}

static bool is_schema(const FormerName *former)
{
	return former->sequence.name[0] == '\0';
}

bool names_reused(Oid oid, const SequenceName *sequence)
{
	ListCell *lc;

	foreach (lc, former_names)
	{
		const FormerName *former = lfirst(lc);

		if (strcmp(former->sequence.schema, sequence->schema) == 0 &&
			(is_schema(former) ||
			 (former->object != oid && strcmp(former->sequence.name, sequence->name) == 0)))
			return true;
	}
	return false;
}

/* A command such as ALTER ... OWNER TO keeps the name, and must not cause a gap. */
static bool has_changed(const FormerName *former)
{
	Oid namespace = is_schema(former) ? former->object : get_rel_namespace(former->object);
	const char *schema = get_namespace_name(namespace);
	const char *name = is_schema(former) ? "" : get_rel_name(former->object);

	return schema == NULL || name == NULL || strcmp(schema, former->sequence.schema) != 0 ||
		   strcmp(name, former->sequence.name) != 0;
}

void sequence_names_at_xact(XactEvent event)
{
	ListCell *lc;

	if (former_names != NIL && event == XACT_EVENT_PRE_COMMIT)
		CommandCounterIncrement();
	foreach (lc, former_names)
	{
		FormerName *former = lfirst(lc);

		if (event == XACT_EVENT_PRE_COMMIT)
			former->changed = has_changed(former);
		else if (event == XACT_EVENT_COMMIT && former->changed && is_schema(former))
			holder_forget_all(former->sequence.database, former->sequence.schema);
		else if (event == XACT_EVENT_COMMIT && former->changed)
			holder_forget(&former->sequence);
	}
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		former_names = NIL;
}
