/*
 * quiet.c: suppresses repeated log messages (quiet.h).
 */
#include "quiet.h"

#include <string.h>

bool quiet_worth_saying(Quiet *quiet, const char *address, const char *text, int64_t now_ms)
{
	uint64_t hash = nd_checksum(text, strlen(text), nd_checksum(address, strlen(address), 0)) | 1;
	size_t place = 0;

	for (size_t i = 0; i < QUIET_KEPT; i++)
	{
		if (quiet->said[i].hash == hash)
		{
			place = i;
			break;
		}
		if (quiet->said[i].at < quiet->said[place].at)
			place = i;
	}
	/* If all places hold recent messages, a caller is varying them to flood the log. */
	if (quiet->said[place].hash != 0 && now_ms - quiet->said[place].at < QUIET_MS)
		return false;
	quiet->said[place].hash = hash;
	quiet->said[place].at = now_ms;
	return true;
}
