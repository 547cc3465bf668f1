/*
 * direct_calls.c: calls built-in functions as an extension would, for 018_redirection.py.
 */
#include "postgres.h"

#include "fmgr.h"
#include "utils/fmgrprotos.h"

PG_MODULE_MAGIC;

#define CALLS(name, builtin)                                                                       \
	PG_FUNCTION_INFO_V1(name);                                                                     \
	Datum name(PG_FUNCTION_ARGS)                                                                   \
	{                                                                                              \
		return builtin(fcinfo);                                                                    \
	}

CALLS(c_nextval, nextval_oid)
CALLS(c_lo_create, be_lo_create)
CALLS(c_lo_open, be_lo_open)
CALLS(c_lo_put, be_lo_put)
CALLS(c_notify, pg_notify)
CALLS(c_cancel, pg_cancel_backend)
CALLS(c_advisory_lock, pg_advisory_xact_lock_int8)
