/*
 * copy.h: state shared by the processes that copy one node's server to another node.
 *
 * On the sending node (A), the raft worker receives the request and starts the sender
 * (raft_worker/sender.c), which opens its own connection. On the receiving node (D), the raft
 * worker reads the sender's messages from the node port and passes them to the receiver
 * (receiver.c) through message slots. The receiver writes the files, prepares the copy and seals
 * it.
 */
#ifndef NODEDB_COPY_H
#define NODEDB_COPY_H

#include "compat.h"
#include "nodedb.h"

#include "core/wire/wire.h"
#include "core/wire/wire_copy.h"
#include "nodes/pg_list.h"
#include "port/atomics.h"
#include "storage/dsm.h"
#include "storage/latch.h"
#include "storage/spin.h"
#include "utils/timestamp.h"

#define COPY_MESSAGE_BYTES (1000 * 1000) /* a transport request is at most 1 MB */
#define COPY_WINDOW 12					 /* messages in flight */
#define COPY_SLOTS (2 * COPY_WINDOW)	 /* a message can arrive twice */
#define COPY_PATIENCE_MS 600000 /* the copy fails after this long without a message or answer */

/*
 * The prefix of a seed file, which is followed by the group's number. A seed is the copy checkpoint
 * from which the group's log continues (node/copy_checkpoint.h). It is sent among the data files,
 * so that it arrives with them.
 */
#define COPY_SEED_FILE "global/nodedb_seed_"

typedef enum CopyStep
{
	COPY_NONE,
	COPY_ASKING,	 /* D: is looking for a sender */
	COPY_CHECKPOINT, /* A: begins a backup */
	COPY_FILES,
	COPY_WAL,		 /* the WAL written since the backup began */
	COPY_RECOVERING, /* D: recovers the copy and adapts it to this node */
	COPY_SYNCING,
	COPY_READY, /* D: the server restarts with the copy */
	COPY_FAILED
} CopyStep;

/* Progress in one direction. The sender or receiver writes it, or the raft worker if none runs. */
typedef struct CopyProgress
{
	NdNodeId peer; /* 0 if there has been no copy since the server started */
	CopyStep step;
	uint64 bytes;
	uint64 total; /* 0: not known yet */
	TimestampTz began;
	TimestampTz ended; /* 0 while in progress */
	char error[WIRE_COPY_TEXT_MAX];
} CopyProgress;

typedef enum CopySlotState
{
	COPY_SLOT_FREE,	 /* owned by the raft worker */
	COPY_SLOT_TAKEN, /* owned by the receiver */
	COPY_SLOT_DONE	 /* owned by the raft worker, which must send the answer */
} CopySlotState;

typedef struct CopySlot
{
	pg_atomic_uint32 state;
	uint64 request_id;
	uint32 len;
	WireCopyVerdict verdict;
	char text[WIRE_COPY_TEXT_MAX];
	uint8 data[1 << 20];
} CopySlot;

/* A: the handover of one seed at a time from the raft worker to the sender. */
typedef enum CopySeedState
{
	COPY_SEED_NONE,
	COPY_SEED_WANTED, /* set by the sender, for seed_group */
	COPY_SEED_GIVEN	  /* set by the raft worker: the seed is in the segment */
} CopySeedState;

/* D: the state of an incoming copy. Each comment names the process that sets the state. */
typedef enum CopyInState
{
	COPY_IN_NONE,
	COPY_IN_BEGUN,	  /* raft worker: it has started the receiver */
	COPY_IN_FILES,	  /* receiver: ready for files */
	COPY_IN_ALL,	  /* receiver: has every file; all members must keep their logs */
	COPY_IN_READY,	  /* receiver: the copy is prepared and durable */
	COPY_IN_APPROVED, /* raft worker: the copy fits the logs */
	COPY_IN_SEALED,	  /* receiver: the server must restart with the copy */
	COPY_IN_FAILED	  /* receiver, or the process that finds it dead */
} CopyInState;

/* D: why an attempt has ended, which decides whether it is retried (failures.c). */
typedef enum CopyFailure
{
	COPY_FAILURE_NONE,	  /* no sender was available, or it went away: retried without limit */
	COPY_FAILURE_ERROR,	  /* retried until the same error has occurred twice */
	COPY_FAILURE_REFUSED, /* before any transfer: retried for as long as the log needs a copy */
	COPY_FAILURE_FINAL	  /* not retried */
} CopyFailure;

#define COPY_DETAIL_BYTES 8192

/* D: an error as the caller of rebuild() receives it. */
typedef struct CopyError
{
	char message[WIRE_COPY_TEXT_MAX];
	char detail[COPY_DETAIL_BYTES];
	char hint[WIRE_COPY_TEXT_MAX];
} CopyError;

/* D: whether a copy would fit on this node's disks. */
typedef enum CopyFit
{
	COPY_FIT_NONE,	  /* it would not, it would be refused, or that is unknown */
	COPY_FIT_INSTEAD, /* only in place of this node's tables */
	COPY_FIT_BESIDE
} CopyFit;

typedef struct CopyRoom
{
	CopyFit fit;
	uint64 copy_bytes;
	char obstacle[2 * WIRE_COPY_TEXT_MAX]; /* why the node cannot make room, or empty */
} CopyRoom;

typedef struct CopyShared
{
	slock_t lock; /* protects `in` and `out` */
	CopyProgress in;
	CopyProgress out;

	/* A: by the raft worker, before it starts the sender */
	uint8 out_key[WIRE_COPY_KEY_BYTES];
	char out_address[ND_ADDRESS_MAX];
	pg_atomic_uint32 seed_state; /* CopySeedState */
	NdGroupId seed_group;
	dsm_handle seed;
	uint32 seed_len;

	/* D: by the raft worker, before it starts the receiver */
	uint8 in_key[WIRE_COPY_KEY_BYTES];
	dsm_handle in_slots;
	pg_atomic_uint32 in_state; /* CopyInState */
	int receiver_pgprocno;	   /* set by the receiver; -1 if none runs */

	pg_atomic_uint32 wanted; /* set by backends and the raft worker: a copy is needed */
	bool discard_own;		 /* with `wanted`: node-local objects may be discarded */
	bool keeps_objects;		 /* with `wanted`: refuse a copy that lacks any object of this node */
	int caller_pid;			 /* the backend that waits for the copy, or 0 */

	/* D: by the receiver before it ends; the raft worker resets them before it starts one */
	CopyFailure failure;
	CopyError attempt_error;
	/* D: by the raft worker, under `lock`; rebuild() resets `stopped` */
	CopyFailure stopped;  /* why the node has stopped trying; NONE: it has not */
	CopyError stop_error; /* of the last stop */
	uint64 stops;		  /* since the start */
	uint64 failures;	  /* attempts that ended with an error, since the start */
	bool has_new_request; /* copy_request() was called since the last attempt began */
	bool log_needs_copy;  /* the node cannot catch up from the log */

	/* D: making room for a copy (room.c, raft_worker/copies_room.c) */
	CopyRoom room;		  /* by the planner, or by the raft worker while none runs; under `lock` */
	bool discards_tables; /* by the raft worker, before it starts the receiver */
	bool waits_for_room;  /* by the receiver: it could not write the last message */
} CopyShared;

extern CopyShared *copy_shared;

extern Size copy_shmem_size(void);
extern void copy_shmem_init(void *at, bool found);

/* progress.c: update the progress that nodedb.copies shows. */
extern void copy_begin(CopyProgress *p, NdNodeId peer, CopyStep step);
extern void copy_step(CopyProgress *p, CopyStep step);
extern void copy_moved(CopyProgress *p, uint64 bytes, uint64 total);
extern void copy_trouble(CopyProgress *p, const char *fmt, ...) pg_attribute_printf(2, 3);
extern void copy_end(CopyProgress *p, CopyStep step);

/* need.c: whether this node needs a copy. */
extern bool copy_is_wanted(void);
/* Whether the others form a quorum without this node, which is down during the takeover. */
extern bool copy_others_suffice(uint32 *others, uint32 *voters);
/* Whether the cluster cannot commit until this node has a copy. */
extern bool copy_is_urgent(void);
/* Returns a group whose rows no other connected node has, or 0. */
extern NdGroupId copy_last_replica(void);
/* admin/copies.c: wait for the copy, and raise an error if it cannot be made. */
extern void copy_await(void);

/* failures.c, in the receiver: record the error that ends this attempt. */
extern void copy_failure_describe(const ErrorData *edata);
/*
 * In the raft worker: an attempt has ended for this reason. Returns true if the node stops trying;
 * `wanted` is reset then.
 */
extern bool copy_failure_count(CopyFailure failure, const char *why);
/* Why the node has stopped trying. `error` may be NULL; so may `stops`, which counts the stops. */
extern CopyFailure copy_stopped(CopyError *error, uint64 *stops);
/* In the raft worker: an attempt has passed the checks that refused the last one. */
extern void copy_forget_refusal(void);
/* Request a copy, even if the node has stopped trying. */
extern void copy_request(bool discard_own, bool keeps_objects);

/* room.c: publish or read whether a copy would fit. */
extern void copy_room_put(const CopyRoom *room);
extern CopyRoom copy_room_get(void);

/* archive.c: has this server received a copy since the last base backup of its WAL archive? */
extern bool copy_backup_is_needed(void);
/* In the raft worker: archives the copy's timeline history, and repeats the warning. */
extern void copy_archive_turn(void);

/*
 * pages.c: is this a file of a relation? If so, *first_block is the number of its first block.
 * The path is relative to a data directory.
 */
extern bool copy_file_has_pages(const char *path, uint32 *first_block);

/* priority.c: lower the priority of this process, and of threads and programs that it starts. */
extern void copy_stand_back(void);

/* files.c: the number of bytes that are written back to disk at a time. */
#define COPY_WRITE_BYTES (1 << 20)
extern void copy_write_out(const char *path, int fd, off_t from, off_t len);
/* Make a directory tree durable. An error invalidates the copy. */
extern void copy_sync(const char *directory);
/* Read until `len` bytes are there or the file ends. Returns the number of bytes. */
extern size_t copy_read(const char *path, int fd, void *data, size_t len, off_t offset);
extern void copy_write_text(const char *path, const char *text);
/* These two succeed if the directory is already absent or present. */
extern void copy_remove_tree(const char *path);
extern void copy_make_directory(const char *path);
/* The names in a directory; NIL if there is no such directory. */
extern List *copy_list_directory(const char *path, int elevel);
extern uint64 copy_free_bytes(const char *directory);

#endif
