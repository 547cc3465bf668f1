/*
 * size_notes.h: remembers the page counts that this node has given to clients, so that another node
 * can tell whether a loop over pages may end too early there (session/tid_pages.h).
 *
 * Invariants:
 * 1. The notes are in shared memory of a fixed size. A new note displaces the oldest of its set.
 * 2. A note is never lost silently. A reply names the server's run, and the latest epoch
 *    (session/page_marks.h) from which a count may have been displaced.
 * 3. A table has the same key on all nodes.
 */
#ifndef NODEDB_SIZE_NOTES_H
#define NODEDB_SIZE_NOTES_H

#include "state/member/mailbox.h"

typedef enum SizeNoteKind
{
	SIZE_NOTE_COUNT,   /* a client has got a table's size or relpages; the value is in pages */
	SIZE_NOTE_COPIES,  /* the value and the stamp are the range of the IDs of the measured copies */
	SIZE_NOTE_CREATED, /* the stamp is the origin's time, and the value the local XID */
	SIZE_NOTE_SUFFICIENT, /* a node's count has covered this copy; the value is its time_us */
	SIZE_NOTE_UNMARKED	  /* since the time in the value, this node lacks a mark for the stamp */
} SizeNoteKind;

/* A field that the kind does not use is 0. */
typedef struct SizeNoteKey
{
	uint64 table;  /* for UNMARKED, the database's OID */
	uint64 kind;   /* SizeNoteKind */
	uint64 source; /* for SUFFICIENT, the node's run */
} SizeNoteKey;

typedef struct SizeNote
{
	uint64 value;
	int64 stamp;	/* an epoch */
	uint64 time_us; /* of the latest change, or 0 if there is no note */
} SizeNote;

/* What a node knows about the counts of a table. */
typedef struct SizeReport
{
	int64 run;
	int64 displaced_epoch; /* invariant 2, or 0 */
	uint64 pages;		   /* the smallest count */
	uint64 count_id;	   /* changes with each count, and is 0 if there is none */
} SizeReport;

extern bool nodedb_check_page_ranges;

extern Size size_notes_shmem_size(void);
extern void size_notes_shmem_init(void *at, bool found);

/* Identifies this server's run, with which the notes end. It is the time of its start. */
extern int64 size_notes_run(void);
/* Returns 0 if the table does not exist. */
extern uint64 size_notes_table_key(Oid relid);

extern void size_notes_put(SizeNoteKey key, uint64 value, int64 stamp);
/* Like size_notes_put(), but keep an earlier value that is smaller and a stamp that is larger. */
extern void size_notes_merge(SizeNoteKey key, uint64 value, int64 stamp);
extern SizeNote size_notes_get(SizeNoteKey key);
/* Remove the note, unless it has changed since the caller got it. */
extern void size_notes_remove(SizeNoteKey key, SizeNote note);

/* Note that a command is creating this type, which may be a table's row type. */
extern void size_notes_put_creation(Oid type);
/* The latest possible stamp of the table's SIZE_NOTE_CREATED in this run, even if it is displaced. */
extern int64 size_notes_latest_creation(uint64 table);

/* What this node knows about the key of a SIZE_NOTE_COUNT. */
extern SizeReport size_notes_report(SizeNoteKey key);
/* Ask another node for that. Returns false if it does not answer. */
extern bool size_notes_ask(NdNodeId node, SizeNoteKey key, uint32 timeout_ms, SizeReport *report);
/* The handler of CALL_SIZE_NOTES. */
extern CallStatus size_notes_serve(CallRequest *call, NdBuf *reply);

#endif
