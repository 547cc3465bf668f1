/*
 * database_sessions.h: finds and ends the sessions that use a database.
 */
#ifndef NODEDB_DATABASE_SESSIONS_H
#define NODEDB_DATABASE_SESSIONS_H

#include "compat.h"

/*
 * Raise 55006 if another session on any connected node uses the database. Like PostgreSQL, this
 * gives the sessions five seconds to end. nodedb's own workers do not count.
 */
extern void database_check_unused(Oid database, bool as_template);
/*
 * For DROP DATABASE WITH (FORCE): terminate all those sessions, or none if the current role lacks
 * the privilege for one of them.
 */
extern void database_terminate_sessions(Oid database);
/*
 * Terminate every other process of this node that is connected to the database, and wait a few
 * seconds for their end. The caller has locked the database, so that no new ones arrive. With
 * `only_committers`, a session that is not committing gets only a moment, because it cannot begin to.
 */
extern void database_end_processes(Oid database, bool only_committers);
/* Whether one of nodedb's workers on this node is connected to the database. */
extern bool database_has_workers(Oid database);

#endif
