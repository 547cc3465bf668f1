/*
 * lsn_map.c: what lsn_map.h says.
 */
#include "lsn_map.h"

void lsn_map_note(Places *p, uint64 entry, XLogRecPtr lsn)
{
	if (p->n == PLACES_MAX)
	{
		p->n /= 2;
		for (int i = 0; i < p->n; i++)
			p->at[i] = p->at[2 * i];
	}
	p->at[p->n++] = (Place){entry, lsn};
}

XLogRecPtr lsn_map_find(const Places *p, uint64 entry)
{
	int first = 0;
	int behind = p->n;

	while (first < behind)
	{
		int middle = (first + behind) / 2;

		if (p->at[middle].entry <= entry)
			first = middle + 1;
		else
			behind = middle;
	}
	return first == 0 ? InvalidXLogRecPtr : p->at[first - 1].lsn;
}
