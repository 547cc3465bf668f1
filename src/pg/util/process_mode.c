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

void apply_ask_alone(void)
{
	apply_asked_alone = true;
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("this entry must be applied in a transaction of its own")));
}
