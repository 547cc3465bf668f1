/*
 * lsn_map.c: maps log entries to LSNs in this node's WAL (lsn_map.h).
 */
#include "lsn_map.h"

void lsn_map_note(LsnMap *p, uint64 entry, XLogRecPtr lsn)
{
	if (p->n == LSN_MAP_POINTS_MAX)
	{
		p->n /= 2;
		for (int i = 0; i < p->n; i++)
			p->at[i] = p->at[2 * i];
	}
	p->at[p->n++] = (LsnMapPoint){entry, lsn};
}

XLogRecPtr lsn_map_find(const LsnMap *p, uint64 entry)
{
	int first = 0;
	int end = p->n;

	while (first < end)
	{
		int middle = (first + end) / 2;

		if (p->at[middle].entry <= entry)
			first = middle + 1;
		else
			end = middle;
	}
	return first == 0 ? InvalidXLogRecPtr : p->at[first - 1].lsn;
}
