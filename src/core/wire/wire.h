/*
 * wire.h: what nodes say to each other: frames, join requests and answers, members' contexts, the metadata group's record.
 *
 * A frame is one protobuf message (nodedb.proto). Protobuf merges concatenated messages, so a frame is built by appending: every
 * wire_put_*() adds one item to a buffer, and the bytes of two frames in a row are one frame. That is also how frames are split by size.
 *
 * Invariants:
 * 1. A decoder trusts no length, count or enum from outside. A frame is checked as a whole before its first item is handed out.
 * 2. The sender is who the transport says: no item carries `from`.
 * 3. Numbers on the wire are fixed (golden bytes in test/unit/test_wire.c); a new field gets a new number, an old one is never reused.
 */
#ifndef ND_WIRE_H
#define ND_WIRE_H

#include "../raft/raft.h"

#define ND_ADDRESS_MAX 160		/* bytes of "host:port" with the terminating zero */
#define ND_NAME_MAX 64
#define WIRE_ENTRY_BYTES_MAX (8u << 20)	/* one entry with all that is around it stays well below TRANSPORT_FRAME_BYTES_MAX */
#define WIRE_TOKEN_HASH_BYTES 32
#define ND_ZONE_MAX 64			/* bytes of a zone's name, including the terminating zero */
#define WIRE_KEY_BYTES 32
/* A member's name, address and zone share its context, so their total length is limited. */
#define WIRE_MEMBER_TEXT_MAX 206

/* The SHA-256 fingerprint of a node's public key. All zeros means that there is no key. */
typedef struct WireKey
{
	uint8_t		bytes[WIRE_KEY_BYTES];
} WireKey;

bool		wire_key_is_set(const WireKey *key);
bool		wire_key_equal(const WireKey *a, const WireKey *b);

typedef struct WireMember
{
	NdNodeId	node;
	RaftRole	role;
	char		name[ND_NAME_MAX];
	char		address[ND_ADDRESS_MAX];
	uint64_t	host_id;		/* PostgreSQL's system identifier; 0: not known */
	bool		leaving;		/* to be removed from every group, from group 0 last */
	/* From format 2 on, both written only when every member reads that. */
	bool		learns;			/* it shall have no vote: there are as many voters as there shall be */
	uint32_t	drained;		/* it shall lead nothing and have no clients, in its lives up to this incarnation; 0: it works */
	/* From format 3 on, written only when every member reads that format. */
	WireKey		key;			/* the only key that peers accept for this node */
	char		zone[ND_ZONE_MAX];	/* empty if it has none */
	bool		witness;		/* it votes and stores the log, but has no tables; fixed when it joins */
	/* From format 4 on, likewise. */
	bool		keep_all_data;	/* it holds every data group, whatever the replication factor is */
} WireMember;

#define WIRE_DRAINED UINT32_MAX	/* until somebody takes it back */

/* What nodes write for each other. The numbers are on the wire: new ones go to the end. */
typedef enum WireFormat
{
	WIRE_FORMAT_ENTRY = 0,		/* of a data group: ENTRY_FORMAT */
	WIRE_FORMAT_SCHEMA = 1,		/* of a schema record, which only hosts read */
	WIRE_FORMAT_CERTIFIER = 2,	/* the certifier's checkpoint */
	WIRE_FORMAT_SEQUENCER = 3,	/* the sequencer's checkpoint */
	WIRE_FORMAT_SEQUENCER_ENTRY = 4,
	WIRE_FORMAT_META = 5,		/* the meta record of group 0 */
	WIRE_FORMAT_MEMBER = 6,		/* a member's context there */
	WIRE_FORMAT_COPY = 7,		/* seeds, for nodes whose tables are replaced by a copy of another's (src/node/copy_checkpoint.h); 0: its host cannot do that */
	WIRE_FORMAT_LEASE = 8,		/* promises to leaders (src/core/raft/lease.c); 0: its host has no clock for them, or its version does not know them */
	WIRE_FORMAT_ROWS = 9,		/* records of rows in an entry's body, which only hosts read; 0: those of version 0.5 */
	WIRE_FORMAT_LOCKS = 10,		/* messages about row and table locks; 0: its host takes no part in them */
	WIRE_FORMAT_SEQUENCES = 11,	/* messages about ordered sequences, which only hosts read; 0: its host cannot hand out their values */
	WIRE_FORMATS
} WireFormat;

/* The newest format of each that a node reads. It reads all older ones. */
typedef struct WireFormats
{
	uint32_t	newest[WIRE_FORMATS];
} WireFormats;

/* Where src/core has no header for it. */
#define WIRE_META_FORMAT 7		/* a record without what a format brought is still written as the one before */
#define WIRE_MEMBER_FORMAT 4	/* likewise */
#define WIRE_META_FORMAT_TLS 6	/* adds tls_required and preferred_zone */
#define WIRE_META_FORMAT_PLACEMENT 7	/* the record is unchanged, but group 0 may also hold placement records (core/placement) */
#define WIRE_MEMBER_FORMAT_KEEP_ALL 4	/* adds keep_all_data */
#define WIRE_MEMBER_FORMAT_ATTRIBUTES 3	/* adds key, zone and witness */
#define WIRE_ROWS_FORMAT 2		/* src/pg/capture/writeset.h */
#define WIRE_SCHEMA_FORMAT 7	/* src/pg/ddl/record.c */
#define WIRE_SCHEMA_FORMAT_BOUNDED 4	/* who reads it knows bounded reads (src/pg/ddl/settings.c) */
#define WIRE_SCHEMA_FORMAT_LISTED 5	/* ... nodedb.forward_tables */
#define WIRE_SCHEMA_FORMAT_TYPE_OIDS 6	/* a command names the OIDs of its types (src/pg/ddl/type_oids.c) */

/* Of the first release, which does not tell: [WIRE_FORMAT_...] in the order above. */
#define WIRE_FORMATS_FIRST ((WireFormats) {{3, 3, 4, 1, 1, 2, 1, 0, 0, 0, 0}})

/* ---- what must be equal on all nodes (wire_traits.c) ---- */

#define WIRE_TRAITS_MAX 1536	/* bytes, with the terminating zero */
#define WIRE_TRAIT_MAX 96

typedef struct WireTrait
{
	char		name[WIRE_TRAIT_MAX];	/* '~' in front: differences are shown, and refuse nobody */
	char		value[WIRE_TRAIT_MAX];	/* may be empty */
} WireTrait;

bool		wire_traits_valid(const char *traits);
bool		wire_trait_next(const char **at, WireTrait *out);	/* false: that was all */
bool		wire_trait_find(const char *traits, const char *name, WireTrait *out);
/* The next one behind *at that `others` has with another value; a name that one side lacks is none. */
bool		wire_trait_differs(const char **at, const char *others, WireTrait *mine, WireTrait *other);
bool		wire_trait_add(char traits[WIRE_TRAITS_MAX], const WireTrait *t);	/* false: there is no room */

/* ---- items of a frame ---- */

typedef struct WireProposal
{
	NdGroupId	group;
	uint64_t	request;		/* chosen by the sender, echoed in the answer */
	const uint8_t *entry;
	size_t		len;
} WireProposal;

typedef enum WireAnswerKind
{
	WIRE_ACCEPTED = 0,			/* in the leader's log at (index, term): not committed yet */
	WIRE_NOT_LEADER = 1,		/* `leader` may know better */
	WIRE_BUSY = 2,
	WIRE_REFUSED = 3			/* malformed or too big: never again */
} WireAnswerKind;

typedef struct WireAnswer
{
	NdGroupId	group;
	uint64_t	request;
	WireAnswerKind kind;
	NdNodeId	leader;
	uint64_t	index;
	uint64_t	term;
} WireAnswer;

typedef struct WireGossip
{
	NdGroupId	group;
	uint64_t	stored;			/* min(commit, durable): the sender never asks for entries at or below it again */
	uint64_t	applied;		/* durably in its tables */
	uint64_t	checksum_index;	/* 0: none yet */
	uint64_t	checksum;		/* of its certifier when everything up to checksum_index was judged */
	uint64_t	shown;			/* visible in its tables */
	uint64_t	shown_wanted;	/* not 0: tell when yours show this entry */
	bool		no_space;		/* the sender's disk is full: it should not lead */
	uint64_t	prepared;		/* of the chunks up to here it has replayed all that it replays ahead of their TXN */
	uint64_t	prepared_wanted;	/* not 0: tell how far you are with that, until you are here */
	uint32_t	groups_max;		/* of group 0: the sender has room for so many data groups, and makes those that the meta record says; 0: it does not say */
	WireFormats formats;		/* beside groups_max; otherwise nobody looks at them */
	const char *traits;			/* likewise; NULL or empty: it has not said. Valid during the call */
	uint64_t	term;			/* the sender's hard state was durable in it */
	/* Of group 0, src/node/disk_rollback.c. */
	bool		recall;			/* what do you remember of me? */
	bool		recalls;		/* that is: */
	const uint64_t *recalled;	/* fours: group, term, stored, acked; valid during the call */
	uint32_t	n_recalled;		/* numbers */
	/* Of data groups, src/node/copy_checkpoint.h. */
	uint64_t	first;			/* the sender's log begins with this entry; 0: it does not say */
	uint64_t	wants;			/* not 0: the sender will need the log from this entry on, whatever `stored` says, and wants to hear that others keep it */
	uint64_t	held;			/* the answer, to that node alone: its `wants`, which was heard */
	uint64_t	cuts;			/* not 0: the sender would let its log begin here, and some voter lacks what is before (src/node/donors.c) */
} WireGossip;

typedef struct WireSleep
{
	NdGroupId	group;
	uint64_t	term;
	uint64_t	commit;			/* = last index: the leader has nothing more to say */
} WireSleep;

/* Group 0's committed configuration as of its index; only tells the receiver whose connections to expect. */
typedef struct WireMembers
{
	uint64_t	index;
	const RaftConfiguration *configuration;
} WireMembers;

/*
 * Snapshots (src/node/README.md). A stream of bytes: first the certifier's checkpoint, checkpoint_bytes of them, then what the sender's host gives.
 * index <= checkpoint <= applied: the log begins behind `index`, which is also below every chunk that a TXN behind `applied` may name.
 */
#define WIRE_SNAPSHOT_CHUNK_MAX (1u << 20)	/* bytes of data */
#define WIRE_CHECKPOINT_BYTES_MAX (1u << 30)

typedef struct WireSnapshotOffer
{
	NdGroupId	group;
	uint64_t	id;				/* chosen by the sender, never again */
	uint64_t	index;
	uint64_t	term;			/* of the entry at index */
	uint64_t	checkpoint;
	uint64_t	applied;
	uint64_t	checkpoint_bytes;
	const RaftConfiguration *configuration;	/* as of index, with its own index */
	uint64_t	first;			/* the sender's log still begins with this entry: whose own reaches down to it needs no snapshot; 0: it does not say */
} WireSnapshotOffer;

typedef struct WireSnapshotChunk
{
	NdGroupId	group;
	uint64_t	id;
	uint64_t	offset;			/* in the stream */
	const uint8_t *data;
	size_t		len;			/* 0 only when it is the last */
	bool		last;
	uint64_t	checksum;		/* wire_snapshot_checksum(); for the receiver to compare */
} WireSnapshotChunk;

typedef enum WireSnapshotAckKind
{
	WIRE_SNAPSHOT_NEXT = 0,		/* everything below offset is with the host */
	WIRE_SNAPSHOT_AGAIN = 1,	/* go on from offset: what you sent behind it was lost, or never came */
	WIRE_SNAPSHOT_INSTALLED = 2,	/* done, or not needed: the log has the entry at index */
	WIRE_SNAPSHOT_REFUSED = 3
} WireSnapshotAckKind;

typedef struct WireSnapshotAck
{
	NdGroupId	group;
	uint64_t	id;
	WireSnapshotAckKind kind;
	uint64_t	offset;
} WireSnapshotAck;

/* How the sender is, to each peer about once a second (src/node/member_health.h). Older nodes skip it. */
typedef struct WireHealth
{
	uint64_t	sent;			/* the sender's clock, in microseconds since 1970 */
	uint64_t	echoed;			/* `sent` of the last one that came from the receiver; 0: none */
	uint64_t	held;			/* microseconds between its arrival and `sent` */
	uint64_t	reached;		/* entries of all groups, added up, that it has stored and knows to be committed */
	uint64_t	lag;			/* committed entries that its tables lack */
	uint32_t	disk_us;		/* so long a flush of its log takes */
	uint32_t	leads;			/* groups */
	uint32_t	clients;		/* sessions that its end would end */
	bool		ready;			/* it has caught up since its start */
	bool		drained;		/* it knows that it is: `clients` are those that have yet to go */
	uint32_t	serving;		/* its ServingReason plus 1 (node/serving_reason.h); 0 from older nodes */
	uint64_t	applied;		/* its position for flow control (core/flow/flow.h); 0 from older nodes */
	uint32_t	catch_up_ms;	/* its estimate of the time that it needs to apply `lag` */
	uint32_t	unreached_groups;	/* data groups of whose replicas it reaches no majority; 0 from older nodes */
	bool		disk_full;		/* it has only its reserve of disk space left */
	bool		frees_space;	/* it runs a command such as DROP TABLE, for which a log may use its reserve */
	bool		connections_full;	/* it has no free connection slots for ordinary roles */
	bool		link_is_poor;	/* its link to the receiver (node/link_quality.h) */
	uint32_t	flawed_links;	/* its links to the other members that are not flawless */
	uint32_t	unlinked_count;
	NdNodeId	unlinked[RAFT_MEMBERS_MAX];	/* members that it reaches only through a third one, or not at all */
	bool		tablespace_full;	/* like `disk_full`, for the disk of any tablespace */
	bool		is_idle;		/* it has nothing that it could apply, so any `lag` waits for other nodes */
	bool		needs_copy;		/* its log cannot take new entries until it has a node copy */
} WireHealth;

/* A message of the lock service (src/core/locks). Older nodes skip it. */
typedef struct WireLocks
{
	const uint8_t *data;
	size_t		len;
} WireLocks;

/* The users of WireMessage. The numbers are on the wire. */
typedef enum WireService
{
	WIRE_SERVICE_BACKENDS = 0,	/* wire_backends.h */
	WIRE_SERVICE_CALLS = 1,		/* src/node/calls.c */
	WIRE_SERVICE_BULK = 2,
	WIRE_SERVICE_BRANCHES = 3,
	WIRE_SERVICE_ROUTES = 4,
	WIRE_SERVICE_REPLICAS = 5,
	WIRE_SERVICE_SNAPSHOTS = 6,
	WIRE_SERVICE_MOVES = 7,
	WIRE_SERVICE_RELAY = 8,
	WIRE_SERVICES
} WireService;

/* A message between hosts (src/node/messages.h). Older nodes skip it. */
typedef struct WireMessage
{
	uint32_t	service;		/* WireService, or a number that only a newer node knows */
	const uint8_t *data;
	size_t		len;
} WireMessage;

/* Of the data and where it belongs. */
uint64_t	wire_snapshot_checksum(const WireSnapshotChunk *c);

/* Each appends; when memory runs out buf->failed is set. Heartbeats and their replies travel in a short form, many groups in one frame. */
void		wire_put_raft(NdBuf *buf, const RaftMessage *m);
void		wire_put_proposal(NdBuf *buf, const WireProposal *p);
void		wire_put_answer(NdBuf *buf, const WireAnswer *a);
void		wire_put_gossip(NdBuf *buf, const WireGossip *g);
void		wire_put_sleep(NdBuf *buf, const WireSleep *s);
void		wire_put_members(NdBuf *buf, const WireMembers *m);
void		wire_put_snapshot_offer(NdBuf *buf, const WireSnapshotOffer *o);
void		wire_put_snapshot_chunk(NdBuf *buf, const WireSnapshotChunk *c);
void		wire_put_snapshot_ack(NdBuf *buf, const WireSnapshotAck *a);
void		wire_put_health(NdBuf *buf, const WireHealth *h);
void		wire_put_locks(NdBuf *buf, const WireLocks *l);
void		wire_put_message(NdBuf *buf, const WireMessage *m);

typedef struct WireSink
{
	void		(*raft)(void *ctx, const RaftMessage *m);	/* payloads are referenced by whoever keeps them */
	void		(*proposal)(void *ctx, const WireProposal *p);	/* bytes valid during the call */
	void		(*answer)(void *ctx, const WireAnswer *a);
	void		(*gossip)(void *ctx, const WireGossip *g);
	void		(*sleep)(void *ctx, const WireSleep *s);
	void	   *ctx;
	void		(*members)(void *ctx, const WireMembers *m);	/* NULL: not wanted; as the following */
	void		(*snapshot_offer)(void *ctx, const WireSnapshotOffer *o);
	void		(*snapshot_chunk)(void *ctx, const WireSnapshotChunk *c);	/* bytes valid during the call */
	void		(*snapshot_ack)(void *ctx, const WireSnapshotAck *a);
	void		(*health)(void *ctx, const WireHealth *h);
	void		(*locks)(void *ctx, const WireLocks *l);	/* bytes valid during the call */
	void		(*message)(void *ctx, const WireMessage *m);	/* bytes valid during the call */
} WireSink;

/* ND_INVALID, ND_VERSION (a configuration of a newer version): nothing was handed out. ND_NOMEM: perhaps a part, as if the rest were lost. */
NdStatus	wire_decode(const uint8_t *data, size_t len, NdNodeId from, NdNodeId to, const WireSink *sink);

/* ---- joining ---- */

typedef struct WireJoinRequest
{
	char		token[256];		/* the secret, zero-terminated */
	char		name[ND_NAME_MAX];
	char		address[ND_ADDRESS_MAX];
	uint64_t	host_id;
	uint32_t	format_min;		/* entry formats that the node can read */
	uint32_t	format_max;
	WireFormats formats;		/* as in gossip */
	char		traits[WIRE_TRAITS_MAX];	/* empty: the first release, which does not say */
	uint32_t	groups_max;		/* it has room for so many data groups; 0: it does not say */
	NdNodeId	replaces;		/* this member is dead, and may be removed where its name or address is wanted; 0: nobody */
	/* As in WireMember. Older releases ignore these fields, so check the member in the answer. */
	WireKey		key;
	char		zone[ND_ZONE_MAX];
	bool		witness;
} WireJoinRequest;

typedef enum WireJoinKind
{
	WIRE_JOIN_ACCEPTED = 0,
	WIRE_JOIN_REFUSED = 1,		/* text says why; asking again does not help */
	WIRE_JOIN_ELSEWHERE = 2,	/* ask at leader_address; empty: no leader now, ask again */
	WIRE_JOIN_LATER = 3			/* the replaced node's replicas are being copied: ask again */
} WireJoinKind;

typedef struct WireJoinAnswer
{
	WireJoinKind kind;
	char		text[256];		/* one sentence for people */
	char		leader_address[ND_ADDRESS_MAX];
	uint64_t	cluster_id;
	NdNodeId	node;			/* the id given to the asker */
	uint32_t	n_data_groups;
	uint64_t	certifier_keys_max;	/* NodeConfig.certifier for the first start: a group's limits are the same on all its replicas */
	uint64_t	certifier_ids_max;
	bool		has_sequencer;	/* the cluster has a sequencer group; those that were founded before there was one have none */
	char		traits[WIRE_TRAITS_MAX];	/* the cluster's, to compare; empty: not known */
	bool		tls_required;	/* as in WireMeta */
	uint32_t	n_members;
	WireMember	members[RAFT_MEMBERS_MAX];
} WireJoinAnswer;

NdStatus	wire_encode_join_request(const WireJoinRequest *r, NdBuf *out);
NdStatus	wire_decode_join_request(const uint8_t *data, size_t len, WireJoinRequest *out);
NdStatus	wire_encode_join_answer(const WireJoinAnswer *a, NdBuf *out);
NdStatus	wire_decode_join_answer(const uint8_t *data, size_t len, WireJoinAnswer *out);

/* ---- what group 0 keeps ---- */

/* A member's name and so on, as RaftMember.context. ND_INVALID: does not fit, or malformed; ND_VERSION. */
NdStatus	wire_member_to_raft(const WireMember *m, RaftMember *out);
NdStatus	wire_member_from_raft(const RaftMember *m, WireMember *out);

#define WIRE_DATA_GROUPS_MAX 256

/* The only kind of DATA entry in group 0: the newest one counts. */
typedef struct WireMeta
{
	NdNodeId	highest_node;	/* no id up to this one is given out again */
	uint32_t	n_data_groups;
	uint64_t	certifier_keys_max;
	uint64_t	certifier_ids_max;
	bool		has_token;
	uint8_t		token_hash[WIRE_TOKEN_HASH_BYTES];
	uint32_t	replication_factor;	/* always 0: the factor is in the placement records */
	WireFormats formats;		/* that every member reads, from this record on and for good. The first release's: a record that it can read */
	char		traits[WIRE_TRAITS_MAX];	/* the cluster's; only beside formats */
	uint32_t	voters;			/* so many members vote, the others learn; 0: all vote. Only beside formats */
	uint64_t	given_up[WIRE_DATA_GROUPS_MAX + 1];	/* by data group: what stands before this entry is kept for no voter; 0: all is. Likewise */
	/* From format 6 on, written only when every member reads that format. */
	bool		tls_required;	/* members refuse connections without TLS; never reset */
	char		preferred_zone[ND_ZONE_MAX];	/* leaders should be in this zone; empty if there is none */
} WireMeta;

NdStatus	wire_encode_meta(const WireMeta *m, NdBuf *out);
NdStatus	wire_decode_meta(const uint8_t *data, size_t len, WireMeta *out);	/* ND_INVALID, ND_VERSION */

/* To the leader of group 0, as a proposal there, never an entry: let there be so many data groups. */
NdStatus	wire_encode_growth(uint32_t n_data_groups, NdBuf *out);
NdStatus	wire_decode_growth(const uint8_t *data, size_t len, uint32_t *n_data_groups);	/* ND_INVALID, ND_VERSION */

/* SHA-256 of the token (FIPS 180-4): the log must not hold what lets a reader of it join. */
void		wire_token_hash(const void *secret, size_t len, uint8_t out[WIRE_TOKEN_HASH_BYTES]);
bool		wire_token_equal(const uint8_t a[WIRE_TOKEN_HASH_BYTES], const uint8_t b[WIRE_TOKEN_HASH_BYTES]);	/* in constant time */

#endif
