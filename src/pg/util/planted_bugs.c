/*
 * planted_bugs.c: the variables that select a planted bug (planted_bugs.h).
 */
#include "planted_bugs.h"

int apply_bug;
int apply_failing_insertion;
int read_bug;
int remote_bug;
int skipped_locks_percent;
