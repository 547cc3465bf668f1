/*
 * position.h: the positions that logical decoding consumers receive, and send back when they
 * reconnect.
 *
 * A consumer stores an LSN, and PostgreSQL resumes after that LSN or the slot's, whichever is
 * later. On another node the same LSN means a different point in the changes, so changes could be
 * skipped without an error. A position therefore encodes its own kind:
 *
 *   position % 8   meaning
 *   0              a plain LSN from PostgreSQL, of an unknown node
 *   1 to 6         a node position; position % 32 identifies the node
 *   7              a log position, which is the same on all nodes
 *
 * Node positions: WAL records end at multiples of 8, and a commit record has at least 40 bytes.
 * Each of the 32 numbers below the end of a commit therefore means the same as the end itself: this
 * commit, and no later one. One of those numbers has the node's remainder.
 *
 * Log positions: each entry of the default data group has eight positions. The last one stands for
 * everything that is committed up to and including the entry, and the others for earlier points.
 *
 * Invariant: these positions never exceed the LSN that they stand for on any node (wal_mark.c). When
 * PostgreSQL compares the two, it therefore retains or sends too much rather than too little.
 *
 * Row positions: the SQL functions that read a cluster-wide slot number each row of an entry.
 * PostgreSQL never gets such a position, so it can be above all LSNs. A consumer that drops the rows
 * up to its last position can therefore continue from a plain LSN that release 0.6 has returned.
 */
#ifndef NODEDB_POSITION_H
#define NODEDB_POSITION_H

#include "nodedb.h"

#include "access/xlogdefs.h"

/* ---- node positions ---- */

#define POSITION_STEP 32
#define POSITION_NODES 24 /* number of distinct remainders for nodes */

static inline uint32 position_remainder(uint64 node)
{
	uint32 place = (node - 1) % POSITION_NODES;

	return place / 6 * 8 + place % 6 + 1;
}

/* The node's highest position that does not exceed this LSN. It is monotonic in the LSN. */
static inline XLogRecPtr position_of_node(XLogRecPtr lsn, uint64 node)
{
	return lsn < POSITION_STEP ? lsn : lsn - (lsn - position_remainder(node)) % POSITION_STEP;
}

static inline bool position_says_node(XLogRecPtr position)
{
	return position % 8 >= 1 && position % 8 <= 6;
}

static inline bool position_is_of_node(XLogRecPtr position, uint64 node)
{
	return position % POSITION_STEP == position_remainder(node);
}

/* An LSN at or after the one that this position was made from, but before the next commit ends. */
static inline XLogRecPtr position_lsn(XLogRecPtr position)
{
	return (position + POSITION_STEP - 1) / 8 * 8;
}

/* ---- log positions ---- */

#define POSITION_ENTRY 64 /* distance between the positions of consecutive entries */

/*
 * The positions within an entry. Changes use the middle ones in rotation, so that a consumer that
 * stops inside a transaction can distinguish them.
 */
typedef enum PositionPlace
{
	POSITION_BEGINNING, /* start of a slot that has this entry, and perhaps earlier ones */
	POSITION_FIRST_CHANGE,
	POSITION_LAST_CHANGE = 5,
	POSITION_COMMIT,
	POSITION_END
} PositionPlace;

static inline XLogRecPtr position_of_log(uint64 entry, PositionPlace place)
{
	return entry * POSITION_ENTRY + place * 8 + 7;
}

static inline bool position_says_log(XLogRecPtr position)
{
	return position % 8 == 7;
}

/* The protocol tells consumers to report the last byte that they have, plus one. */
static inline bool position_follows_end(XLogRecPtr position)
{
	return position != 0 && position % POSITION_ENTRY == 0;
}

/* Whether it is one more than the position of a commit's start or end. */
static inline bool position_follows_commit(XLogRecPtr position)
{
	return position_says_log(position - 1) &&
		   (position - 1) % POSITION_ENTRY / 8 >= POSITION_COMMIT;
}

static inline bool position_is_beginning(XLogRecPtr position)
{
	return position_says_log(position) && position % POSITION_ENTRY / 8 == POSITION_BEGINNING;
}

/* The last entry that the position covers completely, or 0. */
static inline uint64 position_entry(XLogRecPtr position)
{
	uint64 next = (position + 1) / POSITION_ENTRY;

	return next == 0 ? 0 : next - 1;
}

/* ---- row positions ---- */

#define POSITION_ROWS_START (UINT64CONST(1) << 62)
#define POSITION_ROWS (UINT64CONST(1) << 20) /* distance between consecutive entries */

/* Test this first, because a row position can have any remainder. */
static inline bool position_says_row(XLogRecPtr position)
{
	return position >= POSITION_ROWS_START;
}

/* The rows that do not fit share one position. The next one is the start of the commit. */
static inline XLogRecPtr position_of_row(uint64 entry, uint64 row)
{
	return POSITION_ROWS_START + entry * POSITION_ROWS + Min(row, POSITION_ROWS - 2);
}

/* The position that covers the whole entry. */
static inline XLogRecPtr position_after_rows(uint64 entry)
{
	return position_of_row(entry + 1, 0);
}

/* The last entry that the row position covers completely, or 0. */
static inline uint64 position_entry_of_row(XLogRecPtr position)
{
	uint64 next = (position - POSITION_ROWS_START) / POSITION_ROWS;

	return next == 0 ? 0 : next - 1;
}

#endif
