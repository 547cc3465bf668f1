/*
 * index_unshared.h: keeps replicated commands away from the indexes that only some nodes have.
 */
#ifndef NODEDB_DDL_INDEX_UNSHARED_H
#define NODEDB_DDL_INDEX_UNSHARED_H

#include "ddl_internal.h"

#include "catalog/objectaccess.h"
#include "utils/relcache.h"

/* Whether the relation is an index of a replicated table that the log has not created. */
extern bool index_is_unshared(Oid relid);
/* Whether it is such an index that this node's builder has created. */
extern bool index_unshared_is_build(Oid relid);
/* The OIDs of the latter. */
extern List *index_unshared_builds(void);
/* Whether it is an unshared index whose concurrent build is running or has failed. */
extern bool index_unshared_is_unfinished(Oid relid);
/* Raise 55006 if the relation is an unshared index. */
extern void index_unshared_refuse(Oid relid);
/* Drop all unshared indexes of a locked table that a replayed command is about to shard. */
extern void index_unshared_drop_all(Oid table);
/* For a table that is being adopted. A rebuild would make such an index valid on one node only. */
extern void index_unshared_mark_invalid(Oid table);
/* Make it an ordinary index. */
extern void index_unshared_unmark(Oid index);

/* Called for each access to a whole relation. */
extern void index_unshared_object_access(ObjectAccessType access, Oid relid);
/* Called whenever an index of a replicated table is built. */
extern void index_unshared_note_build(Relation index);
/* At the origin, before and after a replicated command. */
extern void index_unshared_begin(DdlCommand *c);
extern void index_unshared_finish(DdlCommand *c);
/* After a node-local command, whose new objects have their labels. */
extern void index_unshared_finish_local(const DdlCommand *c);
/* On a replica: call `run` for the statement, which may be changed. */
extern void index_unshared_replay(Node *stmt, const List *results, void (*run)(void *arg),
								  void *arg);

/* Set in the index builder. */
extern bool index_unshared_in_builder;
/* The definition of the index that the next command adopts. Set together with ddl_adopting. */
extern const char *index_unshared_adopted_definition;

#endif
