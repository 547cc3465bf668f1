/*
 * sequence_use.c: notes whether a statement has first read or advanced a sequence (sequence_use.h).
 *
 * Invariant: reading a sequence for which there is no room counts as a replaced input.
 */
#include "sequence_use.h"

#define SEQUENCES_MAX 32

typedef struct FirstUse
{
	Oid sequence;
	bool is_read;
} FirstUse;

static FirstUse uses[SEQUENCES_MAX];
static int use_count;
static bool has_replaced_input;

static void note_use(Oid sequence, bool is_read)
{
	for (int i = 0; i < use_count; i++)
		if (uses[i].sequence == sequence)
		{
			has_replaced_input |= uses[i].is_read && !is_read;
			return;
		}
	if (use_count < SEQUENCES_MAX)
		uses[use_count++] = (FirstUse){sequence, is_read};
	else
		has_replaced_input |= is_read;
}

void sequence_use_reset(void)
{
	use_count = 0;
	has_replaced_input = false;
}

void sequence_use_note_nextval(Oid sequence)
{
	note_use(InvalidOid, false);
	note_use(sequence, false);
}

void sequence_use_note_currval(Oid sequence)
{
	note_use(sequence, true);
}

bool sequence_use_has_replaced_input(void)
{
	return has_replaced_input;
}
