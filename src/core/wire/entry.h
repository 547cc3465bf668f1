/*
 * entry.h: the payload of a data group's DATA entries: what every replica must understand alike.
 *
 *   u8 format (1, with reads 2, MARKER and OUTCOME 3, a TXN or MARKER that honours strikes 4, advisory locks 5)  u8 kind  u16 flags
 *   u32 node  u32 incarnation  u64 counter          transaction id
 *   u64 base                                        index of this group that was applied at the origin at pre-commit
 *   only in format 4 and 5: varint honours, > 0 in format 4
 *   only in format 5: u32 node  u32 incarnation  u64 counter of the lock session, varint number, varint n_locks, then n_locks times { u64 key, u8 mode }   likewise
 *   varint n_keys, then n_keys times { u64 hash, u8 mode }   ascending by (hash, mode), no repeats
 *   only in format 2, 4 and 5: u64 read base, varint n_reads (> 0 in format 2), then n_reads times { u64 hash, u8 mode }   likewise
 *   varint n_chunks, then n_chunks times varint index (ascending, as differences)
 *   rest: body, opaque here (src/pg/capture/writeset.h)
 *
 * Format 6 is a prefix: u8 6, u32 database ID (not 0), then an entry of an older format. TXN, CHUNK and MARKER entries and requests for advisory locks have it, unless they
 * belong to the home database. Advisory locks of different databases do not conflict.
 *
 * Format 7 is another prefix: u8 7, then a MARKER or an OUTCOME of an older format whose position is 0. Such an entry is *relayed*: its transaction has no EPOCH, and is identified
 * by its ID alone. A relayed MARKER's `previous` is 0 too.
 *
 * Format 8 is a prefix of a TXN or MARKER, between those of formats 7 and 6: u8 8, varint n (not 0), then n times { varint group (ascending, as differences), varint index }. These are
 * the entry's *predecessors*: the positions of its session's earlier commits in other groups (node/predecessors.h). They do not affect its verdict.
 *
 * Kinds:
 *   TXN      certify; on commit apply the chunks' bodies, in order, then this body.
 *   CHUNK    a piece of a large transaction's body; no verdict, applied only through its TXN. The counter is the TXN's.
 *            base: what was applied when the chunk was built (not 0: an old base marks a late copy, for which the log is not kept).
 *   RESERVE  keys owned by the transaction id until its TXN, its CANCEL or its incarnation's fence; refused while others own one of them, or, when it has a body, in a queue till then.
 *            body: none, or varint age: when it owns the keys, it does for so many entries at most; 0: for any number. Without one (as older versions write) it never waits. An id that owns keys waits only if a u8 1 follows (0.7).
 *            What was changed since its base is no conflict, for its owner does nothing before it is applied.
 *            flags: its number within the transaction; every new attempt takes a higher one, for a lower or equal one is a late copy. A later one ends the waiting of
 *            an earlier one; without keys it does nothing else.
 *   CANCEL   gives up: frees the reservation, and is a tombstone: a later TXN of this id aborts.
 *            base: something that was applied before the id's TXN was proposed, for instance the TXN's base.
 *
 *   MARKER   the part of a transaction over several groups that belongs to this one, placed by the group's leader at the sequencer's word (src/core/sequencer).
 *            Certified like a TXN: then its keys and reads are owned until the OUTCOME. Everything but the fields below is the part's.
 *   OUTCOME  of a MARKER: flags 1 commit, 0 abort. On commit the part takes effect here.
 * Both are format 3: u64 position and u64 previous behind the base, varint n_groups, then so many times varint group (ascending, as differences, none is 0);
 *   a MARKER goes on with its keys, then read base, n_reads (0 too) and reads, chunks, body; an OUTCOME with u64 decision, and ends there, its base is 0.
 *   position: the transaction's place in the sequencer's order. previous: of a MARKER, the position before it in this group; of an OUTCOME, the decision before it in
 *   this group. 0: none. decision: the outcome's place in the order in which outcomes were decided.
 *
 * Honours: how many strikes the node that built the entry had honoured by then (core/dispute). Before the first one there is no format 4.
 *
 * Advisory locks (core/certifier/advisory.c) belong to a session, which has an id like a transaction's. Format 5 is
 *   a RESERVE: the session asks for a lock, or gives some back. Its id is the session's, number counts its requests, body: u8 EntryLockWhat. No keys, reads and chunks;
 *   a TXN or MARKER that is made under locks: it commits only while they are held. number: of the session's last request before. The locks that it names end with its commit.
 * A CANCEL of the session's id ends all of its locks.
 *
 * Reads (a TXN of isolation level SERIALIZABLE): keys of what it read, judged against changes above the read base, which is the group's index that its
 * snapshot surely showed (not above base). They exclude nobody else: what is changed behind the entry came after it.
 */
#ifndef ND_ENTRY_H
#define ND_ENTRY_H

#include "../base/base.h"

#define ENTRY_FORMAT 8			/* newest; entries without what it brought are still written as 1 to 7 */
#define ENTRY_FORMAT_HONOURS 4	/* who reads it knows strikes */
#define ENTRY_FORMAT_LOCKS 5	/* who reads it knows advisory locks */
#define ENTRY_FORMAT_DATABASE 6	/* a prefix that names a database */
#define ENTRY_FORMAT_RELAYED 7	/* a prefix for MARKERs and OUTCOMEs without a position */
#define ENTRY_FORMAT_PREDECESSORS 8	/* a prefix that names earlier commits in other groups */
#define ENTRY_GROUPS_MAX 256	/* of one transaction */
#define ENTRY_KEY_BYTES 9		/* u64 hash, u8 mode */
#define ENTRY_AGE_MAX (UINT64_C(1) << 40)

typedef enum EntryKind
{
	ENTRY_TXN = 1,
	ENTRY_CHUNK = 2,
	ENTRY_RESERVE = 3,
	ENTRY_CANCEL = 4,
	ENTRY_MARKER = 5,
	ENTRY_OUTCOME = 6
} EntryKind;

/*
 * Key modes. Row modes conflict by PostgreSQL's row lock table, relation modes by its lock mode table (numbers are lock.h's LOCKMODE + 16). A value of an index that is not
 * unique is like a relation of the rows that have it: ROW EXCLUSIVE for who changes one of them, SHARE for who looked for them.
 */
typedef enum KeyMode
{
	KEY_ROW_SHARE_KEY = 0,		/* FOR KEY SHARE */
	KEY_ROW_SHARE = 1,			/* FOR SHARE */
	KEY_ROW_NO_KEY_UPDATE = 2,
	KEY_ROW_UPDATE = 3,			/* also: a value of a unique index appears or vanishes */
	KEY_REL_ACCESS_SHARE = 17,
	KEY_REL_ROW_SHARE = 18,
	KEY_REL_ROW_EXCLUSIVE = 19,
	KEY_REL_SHARE_UPDATE_EXCLUSIVE = 20,
	KEY_REL_SHARE = 21,
	KEY_REL_SHARE_ROW_EXCLUSIVE = 22,
	KEY_REL_EXCLUSIVE = 23,
	KEY_REL_ACCESS_EXCLUSIVE = 24
} KeyMode;

typedef struct EntryKey
{
	uint64_t	hash;
	uint8_t		mode;			/* KeyMode */
} EntryKey;

typedef struct TxnId
{
	NdNodeId	node;
	uint32_t	incarnation;	/* grows with every start of the node */
	uint64_t	counter;		/* from 1, per incarnation */
} TxnId;

/* Advisory locks: a bigint, or with the bit LOCK_PAIR two ints, the first one above. */
typedef enum LockMode
{
	LOCK_SHARED = 0,
	LOCK_EXCLUSIVE = 1,
	LOCK_PAIR = 2
} LockMode;

typedef enum EntryLockWhat
{
	ENTRY_LOCK_TRY = 1,			/* one lock, now or not at all */
	ENTRY_LOCK_WAIT = 2,		/* one lock, in its turn */
	ENTRY_LOCK_FREE = 3			/* any number of them are given back */
} EntryLockWhat;

typedef struct EntryLocks
{
	TxnId		session;
	uint64_t	number;
	EntryKey   *locks;			/* LockMode; sorted and made unique in place */
	uint32_t	n;
} EntryLocks;

typedef struct EntryPredecessor
{
	NdGroupId	group;			/* 1 to ENTRY_GROUPS_MAX */
	uint64_t	index;			/* committed before the entry was proposed; not 0 */
} EntryPredecessor;

typedef struct EntryHeader
{
	EntryKind	kind;
	uint16_t	flags;
	TxnId		txn;
	uint64_t	base;
	uint32_t	database;		/* 0: the home database */
	uint32_t	honours;		/* TXN and MARKER */
	TxnId		session;		/* node 0: no advisory locks, and none of the next three */
	uint64_t	number;
	uint32_t	n_locks;
	const uint8_t *locks;		/* encoded like keys: entry_lock() */
	uint32_t	n_keys;
	const uint8_t *keys;		/* encoded, 9 bytes each: entry_key() */
	uint64_t	read_base;		/* 0 without reads */
	uint32_t	n_reads;
	const uint8_t *reads;		/* encoded likewise: entry_read() */
	uint32_t	n_chunks;
	const uint8_t *chunks;		/* encoded: entry_chunks() */
	const uint8_t *body;
	size_t		body_len;
	uint64_t	position;		/* this and the rest: MARKER and OUTCOME, else 0 */
	uint64_t	previous;
	uint64_t	decision;
	uint32_t	n_groups;
	const uint8_t *groups;		/* encoded: entry_groups() */
	uint32_t	n_predecessors;	/* TXN and MARKER */
	uint32_t	predecessors_len;
	const uint8_t *predecessors;	/* the whole prefix: entry_predecessors() */
} EntryHeader;

/* Of a decoded MARKER or OUTCOME. */
static inline bool entry_is_relayed(const EntryHeader *h)
{
	return h->kind >= ENTRY_MARKER && h->position == 0;
}

/* Write the prefix of a TXN that names its predecessors, before all else. Groups must ascend. Nothing is written if count is 0. */
void		entry_encode_predecessors(NdBuf *out, const EntryPredecessor *predecessors, uint32_t count);
/* Write the prefix that names a database, before one of the following functions. Database 0 has none. */
void		entry_encode_database(NdBuf *out, uint32_t database);
/* Write a header; the caller appends the body behind it. keys are sorted and made unique in place. ND_NOMEM. */
NdStatus	entry_encode_header(NdBuf *out, EntryKind kind, uint16_t flags, TxnId txn, uint64_t base,
								EntryKey *keys, uint32_t n_keys, const uint64_t *chunks, uint32_t n_chunks);
/* The same for a TXN with reads; none when n_reads is 0. ND_INVALID also for a read base above base. */
NdStatus	entry_encode_txn(NdBuf *out, uint16_t flags, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
							 uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks);
/* The same for a node that has honoured strikes; 0: none. */
NdStatus	entry_encode_honouring(NdBuf *out, uint32_t honours, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
								   uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks);
/* The same for a transaction that is made under advisory locks; NULL: it is not. */
NdStatus	entry_encode_locked(NdBuf *out, uint32_t honours, const EntryLocks *under, TxnId txn, uint64_t base, EntryKey *keys, uint32_t n_keys,
								uint64_t read_base, EntryKey *reads, uint32_t n_reads, const uint64_t *chunks, uint32_t n_chunks);
/* A request of a lock session, whole. base: of the group, applied when it is made. */
NdStatus	entry_encode_lock_request(NdBuf *out, const EntryLocks *request, EntryLockWhat what, uint64_t base);
/*
 * A MARKER of a part, which is a decoded TXN: its keys, reads, chunks and body go along. groups ascend. ND_INVALID: no TXN, or position, previous or groups
 * cannot be.
 */
NdStatus	entry_encode_marker(NdBuf *out, const EntryHeader *part, uint64_t position, uint64_t previous, const NdGroupId *groups, uint32_t n_groups);
NdStatus	entry_encode_outcome(NdBuf *out, TxnId txn, bool commit, uint64_t position, uint64_t decision, uint64_t previous,
								 const NdGroupId *groups, uint32_t n_groups);
/* Database, kind, flags, id and base alone, without a look at what follows: however many keys there are. ND_INVALID, ND_VERSION. */
NdStatus	entry_peek(const void *data, size_t len, EntryHeader *out);
/* Of a valid entry: is it a TXN with reads? */
bool		entry_has_reads(const void *data, size_t len);
/* Fully validates keys and chunks. ND_INVALID, ND_VERSION (newer format). Points into data. */
NdStatus	entry_decode(const void *data, size_t len, EntryHeader *out);
EntryKey	entry_key(const EntryHeader *h, uint32_t i);
EntryKey	entry_read(const EntryHeader *h, uint32_t i);
EntryKey	entry_lock(const EntryHeader *h, uint32_t i);
EntryLockWhat entry_lock_what(const EntryHeader *h);	/* of a RESERVE with a session */
void		entry_chunks(const EntryHeader *h, uint64_t *out);	/* n_chunks indexes */
void		entry_groups(const EntryHeader *h, NdGroupId *out);	/* n_groups ids */
void		entry_predecessors(const EntryHeader *h, EntryPredecessor *out);	/* n_predecessors of them */
/* May the RESERVE wait? Then also its age, at most ENTRY_AGE_MAX. */
bool		entry_reserve_waits(const EntryHeader *h, uint64_t *age);
bool		key_modes_conflict(uint8_t a, uint8_t b);	/* false between a row and a relation mode */
int			txnid_compare(TxnId a, TxnId b);

#endif
