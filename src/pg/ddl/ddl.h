/*
 * ddl.h: replicated utility commands.
 */
#ifndef NODEDB_DDL_H
#define NODEDB_DDL_H

#include "nodedb.h"
#include "nodes/pg_list.h"
#include "utils/rel.h"

/* Run the command of an 'X' record on a replica, inside the applier's transaction, no snapshot pushed. ereports on failure. */
extern void ddl_apply(const char *data, Size len);
/* ddl_apply() sets this if the likely cause of its error is code that the command runs. The caller resets it. */
extern bool ddl_code_has_failed;
/* This error of a replay counts too. Rows differ in size between nodes, as after VACUUM FULL has removed a missing value from pg_attribute. */
extern bool ddl_row_is_too_big(const ErrorData *error);
/*
 * Before ddl_apply(), in the same memory context: pass its record, and then the body's next 'X' records while the result is true. If the body has not
 * arrived that far, start again later.
 */
extern bool ddl_look_ahead(const char *data, Size len, bool is_first);

/* Tables that a running command may rewrite (rewrite.c, event_triggers.c). ddl_rewrite_check() refuses changes of their rows. */
extern List *ddl_rewriting;
extern void ddl_rewrite_check(Oid relid);

/*
 * On a replica: the rows that come are those that a table had before its command rewrote it. Who follows
 * the node's changes by logical decoding has them.
 */
extern bool ddl_refills(void);

/* The applier has got past an entry: what its commands were refused for is over (local_conflicts.c). */
extern void ddl_local_conflicts_forget(void);

/* A replicated command runs, at its origin. */
extern bool ddl_is_running(void);

/* The applier changed a row of this table: of nodedb.index_builds or nodedb.shard_builds, a builder is started after the commit. Cheap for other tables. */
extern void ddl_build_row_applied(Relation rel);
/* Take this database's schema lock, which keeps its other schema changes away until this transaction ends; those before are applied here. As for a schema change, with its errors. */
extern void ddl_reserve_schema(void);

/* For the lease worker: start this node's builder, in a transaction; false: look again soon. */
extern bool ddl_start_builder(void);
/* The same for nodedb.shard_builds (shards/wait.c). */
extern bool ddl_start_shard_builder(void);
/* For databases_run(), on a restored server: leave the former cluster's concurrent index builds to the new cluster's first node, which drops them. */
extern void ddl_abandon_builds(void *unused);
/* Tell the other nodes which extensions are installed on this one; inside a transaction. A chore of the lease worker. */
extern bool ddl_publish_extensions(void);	/* true: done */

/* Another schema change of these tables is about to run here. For shards/, whose preparations it outdates. */
extern void (*ddl_before_change) (List *relids);
/* Whether this node has prepared the shards of a table, whose switch has to be replayed alone. */
extern bool (*ddl_switch_is_prepared) (void);

#endif
