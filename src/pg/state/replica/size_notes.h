/*
 * size_notes.h: remembers the page counts that this node has given to clients, so that another node
 * can tell whether a loop over pages may end too early there (session/tid_pages.h).
 *
 * Invariants:
 * 1. The notes are in shared memory of a fixed size. A new note displaces a recent one only of its
 *    own role if it can, so that monitoring many tables rarely displaces the notes of other roles.
 * 2. A count is never lost silently. After a restart or a displacement, and after a member has left
 *    with its notes, this node reports until when a role may have got a count that it cannot name.
 * 3. Tables and roles have the same keys on all nodes.
 * 4. Times are from this node's monotonic clock, so other nodes are told ages.
 */
#ifndef NODEDB_SIZE_NOTES_H
#define NODEDB_SIZE_NOTES_H

#include "state/member/mailbox.h"

#include "datatype/timestamp.h"

#define SIZE_NOTES_RECENT_US ((uint64) USECS_PER_DAY)
#define SIZE_UNKNOWN PG_UINT64_MAX

typedef enum SizeNoteKind
{
	SIZE_NOTE_MEASURED,		 /* a role has read a table's size; the value is in pages */
	SIZE_NOTE_RELPAGES_READ, /* a role has read relpages, of whichever table */
	SIZE_NOTE_RELPAGES,		 /* ANALYZE or VACUUM has set a table's relpages to the value */
	SIZE_NOTE_MAINTAINED,	 /* a client of this node has run that command */
	SIZE_NOTE_CREATED,		 /* the value is how long before this note the origin created a table */
	SIZE_NOTE_RESET,		 /* nodedb.reset_ctids() was called for a table */
	SIZE_NOTE_ABSENT,		 /* whether a member is disconnected or silent */
	SIZE_NOTE_SUFFICIENT	 /* a count has covered this copy; the value is its time_us */
} SizeNoteKind;

/* A field that the kind does not use is 0. */
typedef struct SizeNoteKey
{
	uint64 table;
	uint32 role;
	uint32 kind;   /* SizeNoteKind */
	uint64 source; /* the node, and for SUFFICIENT also the kind of its count */
} SizeNoteKey;

typedef struct SizeNote
{
	uint64 value;
	uint64 time_us; /* 0 if there is no note */
} SizeNote;

/* What a node knows about a table and a role, in the order of a reply. */
typedef enum CountKind
{
	COUNT_SIZE,		  /* the role's latest size */
	COUNT_RELPAGES,	  /* the relpages that the role last read, or SIZE_UNKNOWN */
	COUNT_FORGOTTEN,  /* SIZE_UNKNOWN, with the time of invariant 2 */
	COUNT_MAINTAINED, /* SIZE_NOTE_MAINTAINED */
	COUNT_KINDS
} CountKind;

extern Size size_notes_shmem_size(void);
extern void size_notes_shmem_init(void *at, bool found);

/* Returns 0 if the table does not exist. */
extern uint64 size_notes_table_key(Oid relid);
extern uint32 size_notes_role_key(Oid role);

extern void size_notes_put(SizeNoteKey key, uint64 value);
extern SizeNote size_notes_get(SizeNoteKey key);
extern SizeNote size_notes_count(uint64 table, uint32 role, CountKind kind);
/* Note the table's relpages, which a client's command or its repetition has just set. */
extern void size_notes_put_relpages(Oid relid, bool is_by_client);
/* Note that a command is creating this type, which may be a table's row type. */
extern void size_notes_put_creation(Oid type);
/* Called by the raft worker. */
extern void size_notes_put_absence(NdNodeId node, bool is_absent);
/* Returns 0 if the member is connected and responds. */
extern uint64 size_notes_absent_since_us(NdNodeId node);
/* Note that any count until now may be lost. */
extern void size_notes_forget(void);

/*
 * The handler of CALL_SIZE_NOTES. A request has the keys of a table and of a role. The reply has
 * the value, the time and the age of each CountKind.
 */
extern CallStatus size_notes_serve(CallRequest *call, NdBuf *reply);

#endif
