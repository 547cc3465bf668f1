/*
 * protocol.h: the messages between a coordinator and its branch.
 *
 * Integers are in network byte order, and strings end with a zero byte. No OID of a user's object
 * and no attribute number is sent, because they differ between nodes.
 */
#ifndef NODEDB_REMOTE_PROTOCOL_H
#define NODEDB_REMOTE_PROTOCOL_H

#include "remote.h"

#include "state/commit/schema_version.h"

#include "access/skey.h"
#include "nodes/pg_list.h"
#include "utils/rel.h"

#define ALL_CURSORS (-1) /* in RemoteHeader.closed; a branch of release 0.6 ignores it */

/* The start of every message to a branch. */
typedef struct RemoteHeader
{
	uint32 number; /* repeated in the reply; 0: only the savepoints change, and there is no reply */
	/*
	 * The branch releases its savepoints above the nesting level `kept`. Then it starts new ones or
	 * rolls some back, until it is at `level`.
	 */
	uint32 kept;
	uint32 level;
	RemoteService service;
	bool is_bundle;			 /* bundle.h */
	NdGroupId group;		 /* 0: none */
	uint64 required;		 /* the branch first applies the group's log up to here */
	uint64 required_default; /* and group 1's log up to here */
	SchemaVersion schema;
	CommandId command;
	int lock_timeout_ms; /* the coordinator's settings, for waits in the branch */
	int deadlock_timeout_ms;
	const char *role;	 /* empty for a superuser */
	const char *session; /* worker_session_describe(); NULL until all members run 0.7 */
	List *closed;		 /* the numbers of the cursors that the coordinator has finished with */
	bool has_queue;		 /* the group's queued changes follow (write_queue.h) */
} RemoteHeader;

/*
 * A reply is the request's number, a status, an index, the node's count of honored strikes
 * (voided.h), its watermark of group 1, and the bytes that the status describes. If the request
 * had queued changes and there is no error, their confirmation comes before those bytes.
 */
typedef enum RemoteStatus
{
	REMOTE_OK = 0,		  /* the index is the group's base; the handler's reply follows */
	REMOTE_ERROR = 1,	  /* an error follows, and the branch has rolled back the current level */
	REMOTE_NOT_HERE = 2,  /* the node has no ready replica of the group; nothing was done */
	REMOTE_OLD_SCHEMA = 3 /* nothing was done: apply group 1 up to the index, and ask again */
} RemoteStatus;

/* A flag in that watermark, only if cluster_runs_0_7(): the coordinator lacks a schema change. */
#define WATERMARK_NEWER_SCHEMA (UINT64CONST(1) << 63)

/* The first byte of a request to REMOTE_SERVICE_STORAGE. The table's name follows. */
typedef enum StorageOp
{
	STORAGE_SCAN = 0,
	STORAGE_INDEX_SCAN = 1,
	STORAGE_MORE = 2,
	STORAGE_FETCH = 3,
	STORAGE_FETCH_CHAIN = 4,
	STORAGE_FIND_LATEST = 5,
	STORAGE_SIZE = 6,
	STORAGE_INSERT = 7,
	STORAGE_CONFIRM = 8,
	STORAGE_UPDATE = 9,
	STORAGE_DELETE = 10,
	STORAGE_LOCK = 11,
	STORAGE_QUEUED = 12, /* from here on only if cluster_runs_0_7() */
	STORAGE_RECHECK = 13,
	STORAGE_PROBE = 14
} StorageOp;

/*
 * Flags in that byte, only if cluster_runs_0_7(): the coordinator's lock on the table. The branch
 * takes it too, so that the changes that are queued later need not wait for it.
 */
#define STORAGE_ROW_SHARE 0x40
#define STORAGE_ROW_EXCLUSIVE 0x80
#define STORAGE_OP_MASK 0x3F

/*
 * A flag in the number of a new version's possible conflicts, only if cluster_runs_0_7(). A byte after
 * each index's name then says whether the branch has withheld the entry (../branch/unique_entry.h).
 */
#define CONFLICTS_WITHHELD 0x8000

/* Flags in the byte before a transaction ID. */
#define XID_IS_OWN 1
#define XID_HAS_STATE 2 /* in a version's xmin: the arguments of row_cache_note_read() come last */

/* The block number of a provisional tuple ID counts the transaction's queued versions. */
#define PROVISIONAL_OFFSET 0x7FF0

static inline bool protocol_tid_is_provisional(const ItemPointerData *tid)
{
	return tid->ip_posid == PROVISIONAL_OFFSET;
}

/* What precedes each row of a batch, or ends the batch. */
typedef enum BatchMark
{
	BATCH_ROW = 0,
	BATCH_ROW_RECHECK = 1, /* the index's conditions must be checked again */
	BATCH_MORE = 2,
	BATCH_END = 3 /* the scan has passed its last row */
} BatchMark;

extern void protocol_put_header(StringInfo out, const RemoteHeader *header);
extern void protocol_get_header(StringInfo in, RemoteHeader *header);

extern void protocol_put_error(StringInfo out, const ErrorData *error);
extern ErrorData *protocol_get_error(StringInfo in);
/* Whether a caught error was created by protocol_get_error(). */
extern bool protocol_is_received_error(const ErrorData *error);

/* Read strings with pq_getmsgrawstring(). */
extern void protocol_put_string(StringInfo out, const char *text);
extern void protocol_put_tid(StringInfo out, const ItemPointerData *tid);
extern ItemPointerData protocol_get_tid(StringInfo in);

extern void protocol_put_table(StringInfo out, Relation rel);
/* Locks the table without checking privileges. Returns InvalidOid if there is no such table. */
extern Oid protocol_get_table(StringInfo in, LOCKMODE mode);

/* The conditions of an index scan (scan_keys.c). */
extern void protocol_put_keys(StringInfo out, Relation index, ScanKey keys, int count);
extern ScanKey protocol_get_keys(StringInfo in, int *count);
/* Whether the branch would get exactly this key's argument. */
extern bool protocol_preserves_key(Relation index, ScanKey key);

#endif
