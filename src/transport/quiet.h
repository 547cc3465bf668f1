/*
 * quiet.h: limits log messages to one per address and reason in each interval.
 */
#ifndef ND_QUIET_H
#define ND_QUIET_H

#include "../core/base/base.h"

#define QUIET_MS 10000
#define QUIET_KEPT 64

typedef struct Quiet
{
	struct
	{
		uint64_t hash; /* of address and text; 0: free */
		int64_t at;
	} said[QUIET_KEPT];
} Quiet;

/*
 * Return true, and record the message, unless it or QUIET_KEPT other messages were logged within the
 * last QUIET_MS.
 */
bool quiet_worth_saying(Quiet *quiet, const char *address, const char *text, int64_t now_ms);

#endif
