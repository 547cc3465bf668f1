/*
 * locks_kit.h: several lock services on a fake network and a fake log, for test_locks*.c.
 *
 * By default each node has a host that describes every callback in a line of text, which a test
 * compares with expect(). Owners are numbered node * 10 + n, and that is also their process id.
 */
#ifndef ND_LOCKS_KIT_H
#define ND_LOCKS_KIT_H

#include "../../src/core/locks/locks_internal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define KIT_NODES 4
#define KIT_GROUPS 2
#define KIT_PING_TICKS 5
#define KIT_SILENCE_TICKS 50
#define KIT_RECOVERY_TICKS 20
#define KIT_QUIET_TICKS 10
#define KIT_UNUSED_TICKS 200
#define KIT_TABLE 7
#define KIT_TEST(test) cmocka_unit_test_setup_teardown(test, kit_setup, kit_teardown)

#define KEY_SHARE KEY_ROW_SHARE_KEY
#define SHARE KEY_ROW_SHARE
#define NO_KEY_UPDATE KEY_ROW_NO_KEY_UPDATE
#define UPDATE KEY_ROW_UPDATE
#define EXCLUSIVE_TABLE KEY_REL_ACCESS_EXCLUSIVE

typedef struct KitMessage
{
	NdNodeId from;
	NdNodeId to;
	uint64_t due_ms;
	uint8_t *data;
	size_t len;
} KitMessage;

typedef struct KitNode
{
	NdNodeId id;
	Locks *locks; /* NULL: it has crashed, and its connections are closed */
	uint32_t incarnation;
	bool silent; /* it is connected, but all messages from it and to it are lost */
	uint64_t delivered[KIT_GROUPS + 1];
	/* The default host: */
	bool refuses_grants;
	bool must_collect;
	uint32_t last_number[10]; /* by owner */
	LockFilter filter;		  /* of the last grant or lock on all rows */
	uint64_t granted_table;	  /* of the last grant */
	uint8_t granted_mode;
	LockVisit visit; /* the last one */
	LockWait waits[8];
	LockEdge edges[8];
	uint32_t wait_count;
	uint32_t edge_count;
} KitNode;

typedef struct Kit
{
	KitNode nodes[KIT_NODES + 1];
	uint32_t node_count;
	uint64_t now_ms;
	uint64_t term;
	uint64_t last[KIT_GROUPS + 1];
	uint64_t commit[KIT_GROUPS + 1];
	uint64_t commit_bound[KIT_GROUPS + 1];
	uint32_t lose[KIT_NODES + 1][KIT_NODES + 1]; /* so many of the next messages, by from and to */
	void (*route)(KitMessage message);			 /* NULL: kit_post() */
	LockHost (*host)(NdNodeId node);			 /* NULL: the default host */
	KitMessage *queue;
	size_t queue_count;
	size_t queue_capacity;
	uint64_t sent_count;
	uint64_t sent_bytes;
	uint64_t expedited_index;
	bool partial; /* some nodes may lack the log */
	bool quiet;	  /* callbacks are only counted */
	uint64_t event_count;
	char events[4096];
} Kit;

extern Kit kit;

/* Starts the nodes, with node 1 as the leader of all groups. */
void kit_begin(uint32_t node_count);
void kit_end(void);
/* For cmocka: three nodes. */
int kit_setup(void **state);
int kit_teardown(void **state);

/* Returns false if there is no memory. */
bool kit_start(NdNodeId node);
void kit_crash(NdNodeId node);
/* All nodes learn of a new term. Nothing is delivered yet. */
void kit_elect(NdGroupId group, NdNodeId leader);
/* Queues a copy of the message. */
void kit_post(KitMessage message);
/* Delivers messages until none is due. */
void kit_run(void);
void kit_ticks(uint32_t count);

Locks *locks_of(LockOwnerId owner);
/* These return the lock's number, and deliver nothing. */
uint32_t ask_in(NdGroupId group, LockOwnerId owner, LockSpec spec);
uint32_t ask(LockOwnerId owner, uint64_t key, uint8_t mode, uint8_t flags);
uint32_t note(LockOwnerId owner, uint64_t key, uint8_t mode);
void release_all(LockOwnerId owner);
/* Appends the owner's commit to the log of group 1 and returns its index. */
uint64_t append_commit(LockOwnerId owner);
void deliver_commit(NdNodeId node, LockOwnerId owner, uint64_t index);
/* Both, on all nodes. */
uint64_t commit(LockOwnerId owner);

/* Runs, and returns the events since the last call. */
const char *kit_events(void);
#define expect(text) assert_string_equal(kit_events(), text)
/* True if no client and no lock table has an owner, a lock or a visit. */
bool kit_is_empty(void);

#endif
