/*
 * expression_memory.h: the memory of expression states that a transaction keeps across statements.
 *
 * After an error, an SQL function would resume its aborted query, so the states must be discarded.
 * While they are in use, their memory therefore belongs to the current subtransaction, and the
 * caller's cache must not refer to them.
 */
#ifndef NODEDB_EXPRESSION_MEMORY_H
#define NODEDB_EXPRESSION_MEMORY_H

#include "compat.h"

#include "executor/executor.h"
#include "utils/memutils.h"

/* Returns a new state to prepare expressions with. It is in use. */
static inline EState *expression_memory_create(void)
{
	MemoryContext caller = MemoryContextSwitchTo(CurTransactionContext);
	EState *estate = CreateExecutorState();

	MemoryContextSwitchTo(caller);
	return estate;
}

static inline void expression_memory_use(MemoryContext memory)
{
	MemoryContextSetParent(memory, CurTransactionContext);
}

static inline void expression_memory_keep(MemoryContext memory)
{
	MemoryContextSetParent(memory, TopTransactionContext);
}

#endif
