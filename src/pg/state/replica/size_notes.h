/*
 * size_notes.h: remembers the page counts that this node has given to clients, so that another node
 * can tell whether a loop over pages may end too early there (session/tid_pages.h).
 *
 * Invariants:
 * 1. The notes are in shared memory of a fixed size. A restart loses them, and each expires after a
 *    day. A new note displaces an old one of its own role if it can, so that monitoring many tables
 *    rarely displaces the notes of other roles.
 * 2. Tables and roles have the same keys on all nodes.
 * 3. Times are from this node's monotonic clock, so other nodes are told ages.
 */
#ifndef NODEDB_SIZE_NOTES_H
#define NODEDB_SIZE_NOTES_H

#include "state/member/mailbox.h"

typedef enum SizeNoteKind
{
	SIZE_NOTE_MEASURED,		 /* a role has read a table's size; the value is in pages */
	SIZE_NOTE_RELPAGES,		 /* ANALYZE or VACUUM has set a table's relpages to the value */
	SIZE_NOTE_RELPAGES_READ, /* a role has read relpages, of whichever table */
	SIZE_NOTE_RESET,		 /* nodedb.reset_ctids() was called for a table */
	SIZE_NOTE_SUFFICIENT	 /* another node's count covers this copy; the value is its time_us */
} SizeNoteKind;

/* A field that the kind does not use is 0. */
typedef struct SizeNoteKey
{
	uint64 table;
	uint32 role;
	uint32 kind;   /* SizeNoteKind */
	uint64 source; /* SUFFICIENT: identifies the node and the kind of its count */
} SizeNoteKey;

typedef struct SizeNote
{
	uint64 value;
	uint64 time_us; /* 0 if there is no note */
} SizeNote;

/* The first byte of a request of CALL_SIZE_NOTES. The keys of a table and of a role follow. */
typedef enum SizeNotesRequest
{
	/* The reply has value, time and age of the role's latest size, and then of its relpages. */
	SIZE_NOTES_GET = 0,
	SIZE_NOTES_RESET = 1
} SizeNotesRequest;

extern Size size_notes_shmem_size(void);
extern void size_notes_shmem_init(void *at, bool found);

/* Returns 0 if the table does not exist. */
extern uint64 size_notes_table_key(Oid relid);
/* The key of the session user, which SET ROLE and SECURITY DEFINER do not change. */
extern uint32 size_notes_role_key(void);

extern void size_notes_put(SizeNoteKey key, uint64 value);
extern SizeNote size_notes_get(SizeNoteKey key);
/* Note the table's relpages, which a command has just set. */
extern void size_notes_put_relpages(Oid relid);

/* The handler of CALL_SIZE_NOTES. */
extern CallStatus size_notes_serve(CallRequest *call, NdBuf *reply);

#endif
