/*
 * process_mode.c: the flags of process_mode.h.
 */
#include "process_mode.h"

bool apply_active = false;
bool apply_ahead = false;
bool apply_prepares = false;
bool apply_alone = false;
bool apply_can_ask_alone = false;
bool apply_asked_alone = false;

static bool is_temporary = false; /* apply_active is set only for a call */

bool apply_mode_begin(void)
{
	bool was_active = apply_active;

	is_temporary = is_temporary || !was_active;
	apply_active = true;
	return was_active;
}

void apply_mode_end(bool was_active)
{
	is_temporary = is_temporary && was_active;
	apply_active = was_active;
}

void apply_mode_at_exit(void)
{
	if (is_temporary)
		apply_mode_end(false);
}

void apply_ask_alone(void)
{
	apply_asked_alone = true;
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("this entry must be applied in a transaction of its own")));
}
