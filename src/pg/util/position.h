/*
 * position.h: positions that consumers are told, and send back when they connect.
 *
 * A consumer keeps an LSN, and PostgreSQL begins behind the later one of it and what the slot has. On
 * another node the same LSN is another place: everything up to there would be skipped, without an
 * error. So what a consumer is told says what it is.
 *
 *   remainder of 8   the position is
 *   0                of a node, nobody says of which: as PostgreSQL gives it
 *   1 to 6           of the node with this remainder of 32
 *   7                of the log, the same on all nodes
 *
 * Of a node: ends of WAL records are multiples of 8, and a commit's record has 40 bytes or more. So each
 * number in the 32 below the end of a commit says the same as the end itself: this commit and none behind
 * it. One of them has the node's remainder.
 *
 * Of the log: an entry of the default data group has eight positions, of which the last one stands for all
 * that is committed up to it, and the others for what comes before.
 *
 * Invariant: a position is never above the LSN that it stands for on any node (wal_mark.c). So PostgreSQL,
 * which compares them, keeps or sends too much rather than too little.
 */
#ifndef NODEDB_POSITION_H
#define NODEDB_POSITION_H

#include "nodedb.h"

#include "access/xlogdefs.h"

/* ---- of a node ---- */

#define POSITION_STEP 32
#define POSITION_NODES 24 /* that have remainders of their own */

static inline uint32 position_remainder(uint64 node)
{
	uint32 place = (node - 1) % POSITION_NODES;

	return place / 6 * 8 + place % 6 + 1;
}

/* The last one of the node that is not above this LSN. It never falls when the LSN rises. */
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

/* An LSN that this position was made of, or behind it, but before the end of the next commit. */
static inline XLogRecPtr position_lsn(XLogRecPtr position)
{
	return (position + POSITION_STEP - 1) / 8 * 8;
}

/* ---- of the log ---- */

#define POSITION_ENTRY 64 /* of one entry to that of the next */

/* Changes have the places in between, in turn: consumers that stop inside of a transaction tell them apart. */
typedef enum PositionPlace
{
	POSITION_BEGINNING, /* where a slot begins that has the entry, and may have earlier ones */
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

static inline bool position_is_beginning(XLogRecPtr position)
{
	return position_says_log(position) && position % POSITION_ENTRY / 8 == POSITION_BEGINNING;
}

/* All entries up to this one are done; 0: none. */
static inline uint64 position_entry(XLogRecPtr position)
{
	uint64 next = (position + 1) / POSITION_ENTRY;

	return next == 0 ? 0 : next - 1;
}

#endif
