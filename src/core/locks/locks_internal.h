/*
 * locks_internal.h: the state of the lock service, and the functions that its files share.
 */
#ifndef ND_LOCKS_INTERNAL_H
#define ND_LOCKS_INTERNAL_H

#include "../base/mutant.h"
#include "containers.h"
#include "locks.h"

#define LOCKS_KEY_BUCKETS 8192	/* of release indexes; keys that share one share the index */
#define LOCKS_TABLE_BUCKETS 256 /* likewise for tables */

/* ---- message.c: the bytes between nodes ---- */

typedef enum LockMessageKind
{
	MESSAGE_TO_LEADER = 1, /* a batch of records of a session */
	MESSAGE_TO_CLIENT,
	MESSAGE_RESET, /* the leader does not have this session; session 0: it has none of the node */
	MESSAGE_CHECK, /* this and the following ones: waits.c */
	MESSAGE_COLLECT,
	MESSAGE_REPORT,
	MESSAGE_VERDICT
} LockMessageKind;

typedef struct LockBatchHeader
{
	uint8_t kind;
	NdGroupId group;
	uint64_t term;
	uint64_t session;
	uint64_t sequence;
} LockBatchHeader;

typedef enum LockOp
{
	/* In both directions. */
	OP_PING = 1,
	OP_PONG,
	/* To the leader. */
	OP_SYNCED,	   /* the session has listed all its locks */
	OP_ASK,		   /* owner, number, spec, note; value: how many ticks it has waited */
	OP_HELD,	   /* owner, number, spec, note */
	OP_RELEASE,	   /* owner, number to last; value: a token to echo */
	OP_END,		   /* owner; value: an index that covers its commit */
	OP_COMMITTING, /* owner; value: the counter of its transaction id */
	OP_PASS,	   /* owner */
	OP_RETURN,	   /* spec: a grant; value: an index that covers commits under it */
	OP_VISITED,	   /* node, owner, number; result; value: the host's index */
	OP_MARK,	   /* value: the round of a deadlock check that the node is answering */
	/* To the client. */
	OP_LIST,	 /* all visits follow, up to OP_WELCOME */
	OP_WELCOME,	 /* all visits are listed; value: an index for those that have ended */
	OP_ANSWER,	 /* owner, number, result; value: index or blocker; bytes: filter or busy keys */
	OP_RELEASED, /* value: the token */
	OP_GRANT,	 /* spec; value: the index; bytes: a filter; result: 1 for a grant that stands */
	OP_RECALL,	 /* spec */
	OP_VISIT,	 /* node, owner, number, spec, note; result: active */
	OP_LEAVE,	 /* node, owner, number; value: the index */
	/* Only for locks with LOCKS_REMOTE, which older nodes never see. */
	OP_COMMITTED,	 /* to the leader: owner */
	OP_GRANT_REMOTE, /* to the client: like OP_GRANT; owner: the grantee */
	OP_COUNT
} LockOp;

typedef struct LockRecord
{
	LockOp op;
	NdNodeId node;
	LockOwnerId owner;
	uint32_t number;
	uint32_t last;
	uint8_t result;
	uint64_t value;
	LockSpec spec;
	const uint8_t *bytes;
	uint32_t len;
} LockRecord;

/* One direction of a session, and what has arrived of the other direction. */
typedef struct LockChannel
{
	LockBatchHeader header; /* of the next batch to send */
	NdNodeId peer;
	uint64_t expected; /* sequence number of the next batch to receive */
	NdBuf out;
	bool urgent; /* send at the next flush; otherwise at the next tick */
	uint64_t heard_tick;
	uint64_t pinged_tick;
} LockChannel;

bool locks__spec_valid(const LockSpec *spec);
void locks__put_header(NdBuf *out, const LockBatchHeader *header);
bool locks__read_header(NdReader *in, LockBatchHeader *header);
/* Returns false at the end of the batch, and for malformed bytes, which set in->failed. */
bool locks__read_record(NdReader *in, LockRecord *record);
void locks__channel_open(Locks *locks, LockChannel *channel, NdNodeId peer, LockBatchHeader header);
/* A record for which there is no memory is lost with its batch, and the peer sees a gap. */
void locks__put(Locks *locks, LockChannel *channel, const LockRecord *record);
void locks__put_later(Locks *locks, LockChannel *channel, const LockRecord *record);
void locks__channel_send(Locks *locks, LockChannel *channel);
/* Pings if `watched`, and sends what was put for later. Returns the ticks of silence. */
uint64_t locks__channel_tick(Locks *locks, LockChannel *channel, bool watched);
void locks__filter_add(LockFilter *filter, uint64_t key);
void locks__filter_encode(const LockFilter *filter, NdBuf *out);
bool locks__filter_decode(const uint8_t *bytes, size_t len, LockFilter *filter);

/* ---- client.c: this node's locks in one group ---- */

typedef struct LockClient
{
	Locks *locks;
	NdGroupId group;
	NdNodeId leader;
	uint64_t term;
	bool open;	   /* the channel belongs to a session with the current leader */
	bool welcomed; /* the leader has accepted the session */
	uint64_t
		committed_index; /* of this node's last commit; it outlasts the node's copy of the log */
	LockChannel channel;
	LockMap owners;		/* ClientOwner by id */
	LockMap committing; /* ClientOwner by counter */
	LockList all_owners;
	LockList grants;
	LockList visits;
} LockClient;

void locks__client_init(Locks *locks, LockClient *client, NdGroupId group);
void locks__client_free(LockClient *client);
void locks__client_set_leader(LockClient *client, NdNodeId leader, uint64_t term);
void locks__client_receive(LockClient *client, NdNodeId from, const LockBatchHeader *header,
						   NdReader *in);
void locks__client_committed(LockClient *client, uint64_t counter, uint64_t index);
void locks__client_tick(LockClient *client);
/* Ends the session. A new one begins when the host has given back all grants. */
void locks__client_restart(LockClient *client);
void locks__client_open(LockClient *client);
/* Tells the leader of the locks that were taken under grants. */
void locks__client_report(LockClient *client);
/* Sends OP_MARK at once, so that it is ahead of the node's report: see waits.c. */
void locks__client_mark(LockClient *client, uint64_t round);
/* Whether this owner exists and has not proposed. */
bool locks__client_is_running(const LockClient *client, LockOwnerId owner);
/* Does nothing while there is no session. */
void locks__client_put(LockClient *client, const LockRecord *record);

/* ---- client_grants.c, client_visits.c ---- */

void locks__grants_receive(LockClient *client, const LockRecord *record);
void locks__grants_used(LockClient *client, uint64_t table, uint8_t mode);
/* Revokes those that have been unused for at least so many ticks. */
void locks__grants_revoke(LockClient *client, uint64_t unused_ticks);
void locks__grants_revoke_of(LockClient *client, LockOwnerId grantee);
void locks__grants_free(LockClient *client);
/* Returns false if there is no memory. */
bool locks__visits_receive(LockClient *client, const LockRecord *record);
void locks__visits_doubt(LockClient *client);
/* Ends the visits that no leader has confirmed since locks__visits_doubt(). */
void locks__visits_drop_doubted(LockClient *client, uint64_t index);
void locks__visits_free(LockClient *client);

/* ---- the leader's side of one group ---- */

typedef struct LockServer LockServer;

typedef struct LockSession
{
	LockList link;
	LockServer *server;
	LockChannel channel;
	bool synced;
	bool welcomed;
	bool broken; /* a message was lost: nothing is accepted until a new session begins */
	uint64_t expedited_index;
	uint64_t marked_round; /* of its last OP_MARK */
	uint32_t disconnected_ticks;
	uint32_t grant_count;
	LockMap owners;		/* TableOwner by id */
	LockMap committing; /* TableOwner by counter */
	LockList all_owners;
	LockList uses;
} LockSession;

typedef struct TableOwner
{
	LockMapLink by_id;
	LockMapLink by_counter; /* key 0: it is not committing */
	LockList link;
	LockSession *session;
	bool passes;
	LockList holds;	  /* by ascending number */
	LockList *cursor; /* in `holds`; it moves to the previous link when its Hold is removed */
} TableOwner;

/* A table that has locks, grants or recent requests. */
typedef struct LockedTable
{
	LockMapLink link;
	LockList uses;
	LockList waiting; /* oldest first */
} LockedTable;

/* What one node does with one table. */
typedef struct TableUse
{
	LockList in_table;
	LockList in_session;
	LockedTable *table;
	LockSession *session;
	LockList held[LOCKS_ROW_MODES + 1]; /* by mode; the last one has the table locks */
	uint32_t hold_count;				/* held or waiting */
	uint8_t granted;					/* bit per row mode, like the next two */
	uint8_t recalled;
	uint8_t filtered;						/* the grant's filter is not empty */
	uint8_t streak[LOCKS_ROW_MODES];		/* requests since another node's conflicting one */
	uint64_t asked_tick[LOCKS_ROW_MODES];	/* 0: never */
	uint64_t grant_serial[LOCKS_ROW_MODES]; /* orders grants and requests */
	LockOwnerId grantee[LOCKS_ROW_MODES];	/* locks_grantee() of each grant */
	uint64_t offer_tick;					/* when a large filter was last built for it */
} TableUse;

/* One key of one table. */
typedef struct LockEntry
{
	LockMapLink link;
	LockList held;
	LockList waiting; /* oldest first */
	uint64_t sweep;	  /* the pass over the waiters in which the current batch of holders began */
	uint32_t batch_count;
} LockEntry;

/* What a table lock has in addition. */
typedef struct TableVisits
{
	LockList link;
	struct Hold *hold;
	bool complete; /* its owner has been answered */
	uint32_t reported_count;
	NdNodeId reported[LOCKS_NODES_MAX];
	uint64_t index;
	uint32_t note_len;
	uint8_t note[LOCKS_NOTE_BYTES_MAX];
} TableVisits;

/* A lock, or a request that waits. */
typedef struct Hold
{
	LockList in_entry;
	LockList in_table; /* TableUse.held or LockedTable.waiting */
	LockList in_owner;
	LockEntry *entry;
	TableUse *use;
	TableOwner *owner;
	TableVisits *visits; /* NULL unless it is a table lock */
	LockSpec spec;
	uint32_t number;
	bool held;
	bool queued;		   /* its client has been told that it waits */
	LockOwnerId blocker;   /* LockAnswer.blocker, as its client has been told */
	int64_t since_tick;	   /* of its request; below 0 if that was before this node started */
	uint64_t grant_serial; /* of the last grant before it arrived */
	uint64_t refuse_index; /* LOCKS_NOWAIT: refuse it once this entry is delivered */
} Hold;

struct LockServer
{
	Locks *locks;
	NdGroupId group;
	uint64_t term;
	bool recovering; /* connected nodes may have locks that they have not listed yet */
	uint64_t recovery_end_tick;
	NdNodeId silent;
	bool paused; /* nothing is granted, because the table is incomplete */
	LockList sessions;
	LockMap tables;
	LockMap entries;
	LockList table_locks;
	bool visits_changed; /* some table lock may have become complete */
	bool visits_untold;	 /* table locks changed while the server was paused */
	uint64_t left_index; /* the highest index of an OP_LEAVE */
	uint64_t sweep_count;
	uint64_t grant_serial; /* of the last grant */
	uint64_t refuse_index; /* the lowest of any Hold; 0: none */
	/* Indexes that cover the commits made under released locks. */
	uint64_t floor_index;						 /* for every key */
	uint64_t key_index[LOCKS_KEY_BUCKETS];		 /* for one key */
	uint64_t table_index[LOCKS_TABLE_BUCKETS];	 /* for every key of a table */
	uint64_t any_key_index[LOCKS_TABLE_BUCKETS]; /* the highest for any key of a table */
};

/* server.c: sessions */
LockServer *locks__server_create(Locks *locks, NdGroupId group, uint64_t term, NdNodeId silent);
void locks__server_destroy(LockServer *server);
void locks__server_receive(LockServer *server, NdNodeId from, const LockBatchHeader *header,
						   NdReader *in);
void locks__server_delivered(LockServer *server, uint64_t index, const TxnId *committed);
void locks__server_tick(LockServer *server);
void locks__server_flush(LockServer *server);
/* Tells a node that this node leads the group and has no session with it. */
void locks__server_invite(LockServer *server, NdNodeId node);
LockSession *locks__session_of(const LockServer *server, NdNodeId node);
/* Puts the record, and has the node's copy of the log brought up to record->value soon. */
void locks__put_with_index(LockSession *session, const LockRecord *record);
/* An owner of this session is about to wait for the index. */
void locks__expedite(LockSession *session, uint64_t index);

/* table.c: holders and waiters */
/* Adds the lock of an OP_ASK or OP_HELD. Returns false if there is no memory. */
bool locks__table_add(TableOwner *owner, const LockRecord *record);
/* Moves the owner's cursor to its last Hold whose number is at most `number`, or to the head. */
void locks__table_seek(TableOwner *owner, uint32_t number);
/* `index` covers what was committed under it, or is 0. */
void locks__table_release(Hold *hold, uint64_t index);
void locks__table_refuse(Hold *hold);
/* Lets a queued table lock request visit the nodes, if only that of `passed` is in its way. */
bool locks__table_pass(LockServer *server, const LockWait *upgrade, const LockWait *passed);
void locks__table_serve(LockServer *server, LockedTable *table);
void locks__table_serve_all(LockServer *server);
/* Forgets the session's tables that have no locks, no grants and, unless `all`, no recent requests. */
void locks__table_forget_uses(LockSession *session, bool all);
TableUse *locks__table_use(LockSession *session, uint64_t table, bool create);
/* Unless marked_round is 0, only edges between sessions that have sent that mark are added. */
void locks__table_edges(const LockServer *server, uint64_t marked_round,
						void (*add)(void *ctx, const LockEdge *edge), void *ctx);
/* Records an index for every key of the table. */
void locks__table_note_index(LockServer *server, uint64_t table, uint64_t index);

/* grants.c: table grants */
void locks__grant_note_request(const Hold *hold);
/* Recalls other nodes' grants that conflict with a lock or request that has just arrived. */
void locks__grant_recall(Hold *hold);
/* Is one of those grants still to be returned? */
bool locks__grant_awaited(const Hold *hold);
/* Whether other owners can take conflicting locks in the hold's table without asking. */
bool locks__grant_conflicts(const Hold *hold);
void locks__grant_offer(const Hold *hold);
void locks__grant_returned(LockSession *session, const LockRecord *record);
/* Encodes the keys that other nodes hold or want in a conflicting mode. Returns their number. */
uint32_t locks__grant_filter(const Hold *hold, bool with_waiters, NdBuf *out);
uint64_t locks__grant_index(const LockServer *server, uint64_t table);

/* visits.c: table locks */
void locks__visit_announce(const Hold *hold);
void locks__visit_end(const Hold *hold, uint64_t index);
void locks__visit_resume(LockServer *server);
void locks__visit_reported(LockSession *session, const LockRecord *record);
/* The node may have restarted and lost its table locks. If not, its next session reports again. */
void locks__visit_forget_reports(const LockSession *session);
void locks__visit_complete(LockServer *server);
/* The newest such table lock, or NULL. The mask UINT32_MAX compares only the process ID. */
Hold *locks__visit_find(const LockServer *server, NdNodeId node, LockOwnerId owner,
						uint64_t owner_mask, uint32_t number);

/* ---- waits.c: collecting waits; deadlock.c: judging them ---- */

#define LOCKS_VICTIMS_REMEMBERED 256
#define LOCKS_LOCAL_DETECTOR_MS 500 /* how long PostgreSQL's own detector may be overdue */

typedef struct LockVictim
{
	NdNodeId node;
	uint32_t pid;
	uint64_t id;
} LockVictim;

typedef enum LockRoundKind
{
	ROUND_SHOW = 0,
	ROUND_FIRST, /* of a deadlock check */
	ROUND_SECOND
} LockRoundKind;

typedef struct LockCollector
{
	NdNodeId node;
	uint8_t kind; /* LockRoundKind */
	uint64_t round;
	bool due; /* the host's current look began after this request arrived */
} LockCollector;

typedef struct LockWaits
{
	/* Answering other nodes. */
	bool host_looks;
	uint32_t collector_count;
	LockCollector collectors[LOCKS_NODES_MAX];
	/* Asking them. */
	bool check_wanted;
	bool show_wanted;
	bool checks; /* the purposes of the round that is under way */
	bool shows;
	uint64_t round;
	uint64_t round_end_tick; /* 0: no round is under way */
	uint32_t missing_count;
	NdNodeId missing[LOCKS_NODES_MAX];
	LockGraph graph;
	LockGraph previous; /* of a check's first round; no waits: this is a first round */
	uint32_t victim_count;
	LockVictim victims[LOCKS_VICTIMS_REMEMBERED]; /* a ring */
} LockWaits;

void locks__waits_receive(Locks *locks, NdNodeId from, uint8_t kind, NdReader *in);
void locks__waits_tick(Locks *locks);
void locks__waits_free(Locks *locks);
void locks__send_verdict(Locks *locks, const LockWait *wait, LockVerdict verdict);
/* Sorts the graph, replaces aliases, and drops edges of processes that do not wait. */
void locks__graph_normalize(LockGraph *graph);
/* Of a normalized graph. Also true if there is no memory to find out. */
bool locks__graph_has_cycle(const LockGraph *graph);
/* Sends verdicts for the cycles that both normalized graphs have. */
void locks__deadlocks_resolve(Locks *locks, const LockGraph *before, const LockGraph *now);

/* ---- service.c ---- */

typedef struct LockGroup
{
	LockClient client;
	LockServer *server; /* NULL unless this node leads the group */
} LockGroup;

struct Locks
{
	LocksConfig config;
	LockNetwork network;
	LockHost host;
	uint64_t tick;
	uint32_t session_count;
	uint64_t lock_count;
	uint64_t step_count; /* of the loops over many locks; tests check that it grows linearly */
	bool dirty;			 /* some channel is urgent */
	NdBuf loopback;		 /* messages to this node itself: u32 length, bytes */
	NdBuf scratch;
	LockFilter filter; /* scratch */
	uint32_t group_end;
	LockGroup *groups[ENTRY_GROUPS_MAX + 1];
	LockWaits waits;
};

/* NULL: no such group can exist, or there is no memory. */
LockGroup *locks__group(Locks *locks, NdGroupId group);
/* For tests: true if no client and no lock table has an owner, a lock or a visit. */
bool locks__is_empty(const Locks *locks);
/* Sends the bytes unless the buffer has failed, and empties it. */
void locks__send(Locks *locks, NdNodeId to, NdBuf *message);

static inline bool locks__is_partial(const Locks *locks)
{
	return locks->network.is_partial != NULL && locks->network.is_partial(locks->network.ctx);
}

static inline bool locks__is_remote(const Hold *hold)
{
	return (hold->spec.flags & LOCKS_REMOTE) != 0;
}

static inline uint64_t locks__max(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

#endif
