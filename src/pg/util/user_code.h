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

/* Returns InvalidOid unless the function is user code, and STABLE if that is required. */
static inline Oid user_code_look_up(Oid function, bool must_be_stable)
{
	HeapTuple tuple;
	Form_pg_proc form;
	Oid language;

	if (function < FirstUnpinnedObjectId ||
		!HeapTupleIsValid(tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function))))
		return InvalidOid;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	language =
		must_be_stable && form->provolatile != PROVOLATILE_STABLE ? InvalidOid : form->prolang;
	ReleaseSysCache(tuple);
	return language == INTERNALlanguageId || language == ClanguageId ? InvalidOid : language;
}

static inline Oid user_code_language(Oid function)
{
	return user_code_look_up(function, false);
}

static inline Oid user_code_stable_language(Oid function)
{
	return user_code_look_up(function, true);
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
