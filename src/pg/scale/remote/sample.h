/*
 * sample.h: draws a random sample of a table's rows, here or on a replica.
 *
 * The cost depends on the size of the sample, and not on that of the table.
 */
#ifndef NODEDB_REMOTE_SAMPLE_H
#define NODEDB_REMOTE_SAMPLE_H

#include "nodedb.h"

#include "access/htup.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

typedef struct Sample
{
	HeapTuple *rows; /* in the table's physical order */
	int count;
	double total_rows; /* an estimate for the whole table */
} Sample;

/* Draw at most `wanted` rows, and fewer if they are very wide. The table may be remote. */
extern Sample sample_draw(Relation rel, int wanted);
/* The replica's side of sample_draw(). */
extern void sample_serve(Relation rel, StringInfo request, StringInfo reply);

#endif
