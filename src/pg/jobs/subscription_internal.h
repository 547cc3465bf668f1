/*
 * subscription_internal.h: shared by the files for the cluster's subscriptions (README.md).
 *
 * `subid` is a subscription's OID on this node, and `id` its key in nodedb.subscriptions. Unless
 * stated otherwise, the caller is inside session_internal().
 */
#ifndef NODEDB_SUBSCRIPTION_INTERNAL_H
#define NODEDB_SUBSCRIPTION_INTERNAL_H

#include "internal.h"
#include "jobs.h"

#include "access/xlogdefs.h"

/* The subscription's name follows this in nodedb.runners. */
#define SUBSCRIPTION_WORK "subscription "
#define IS_OF_THIS_DATABASE                                                                        \
	"subdbid = (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())"
/* A FROM clause with this database's cluster-wide subscriptions. */
#define SHARED_SUBSCRIPTIONS                                                                       \
	"pg_catalog.pg_subscription s JOIN nodedb.subscriptions ON name = subname "                    \
	"AND " IS_OF_THIS_DATABASE

/* A number in the last result, or 0 for a null. */
static inline int64 subscription__number(uint64 row, int column)
{
	bool is_null;
	Datum value = internal_value(row, column, &is_null);

	return is_null ? 0 : DatumGetInt64(value);
}

/* ---- subscription_catalog.c ---- */

/* Whether this database has the tables of release 0.7. It needs only a transaction. */
extern bool subscription__has_tables(void);
/* Returns 0 if the subscription is node-local or does not exist. */
extern int64 subscription__id(Oid subid);
/* Lock the subscription's row on all nodes. Returns false if it has been dropped. */
extern bool subscription__lock(int64 id);
/* The subscription's catalog rows as JSON, in the transaction's memory context. */
extern char *subscription__describe(Oid subid);
/* The catalog rows that a worker's transaction has written, as a change, or NULL. */
extern char *subscription__worker_change(Oid subid);
/* What has changed since the description `before`, which is "{}" for a new subscription. */
extern char *subscription__change_since(Oid subid, const char *before);
/* Have all other nodes make this change when the transaction commits. */
extern void subscription__send(int64 id, const char *change);
/* Create this node's replication origin if necessary, and move it forward or back. */
extern void subscription__set_origin(Oid subid, Oid relid, XLogRecPtr lsn);
extern void subscription__drop_unused_origins(void);

/* ---- subscription_slots.c ---- */

typedef struct PublisherSlots
{
	int64 id;
	Oid subid;
	int64 stream;		/* of a table's worker, otherwise 0 */
	int64 slot_attempt; /* of a table's worker */
	bool evicts;		/* an earlier runner may still hold the slot */
} PublisherSlots;

/* Adapt this process's commands to the publisher, until a call with NULL. It runs no query. */
extern void subscription__manage_slots(const PublisherSlots *slots);
/* In a table's worker, before its copy: let other nodes find its connection on the publisher. */
extern void subscription__name_connection(void);

/* ---- subscription_command.c ---- */

/* Disable a subscription, and keep it from using or dropping a slot that another cluster needs. */
extern void subscription__detach(Oid subid);
/* After a command or subscription__detach(): replicate the change, and update the streams. */
extern void subscription__finish_change(int64 id, Oid subid, const char *before);
/* Before a commit, outside session_internal(): replicate pg_replication_origin_advance(). */
extern void subscription__send_advanced_origins(void);

#endif
