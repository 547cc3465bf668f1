/*
 * user_code.h: tells functions in SQL or a procedural language from compiled ones.
 */
#ifndef NODEDB_USER_CODE_H
#define NODEDB_USER_CODE_H

#include "compat.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "nodes/params.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* Returns InvalidOid unless the function is user code. */
static inline Oid user_code_language(Oid function)
{
	HeapTuple tuple;
	Oid language;

	if (function < FirstUnpinnedObjectId ||
		!HeapTupleIsValid(tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function))))
		return InvalidOid;
	language = ((Form_pg_proc) GETSTRUCT(tuple))->prolang;
	ReleaseSysCache(tuple);
	return language == INTERNALlanguageId || language == ClanguageId ? InvalidOid : language;
}

/*
 * Whether the function is written in SQL or a procedural language, and is not built in. Whatever its
 * declared volatility, such a function can run queries and read the session's state.
 */
static inline bool function_is_user_code(Oid function)
{
	return OidIsValid(user_code_language(function));
}

/* Whether it is neither built in nor PARALLEL SAFE. Even in C, it may then read its process's state. */
static inline bool function_is_parallel_unsafe(Oid function)
{
	return function >= FirstNormalObjectId && func_parallel(function) != PROPARALLEL_SAFE;
}

static inline bool function_may_read_session(Oid function)
{
	return function_is_user_code(function) || function_is_parallel_unsafe(function);
}

/* Every function adds an error context. So do COPY, SPI and the protocol's messages with parameters. */
static inline bool user_code_may_be_running(void)
{
	for (const ErrorContextCallback *context = error_context_stack; context != NULL;
		 context = context->previous)
		if (context->callback != ParamsErrorCallback)
			return true;
	return false;
}

/* function_is_user_code() as a callback for check_functions_in_node(). */
static inline bool user_code_checker(Oid function, void *context)
{
	return function_is_user_code(function);
}

/* A callback for check_functions_in_node() that also counts the compiled functions of users. */
static inline bool user_function_checker(Oid function, void *context)
{
	return function >= FirstNormalObjectId;
}

#endif
