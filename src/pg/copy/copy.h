/*
 * copy.h: what the processes share that make a copy of one node's server for another node.
 *
 * On the sending node: the raft worker is asked, and starts the sender (sender.c), which has a
 * connection of its own. On the receiving node: the raft worker takes the sender's messages from
 * the node port and hands them to the receiver (receiver.c) through a few slots; the receiver
 * writes the files, makes them ready and seals them.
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

#define COPY_MESSAGE_BYTES (1000 * 1000) /* a request of the transport has at most 1 MB */
#define COPY_WINDOW 12					 /* messages under way */
#define COPY_SLOTS (2 * COPY_WINDOW)	 /* some may come twice */
#define COPY_PATIENCE_MS 600000 /* without an answer, or without a message: the copy is given up */

/*
 * Among the tables' files, so that they are here when those are, with the group's number behind
 * it: what the log needs to go on from them (node/copy_checkpoint.h).
 */
#define COPY_SEED_FILE "global/nodedb_seed_"

typedef enum CopyStep
{
	COPY_NONE,
	COPY_ASKING,	 /* D: looks for a node that sends */
	COPY_CHECKPOINT, /* A: begins a backup */
	COPY_FILES,
	COPY_WAL,		 /* what has been written since the backup began */
	COPY_RECOVERING, /* D: the copy is started by itself, and made this node's */
	COPY_SYNCING,
	COPY_READY, /* D: the server begins anew with it */
	COPY_FAILED
} CopyStep;

/* One direction. Written by its process and, between two of them, by the raft worker. */
typedef struct CopyProgress
{
	NdNodeId peer; /* 0: there was none since the start */
	CopyStep step;
	uint64 bytes;
	uint64 total; /* 0: not known yet */
	TimestampTz began;
	TimestampTz ended; /* 0: under way */
	char error[WIRE_COPY_TEXT_MAX];
} CopyProgress;

typedef enum CopySlotState
{
	COPY_SLOT_FREE,	 /* raft worker's */
	COPY_SLOT_TAKEN, /* receiver's */
	COPY_SLOT_DONE	 /* raft worker's: to be answered */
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

/* A: a seed on its way from the raft worker to the sender, one at a time. */
typedef enum CopySeedState
{
	COPY_SEED_NONE,
	COPY_SEED_WANTED, /* sender: of seed_group */
	COPY_SEED_GIVEN	  /* raft worker: it is in the segment */
} CopySeedState;

/* D: how far the two are that make the copy this server's. */
typedef enum CopyInState
{
	COPY_IN_NONE,
	COPY_IN_BEGUN,	  /* raft worker: it has started the receiver */
	COPY_IN_FILES,	  /* receiver: files may come */
	COPY_IN_ALL,	  /* receiver: every file is here; all members are to keep their logs */
	COPY_IN_READY,	  /* receiver: made ready and durable */
	COPY_IN_APPROVED, /* raft worker: it fits the logs */
	COPY_IN_SEALED,	  /* receiver: no way back; the server is to begin anew */
	COPY_IN_FAILED	  /* receiver, or who finds it dead */
} CopyInState;

/* D: why an attempt has ended, and so what follows (failures.c). */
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

typedef struct CopyShared
{
	slock_t lock; /* of `in` and `out` */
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
	int receiver_pgprocno;	   /* receiver; -1: none runs */

	pg_atomic_uint32 wanted; /* backends, and the raft worker: this node needs a copy */
	bool discard_own;		 /* with `wanted`: what only this server has may go */
	int caller_pid;			 /* backend that waits for it and is to hear the end; 0: nobody */

	/* D: by the receiver before it ends; the raft worker resets them before it starts one */
	CopyFailure failure;
	CopyError attempt_error;
	/* D: by the raft worker, under `lock`; rebuild() resets `stopped` */
	CopyFailure stopped;  /* why the node has stopped trying; NONE: it has not */
	CopyError stop_error; /* of the last stop */
	uint64 stops;		  /* since the start */
	uint64 failures;	  /* attempts that ended with an error, since the start */
	bool log_needs_copy;  /* the node cannot catch up from the log */

	/* D: by the inspector of another database, for the receiver that waits for its end (own.c) */
	bool inspected;
	char inspection[COPY_DETAIL_BYTES];
} CopyShared;

extern CopyShared *copy_shared;

extern int nodedb_copy_rate; /* kB per second; 0: no limit */
extern bool nodedb_auto_rebuild;
extern void copy_guc_init(void);

extern Size copy_shmem_size(void);
extern void copy_shmem_init(void *at, bool found);

/* progress.c: `peer` 0 leaves it as it is */
extern void copy_begin(CopyProgress *p, NdNodeId peer, CopyStep step);
extern void copy_step(CopyProgress *p, CopyStep step);
extern void copy_moved(CopyProgress *p, uint64 bytes, uint64 total);
extern void copy_trouble(CopyProgress *p, const char *fmt, ...) pg_attribute_printf(2, 3);
extern void copy_end(CopyProgress *p, CopyStep step);

/*
 * admin/copies.c: does this node need a copy? Then wait until it is there; errors out when it must
 * not be made
 */
extern bool copy_is_wanted(void);
/*
 * Are the others a majority without this node? It takes no part for some seconds when the copy takes
 * over.
 */
extern bool copy_others_suffice(uint32 *others, uint32 *voters);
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
extern void copy_request(bool discard_own);

/* archive.c: has this server received a copy since the last base backup of its WAL archive? */
extern bool copy_backup_is_needed(void);
/* In the raft worker: archives the copy's timeline history, and repeats the warning. */
extern void copy_archive_turn(void);

/*
 * pages.c: is this a file of a relation? If so, *first_block is the number of its first block.
 * The path is relative to a data directory.
 */
extern bool copy_file_has_pages(const char *path, uint32 *first_block);

/* priority.c: this process, its threads and the programs that it starts from now on */
extern void copy_stand_back(void);

/* files.c: so much of a file is under way to the disk at a time */
#define COPY_WRITE_BYTES (1 << 20)
extern void copy_write_out(const char *path, int fd, off_t from, off_t len);
/* The copy, durably. An error makes it void. */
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
/*
 * While messages of a megabyte come and go: malloc keeps their pages, for getting new ones from the
 * kernel each time costs as much processor time as sending them.
 */
extern void copy_keep_memory(bool keep);

#endif
