/*
 * internal.h: runs nodedb's own queries inside a user's transaction.
 */
#ifndef NODEDB_INTERNAL_H
#define NODEDB_INTERNAL_H

#include "util/rights.h"

#include "catalog/pg_type_d.h"
#include "utils/builtins.h"

/*
 * Run queries through SPI with superuser privileges. They read what this node has applied so far.
 * Allocate any result that must outlive the call outside SPI's memory context.
 */
extern void session_internal_begin(Rights *caller);
extern void session_internal_end(const Rights *caller);
extern void session_internal(void (*run)(void *arg), void *arg);

/* ---- statements, for a caller that is connected to SPI ---- */

typedef struct Argument
{
	Oid type;
	Datum value;
	bool is_null;
} Argument;

/* The values of $1, $2 and so on. A statement without parameters takes NULL instead. */
#define ARGUMENTS(...) ((const Argument[]){__VA_ARGS__, {InvalidOid}})
#define ARGUMENT_TEXT(string) ((Argument){TEXTOID, CStringGetTextDatum(string)})
#define ARGUMENT_TEXT_OR_NULL(string)                                                              \
	((string) != NULL ? ARGUMENT_TEXT(string) : (Argument){TEXTOID, .is_null = true})
#define ARGUMENT_INT4(number) ((Argument){INT4OID, Int32GetDatum(number)})
#define ARGUMENT_INT8(number) ((Argument){INT8OID, Int64GetDatum(number)})
#define ARGUMENT_OID(oid) ((Argument){OIDOID, ObjectIdGetDatum(oid)})

/* Run a statement that sees the transaction's earlier changes. Returns SPI_processed. */
extern uint64 internal_run(const char *sql, const Argument *arguments);
/*
 * Run a query under the active snapshot, for at most rows_max rows, or for all if that is 0. With a
 * replication factor, a query that shares a client's snapshot waits for all groups.
 */
extern uint64 internal_read(const char *sql, const Argument *arguments, long rows_max);

/* A value of the last result. Rows count from 0 and columns from 1. The text of a null is NULL. */
extern Datum internal_value(uint64 row, int column, bool *is_null);
extern char *internal_text(uint64 row, int column);

#endif
