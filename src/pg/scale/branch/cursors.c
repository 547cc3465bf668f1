/*
 * cursors.c: keeps a branch's open scans and fragments, and releases their resources (cursors.h).
 */
#include "cursors.h"

#include "request.h"

#include "scale/remote/protocol.h"
#include "session/session.h"
#include "util/subtransaction.h"

#include "access/xact.h"
#include "utils/memutils.h"
#include "utils/rel.h"

static List *cursors; /* in TopTransactionContext */
static int last_number;

void *cursors_create(Size size)
{
	MemoryContext context =
		AllocSetContextCreate(TopTransactionContext, "nodedb cursor", ALLOCSET_DEFAULT_SIZES);
	BranchCursor *cursor = MemoryContextAllocZero(context, size);
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	last_number = last_number == PG_INT32_MAX ? 1 : last_number + 1;
	cursor->number = last_number;
	cursor->context = context;
	cursor->owner = ResourceOwnerCreate(TopTransactionResourceOwner, "nodedb cursor");
	cursors = lappend(cursors, cursor);
	MemoryContextSwitchTo(caller);
	return cursor;
}

static BranchCursor *find_cursor(int number)
{
	ListCell *cell;

	foreach (cell, cursors)
		if (((BranchCursor *) lfirst(cell))->number == number)
			return lfirst(cell);
	return NULL;
}

void *cursors_find(int number)
{
	BranchCursor *cursor = find_cursor(number);

	if (cursor == NULL)
		ereport(ERROR, (errcode(ERRCODE_INVALID_CURSOR_STATE),
						errmsg("the scan was ended by an earlier error or rollback")));
	return cursor;
}

/*
 * The resources are released as by an abort, which also works for a cursor that an error has
 * interrupted. An index scan's end would only mark dead entries.
 */
static void close_cursor(BranchCursor *cursor)
{
	ResourceOwnerRelease(cursor->owner, RESOURCE_RELEASE_BEFORE_LOCKS, false, false);
	ResourceOwnerRelease(cursor->owner, RESOURCE_RELEASE_LOCKS, false, false);
	ResourceOwnerRelease(cursor->owner, RESOURCE_RELEASE_AFTER_LOCKS, false, false);
	ResourceOwnerDelete(cursor->owner);
	cursors = list_delete_ptr(cursors, cursor);
	MemoryContextDelete(cursor->context);
}

bool cursors_any_is_open(void)
{
	return cursors != NIL;
}

void cursors_close(int number)
{
	BranchCursor *cursor = find_cursor(number);

	if (cursor != NULL)
		close_cursor(cursor);
	while (number == ALL_CURSORS && cursors != NIL)
		close_cursor(llast(cursors));
}

typedef struct ReadAhead
{
	BranchCursor *cursor;
	void (*read)(void *arg);
	void *arg;
	StringInfo error;
} ReadAhead;

static void read_as_cursor(void *arg)
{
	ReadAhead *ahead = arg;

	CurrentResourceOwner = ahead->cursor->owner;
	ahead->read(ahead->arg);
}

static bool keep_error(void *arg, const ErrorData *error)
{
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	if (category == ERRCODE_OPERATOR_INTERVENTION || category == ERRCODE_TRANSACTION_ROLLBACK ||
		session_is_doomed())
		return false;
	((ReadAhead *) arg)->error = makeStringInfo();
	protocol_put_error(((ReadAhead *) arg)->error, error);
	return true;
}

StringInfo cursors_read_ahead(BranchCursor *cursor, void (*read)(void *arg), void *arg)
{
	ReadAhead ahead = {cursor, read, arg};

	(void) subtransaction_try(read_as_cursor, keep_error, &ahead);
	command_ids_after_read(branch_request.command);
	return ahead.error;
}

static bool uses_relation_of_level(const BranchCursor *cursor)
{
	SubTransactionId level = GetCurrentSubTransactionId();
	ListCell *cell;

	foreach (cell, cursor->relations)
	{
		Relation rel = lfirst(cell);

		if (rel->rd_createSubid >= level || rel->rd_newRelfilelocatorSubid >= level)
			return true;
	}
	return false;
}

void cursors_before_rollback(bool all)
{
	if (all)
		cursors = NIL;
	for (int i = list_length(cursors) - 1; i >= 0; i--)
	{
		BranchCursor *cursor = list_nth(cursors, i);

		/* The coordinator does not know the cursor that an error has interrupted at its start. */
		if (CurrentResourceOwner == cursor->owner)
			CurrentResourceOwner = CurTransactionResourceOwner;
		else if (!uses_relation_of_level(cursor))
			continue;
		close_cursor(cursor);
	}
}
