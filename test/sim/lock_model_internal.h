/*
 * lock_model_internal.h: the state that the model's processes, host and checkers share.
 */
#ifndef ND_LOCK_MODEL_INTERNAL_H
#define ND_LOCK_MODEL_INTERNAL_H

#include "lock_model.h"

#define MODEL_PROCESSES 3 /* on each node */
#define MODEL_TABLES (2 * MODEL_GROUPS)
#define MODEL_KEYS 16
#define MODEL_VISITS_MAX 256
#define MODEL_ALL_PROCESSES (MODEL_NODES_MAX * MODEL_PROCESSES)

typedef enum ProcessState
{
	PROCESS_IDLE = 0,
	PROCESS_RUNNING,
	PROCESS_OPENING, /* waits for a table lock that visits its node */
	PROCESS_ASKING,
	PROCESS_APPLYING, /* has the lock, and waits for its index */
	PROCESS_IN_HEAP,  /* waits for processes of its own node */
	PROCESS_RESTARTING,
	PROCESS_COMMITTING
} ProcessState;

typedef struct ModelLock
{
	LockSpec spec;
	uint32_t number;
	uint64_t index;
	bool held;	  /* in the cluster */
	bool covered; /* by its owner's lock on all rows, so the service does not know it */
} ModelLock;

typedef struct ModelProcess
{
	NdNodeId node;
	uint32_t pid;
	ProcessState state;
	uint64_t wake_us;
	/* Its transaction: */
	uint32_t serial;
	uint32_t steps_left;
	uint32_t group_mask;   /* where it may take locks */
	uint32_t touched_mask; /* where it has done so */
	uint32_t open_mask;	   /* tables on which it has a weak lock */
	uint32_t last_number;
	uint32_t lock_count;
	ModelLock locks[MODEL_LOCKS_MAX + 1]; /* locks[lock_count] is the one that it is taking */
	uint64_t base[MODEL_GROUPS + 1];
	LockFilter filter; /* of its one lock on all rows */
	uint64_t lock_timeout_us;
	bool aborted;
	bool unknown;
	/* Its wait: */
	uint64_t wait_id;
	uint64_t wait_begin_us;
	uint64_t check_us;
	uint32_t deadlock_timeout_ms;
	bool refused;
	bool has_verdict;
	LockVerdict verdict;
	bool seen_in_cycle;
	bool cycles_overlap; /* each of them can have a victim, also on one server */
	bool spared;		 /* its cycle has had a victim */
} ModelProcess;

/* What stays known of a transaction after its end. */
typedef struct ModelTransaction
{
	ModelProcess *process; /* NULL: it has ended */
	uint64_t begin_us;
	uint64_t commit_index[MODEL_GROUPS + 1];
	uint32_t table_lock_mask; /* by number: the table locks that it holds, or committed under */
	bool passes;
	bool abandoned;
	bool clean; /* it committed, and no fault could have cost it a lock */
} ModelTransaction;

typedef struct ModelGrant
{
	bool active;
	bool revoking;
	uint64_t index;
	LockFilter filter;
} ModelGrant;

typedef struct ModelVisit
{
	LockVisit visit;
	uint64_t wait_id; /* its place in the node's queue for the table */
	bool reported;
	bool locked;
	bool left;
	uint64_t left_index;
} ModelVisit;

typedef struct ModelNode
{
	LockModel *model;
	NdNodeId id;
	Locks *locks; /* NULL: it is down */
	uint64_t suspect_until_us;
	bool must_collect;
	ModelProcess processes[MODEL_PROCESSES];
	ModelGrant grants[MODEL_TABLES][LOCKS_ROW_MODES];
	uint32_t visit_count;
	ModelVisit visits[MODEL_VISITS_MAX];
} ModelNode;

struct LockModel
{
	ModelDriver driver;
	NdRandom random;
	bool draining;
	uint64_t suspect_until_us; /* the latest of any node */
	uint64_t wait_count;
	ModelTotals totals;
	/* What the seed has chosen; rates are per mille: */
	uint32_t key_count;
	uint32_t table_lock_rate;
	uint32_t all_rows_rate;
	uint32_t batch_rate;
	uint32_t think_us;
	ModelTransaction *transactions; /* by serial, from 1 */
	uint32_t transaction_count;
	uint32_t transaction_capacity;
	uint64_t last_commit[MODEL_TABLES][MODEL_KEYS][LOCKS_ROW_MODES][MODEL_NODES_MAX];
	NdNodeId node_end;
	ModelNode *nodes[MODEL_NODES_MAX];
};

static inline NdGroupId model_group_of(const LockSpec *spec)
{
	return locks_is_table_mode(spec->mode) ? LOCKS_TABLE_GROUP : 1 + (NdGroupId) spec->table / 2;
}

static inline LockOwnerId model_owner_of(const ModelProcess *process)
{
	return (uint64_t) process->serial << 32 | process->pid;
}

static inline ModelTransaction *model_transaction(const LockModel *model, LockOwnerId owner)
{
	return &model->transactions[owner >> 32];
}

static inline uint64_t model_now(const LockModel *model)
{
	return model->driver.now_us(model->driver.ctx);
}

static inline bool model_chance(LockModel *model, uint32_t per_mille)
{
	return nd_random_below(&model->random, 1000) < per_mille;
}

static inline bool model_waits(const ModelProcess *process)
{
	return process->state == PROCESS_OPENING || process->state == PROCESS_ASKING ||
		   process->state == PROCESS_IN_HEAP;
}

/* lock_model.c */
void model_log(const LockModel *model, NdNodeId node, const char *format, ...)
	__attribute__((format(printf, 3, 4)));
void model_fail(const LockModel *model, const char *checker, const char *format, ...)
	__attribute__((format(printf, 3, 4)));
/* The process has the lock that it is taking. */
void model_acquired(LockModel *model, ModelProcess *process, uint64_t index);
bool model_specs_conflict(const LockSpec *a, const LockSpec *b);
/* Does `holder` block the lock that `waiter` is taking, on their common node? */
bool model_blocks_in_heap(const ModelProcess *holder, const ModelProcess *waiter);
bool model_visit_blocks(const ModelVisit *visit, const ModelProcess *waiter);

/* lock_model_host.c */
/* Unlocks tables. Their waiters run before model_step_host() locks them for the next visit. */
void model_end_visits(ModelNode *node);
void model_step_host(ModelNode *node);

/* lock_model_checks.c */
void model_check_acquired(LockModel *model, const ModelProcess *process);
void model_check_leave(const ModelNode *node, LockVisitId id, uint64_t index);
void model_mark_cycles(const LockModel *model);
void model_check_victim(const LockModel *model, const ModelProcess *victim);

#endif
