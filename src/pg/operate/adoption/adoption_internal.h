/*
 * adoption_internal.h: declarations that the files of this folder share.
 */
#ifndef NODEDB_ADOPTION_INTERNAL_H
#define NODEDB_ADOPTION_INTERNAL_H

#include "operate/adoption/adoption.h"

#include "state/member/adoption_state.h"

#include "storage/lock.h"

/* ---- state.c ---- */

/*
 * Check that the caller of this SQL function may convert the server, and exclude other callers
 * until the transaction ends. Also waits for a node that is starting.
 */
extern void state_lock(const char *function);
/* Durably begin a phase. `local` has the OIDs of the databases that are not to be adopted. */
extern void state_begin(AdoptionPhase phase, List *local);
extern List *state_local_databases(void);
extern void state_finish(void);
/* Pass a request to the raft worker, and wait for it. */
extern void state_ask_raft_worker(AdoptionRequest request);

/* ---- sessions.c ---- */

/* Store or remove the default access method of a database, or nodedb.scope for InvalidOid. */
extern void sessions_store_setting(Oid database, bool is_set);
/* After that has committed: open sessions read the stored settings at their next statement. */
extern void sessions_reload_settings(void);
/* Make the current database's sessions discard their plans when this transaction commits. */
extern void sessions_discard_plans(void);
/*
 * Raise 40P01 if the transaction waits for this session. It asks PostgreSQL's detector, because the
 * cluster's does not run before the cluster is created, or after the server has left it.
 */
extern void sessions_check_deadlock(VirtualTransactionId transaction);
/* Wait for the transactions that have already written in one of these databases. */
extern void sessions_wait_for_writers(List *databases);
/* The same for all transactions that have begun. */
extern void sessions_wait_for_all(List *databases);
/* The PIDs of the current database's sessions that hear only this node's notifications. */
extern List *sessions_local_listeners(void);

/* ---- objects.c: these run in the database that they are about ---- */

/* Run a query with nodedb's privileges. Returns the OIDs in its first column. */
extern List *objects_query(const char *query);
extern void objects_execute(const char *command);

/*
 * A WITH clause that defines `local (classid, objid)`: the tables that cannot be replicated, and
 * everything that depends on them. A node copy contains none of these objects.
 */
extern const char objects_local[];
/* A condition on pg_class c: it belongs to an extension whose tables stay on each node. */
extern const char objects_of_local_extension[];

/* ---- convert.c ---- */

/* One attempt to convert the objects of a database. */
typedef struct Pass
{
	int converted; /* the objects that it has changed */
	int busy;	   /* the objects that it has skipped, because they were locked */
	Oid busy_relation;
} Pass;

/* Functions for databases_run(). Each takes a Pass and commits many transactions. */
extern void convert_prepare(void *arg);
extern void convert_to_nodedb(void *arg);
extern void convert_to_heap(void *arg);

/*
 * Repeat one of these functions in a database until it skips nothing, and report the progress to
 * the client. Returns the number of converted objects.
 */
extern int convert_database(Oid database, void (*function)(void *arg));

/* ---- report.c ---- */

/*
 * The OIDs for an argument with the names of local databases. If it is null, this returns those of
 * the unfinished adoption.
 */
extern List *report_local_databases(FunctionCallInfo fcinfo, int argument);
/* The databases to adopt, beginning with the home database. */
extern List *report_databases(List *local);
/* Raise an error if the report has a row with the outcome "refused". */
extern void report_refuse(List *local);
/* Send a warning for each kind of object that the adoption changes or leaves on this node. */
extern void report_warn_of_changes(List *local);
/* Send a warning for each row with the outcome "reconnect". */
extern void report_warn_of_sessions(List *local);

/* ---- leave.c ---- */

/* Whether other nodes keep the cluster that this node leaves. */
extern bool leave_cluster_continues(void);
/* The number of other members that this node is connected to. */
extern int leave_count_connected(void);

/* ---- abandon.c ---- */

/*
 * Cut this node off for good, and wait until its tables durably contain its whole log. If they
 * cannot, this raises an error, or a warning with `force`.
 */
extern void abandon_apply_log(bool force);
/* Raise that error or warning for a node that is stuck. */
extern void abandon_report_stuck(bool force);
/* Likewise, if the node has damaged tables. */
extern void abandon_report_damage(bool force);

#endif
