/*
 * freshness.c: which read rounds a replica has caught up with (freshness.h).
 */
#include "freshness.h"

static void consider(FreshMark *best, const FreshMark *mark, uint64_t shown)
{
	if (mark->index <= shown && mark->since_us > best->since_us)
		*best = *mark;
}

FreshMark freshness_of(const Freshness *f, uint64_t shown)
{
	FreshMark best = {0, 0};

	consider(&best, &f->newest, shown);
	consider(&best, &f->awaited, shown);
	consider(&best, &f->shown, shown);
	return best;
}

void freshness_round(Freshness *f, uint64_t index, uint64_t since_us, uint64_t shown)
{
	FreshMark mark = {index, since_us};

	/* Rounds can complete out of order. */
	if (since_us <= f->newest.since_us)
		return;
	f->shown = freshness_of(f, shown);
	if (f->awaited.index <= shown)
		f->awaited = mark;
	f->newest = mark;
}
