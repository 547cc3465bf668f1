/*
 * command_ids.c: translates between the command IDs of a coordinator and its branch.
 *
 * Rows carry the coordinator's command IDs, so that its snapshots see the right ones. A schema
 * change also runs commands in the branch, and may use more IDs than at the coordinator. From then
 * on the coordinator's IDs are shifted. A read can advance the branch's ID too. That also needs a
 * shift, because heap stores TOAST values under the branch's ID.
 *
 * Invariant: the translation preserves order, and the coordinator's later commands see everything
 * that the branch has done by itself.
 */
#include "request.h"

#include "access/xact.h"
#include "utils/memutils.h"

typedef struct Shift
{
	CommandId from; /* the coordinator's first ID that it applies to */
	CommandId by;
} Shift;

static List *shifts; /* later ones take precedence; in TopTransactionContext */

CommandId command_id_here(CommandId coordinator)
{
	if (coordinator == InvalidCommandId)
		return coordinator;
	for (int i = list_length(shifts) - 1; i >= 0; i--)
	{
		const Shift *shift = list_nth(shifts, i);

		if (coordinator >= shift->from)
			return coordinator + shift->by;
	}
	return coordinator;
}

CommandId command_id_there(CommandId here)
{
	if (here == InvalidCommandId)
		return here;
	for (int i = list_length(shifts) - 1; i >= 0; i--)
	{
		const Shift *shift = list_nth(shifts, i);

		if (here >= shift->from + shift->by)
			return here - shift->by;
	}
	return here;
}

void command_ids_before(CommandId coordinator)
{
	CommandId wanted = command_id_here(coordinator);

	while (GetCurrentCommandId(false) < wanted)
	{
		(void) GetCurrentCommandId(true);
		CommandCounterIncrement();
	}
}

static void add_shift(CommandId coordinator, CommandId here)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Shift *shift = palloc(sizeof(Shift));

	*shift = (Shift){coordinator, here - coordinator};
	shifts = lappend(shifts, shift);
	MemoryContextSwitchTo(caller);
}

void command_ids_after(CommandId coordinator)
{
	CommandCounterIncrement();
	if (GetCurrentCommandId(false) > command_id_here(coordinator))
		add_shift(coordinator, GetCurrentCommandId(false));
}

void command_ids_after_read(CommandId coordinator)
{
	CommandId next = coordinator + 1;
	Shift *last = shifts != NIL ? llast(shifts) : NULL;

	if (GetCurrentCommandId(false) < command_id_here(next))
		return;
	/* No row has the next ID yet, so the shift of this command's last read can be replaced. */
	if (last != NULL && last->from == next)
		last->by = GetCurrentCommandId(false) + 1 - next;
	else
		add_shift(next, GetCurrentCommandId(false) + 1);
}

void command_ids_forget(void)
{
	shifts = NIL;
}
