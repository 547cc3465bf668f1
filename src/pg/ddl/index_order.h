/*
 * index_order.h: makes a replayed command see a table's indexes in the origin's order.
 */
#ifndef NODEDB_DDL_INDEX_ORDER_H
#define NODEDB_DDL_INDEX_ORDER_H

#include "ddl_internal.h"

/* The tables whose indexes the command may copy, rebuild or choose from. */
extern List *index_order_tables(const DdlCommand *c);
/* The OIDs of a table's indexes in ascending order. This needs no lock on the table. */
extern List *index_order_list(Oid table);

/* At the origin, before a command: add the order for each of those tables as a result. */
extern void index_order_describe(DdlCommand *c);
/* At the origin: move the selected indexes to the end of each table's list while `run` runs. */
extern void index_order_postpone(const List *tables, bool (*is_postponed)(Oid index),
								 void (*run)(void *arg), void *arg);
/* On a replica: call `run` with those orders in force. */
extern void index_order_run(const List *results, void (*run)(void *arg), void *arg);

#endif
