/*
 * copy_line.c: which line of COPY FROM a row has come from (copy_line.h).
 *
 * Invariant: no row's place or value depends on a line number.
 */
#include "copy_line.h"

#include "commands/copyfrom_internal.h"

#define BUFFERED_ROWS_MAX 1000

/* The layout of PostgreSQL's private CopyMultiInsertBuffer, which is checked before each use. */
typedef struct CopyBuffer
{
	TupleTableSlot *slots[BUFFERED_ROWS_MAX];
	ResultRelInfo *target;
	BulkInsertState state;
	int count;
	uint64 numbers[BUFFERED_ROWS_MAX];
} CopyBuffer;

/* A function that COPY calls has an error context of its own. */
CopyFromState copy_line_calling_copy(void)
{
	const ErrorContextCallback *top = error_context_stack;

	return top != NULL && top->callback == CopyFromErrorCallback ? top->arg : NULL;
}

/* This runs just before COPY's own callback. */
static void set_line(void *arg)
{
	const CopyLines *lines = arg;

	if (lines->row >= 0)
		((CopyFromState) lines->context.previous->arg)->cur_lineno = lines->numbers[lines->row];
}

static CopyLines *current_lines(void)
{
	const ErrorContextCallback *top = error_context_stack;

	return top != NULL && top->callback == set_line ? top->arg : NULL;
}

void copy_lines_begin(CopyLines *lines, TupleTableSlot **slots, int count, BulkInsertState state)
{
	const CopyBuffer *buffer = (const CopyBuffer *) slots;
	CopyFromState copy = copy_line_calling_copy();

	*lines = (CopyLines){{error_context_stack, set_line, lines}, .count = count, .row = -1};
	if (copy == NULL || copy->line_buf_valid || buffer->state != state || buffer->count != count)
		return;
	lines->numbers = buffer->numbers;
	error_context_stack = &lines->context;
}

void copy_lines_end(const CopyLines *lines)
{
	error_context_stack = lines->context.previous;
}

void copy_lines_select(int row)
{
	CopyLines *lines = current_lines();

	if (lines != NULL)
		lines->row = row < lines->count ? row : -1;
}

uint64 copy_line_current(void)
{
	const CopyLines *lines = current_lines();
	CopyFromState copy = copy_line_calling_copy();

	if (lines != NULL)
		return lines->row >= 0 ? lines->numbers[lines->row] : 0;
	return copy != NULL ? copy->cur_lineno : 0;
}
