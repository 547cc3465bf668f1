/*
 * vote.h: a node asks all nodes what they have in one range, and learns whether a majority of the
 * voters agrees with it. The repair worker uses this (operate/repair/README.md).
 *
 * Invariants:
 * 1. All answers of a vote are read at the same position of the log.
 * 2. Rows are returned only if a majority of the voters has exactly those rows at that position.
 */
#ifndef NODEDB_VOTE_H
#define NODEDB_VOTE_H

#include "operate/compare/compare.h"

/*
 * The first byte of a list. Then follow, for each row, its digest (8 bytes) and, in the list of the
 * source, the length of its values (4 bytes) and the values (content_append()). Numbers are in
 * network byte order. An unreadable row has the digest 0.
 */
#define VOTE_LIST_FORMAT 1

/* What a repair records in nodedb.repairs after VOTE_NO_MAJORITY. */
#define VOTE_NO_MAJORITY_ERROR "no majority of the voters has the same rows"

typedef enum VoteResult
{
	VOTE_AGREES,	  /* this node is part of a majority */
	VOTE_DIFFERS,	  /* there is a majority without this node */
	VOTE_NO_MAJORITY, /* the nodes disagree, or too few answer */
	VOTE_MISSED		  /* this node did not get to read the range */
} VoteResult;

typedef struct Vote
{
	/* Input. Without a source, the nodes stop after about 256 kB of rows with a primary key. */
	CompareRange range;
	int32 source;		  /* the node that should send its rows, or 0 */
	bool suspects_others; /* this node has not lost a vote on the table */

	/* Output, in the caller's memory context. */
	VoteResult result;
	int32 majority_node; /* a member of the majority */
	bool is_alone;		 /* the majority has only one member */
	bool stopped;		 /* the majority stopped before the end of the range */
	Datum stopped_at;	 /* the last key that it read */
	char *read_error;	 /* of this node, or NULL */
	bytea *own_digests;	 /* with a source; NULL if this node could not scan the range */
	bytea *source_rows;	 /* NULL unless the source is part of the majority */
} Vote;

/* FROM and WHERE clauses for the differing ranges that no repair or vote has closed. */
#define UNREPAIRED_RANGES                                                                          \
	" FROM nodedb.differing_ranges d LEFT JOIN nodedb.repairs r USING (node_id, schema,"           \
	" table_name) WHERE d.number > coalesce(r.number, 0)"

/* Hold a vote, and repeat it a few times if answers are missing. Call outside a transaction. */
extern void vote_hold(Vote *vote);

/* ---- inside this folder ---- */

/* Votes share the reader's turns with the steps of a round. This bit tells them apart. */
#define VOTE_TURN (UINT64CONST(1) << 63)

/* An SQL query for the nodes that hold the range's table, and whether each of them votes. */
extern const char *vote_holders_query(const CompareRange *range);
/* vote.c: the applier has inserted or changed a row of nodedb.votes. */
extern void vote_row_applied(TupleTableSlot *row);
/* vote_answer.c: the reader reads the range of a vote and commits its answer. */
extern void vote_answer(uint64 turn, MemoryContext context);

/* Columns of nodedb.votes. */
#define VOTE_COLUMN_ASKED_BY 1
#define VOTE_COLUMN_NUMBER 2
#define VOTE_COLUMN_SCHEMA 3
#define VOTE_COLUMN_TABLE 4
#define VOTE_COLUMN_AFTER 5
#define VOTE_COLUMN_UP_TO 6
#define VOTE_COLUMN_SOURCE 7
#define VOTE_COLUMN_READING 8

static inline uint64 vote_turn(int32 asked_by, int64 number)
{
	return VOTE_TURN | (uint64) asked_by << 32 | (uint32) number;
}

#endif
