/*
 * utility_call.h: the arguments of ProcessUtility, for a hook that calls the next one from a
 * callback.
 */
#ifndef NODEDB_UTILITY_CALL_H
#define NODEDB_UTILITY_CALL_H

#include "compat.h"

#include "tcop/utility.h"

typedef struct UtilityCall
{
	PlannedStmt *pstmt;
	const char *source;
	bool read_only_tree;
	ProcessUtilityContext context;
	ParamListInfo params;
	QueryEnvironment *env;
	DestReceiver *dest;
	QueryCompletion *qc;
} UtilityCall;

#endif
