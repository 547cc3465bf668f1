/*
 * databases.h: which databases are replicated, and how to run code in another one.
 *
 * The home database (nodedb.database) is always replicated. Any other database is replicated if it
 * is marked. A marked database has the extension, and has the same OID on every node.
 *
 * Entries. All databases share the data groups and the node's one ticket order. A log entry names
 * its database by its *database ID*: the OID, or 0 for the home database, whose OID may differ
 * between nodes. Entries with ID 0 keep their old format. The ID seeds the hash of every table, and
 * with it all certification keys and cluster locks.
 *
 * Appliers. Each database has its own applier, but only one of them replays at a time, so they act
 * like a single applier. A batch never spans databases. The workers of the home database always
 * run. Those of other databases start on demand and exit when idle (database_workers.h).
 *
 * Ledgers. A commit writes its ledger row in its own database. A group's watermark at startup is
 * the maximum over all ledgers. A crash leaves a prefix of the commits, because there is one WAL.
 *
 * Order between databases:
 * 1. Each database has its own schema lock. Commands on roles and databases may run in any
 *    replicated database, and are ordered against the commands they affect (ddl/schema_keys.c).
 * 2. A schema change has a part in every group, so it has the same place among the entries of all
 *    databases on every node. No applier starts a later ticket while one replays an earlier one.
 * 3. An entry whose database is not replicated at the entry's turn has no effect. Its ledger row
 *    goes to the home database, like the rows of voided entries. Dropping a database therefore
 *    loses no ledger row that is needed.
 * 4. A database's workers may be terminated at any time (databases_stop_workers()). They restart if
 *    work is left. To keep them out, lock the database, but only at the command's turn, because
 *    earlier entries may need the database's applier.
 */
#ifndef NODEDB_DATABASES_H
#define NODEDB_DATABASES_H

#include "nodedb.h"

#include "nodes/pg_list.h"

#define DATABASE_ID_HOME InvalidOid

/* ---- These read shared catalogs, so they need a transaction, in any database. ---- */

/* Returns InvalidOid if the home database does not exist. */
extern Oid databases_home_oid(void);
extern bool databases_is_replicated(Oid database);
/* Reads only the mark, without any cache. */
extern bool databases_is_marked(Oid database);
/* The OIDs of all replicated databases: the home database, then the others in ascending order. */
extern List *databases_list(void);
/* The database ID that entries use for this database. */
extern Oid databases_id(Oid database);

typedef struct DatabaseAtLogin
{
	bool exists;
	bool marked;
	bool others_marked; /* set only if it does not exist */
} DatabaseAtLogin;

/* For the authentication hook, which cannot use indexes or caches yet. */
extern DatabaseAtLogin databases_look_up_at_login(const char *name);

/*
 * Mark or unmark a database on this node, as part of the current transaction. Open sessions notice
 * the change at their next transaction. Marking the home database has no effect. Dumps do not
 * contain the mark. Unmark a database before dropping it, in a schema change of another database.
 */
extern void databases_mark(Oid database);
extern void databases_unmark(Oid database);

/* ---- The current database. Outside a transaction these return their last result. ---- */

extern bool databases_current_is_home(void);
extern bool databases_current_is_replicated(void);
extern Oid databases_current_id(void);

/* Whether all members can read entries of other databases. Mark no database before that. */
extern bool databases_are_supported(void);

/* ---- Workers (databases_run.c) ---- */

/*
 * Call `function` in a transaction of a new worker in the database, as the bootstrap superuser, and
 * wait until it has committed. The function gets a copy of the `size` bytes at `arg`, which is
 * copied back afterwards. Its error is raised in the caller. This waits for a free worker slot, and
 * can be canceled. The function's transaction is replicated like a session's. A session must call
 * this in a transaction, and the worker adopts it (worker_session.h).
 */
extern void databases_run(Oid database, void (*function)(void *arg), void *arg, Size size);
/* Inside such a function of a session: run the user's own command, with its current role. */
extern void databases_call_as_caller(void (*run)(void *arg), void *arg);
/* Like databases_run() in each replicated database, this one too. Skips one that is dropped meanwhile. */
extern void databases_run_in_each(void (*function)(void *arg), void *arg, Size size);

/* Terminate nodedb's workers in a database other than the home database, and wait for their end. */
extern void databases_stop_workers(Oid database);
/* Once the node has stopped, the same for the home database, except for workers that would restart. */
extern void databases_stop_home_workers(void);

#endif
