/*
 * role_relay.h: replicates role commands that a session runs in another database.
 */
#ifndef NODEDB_ROLE_RELAY_H
#define NODEDB_ROLE_RELAY_H

#include "tcop/utility.h"

/* Is this a server-wide command, such as CREATE ROLE, run in another database of a member? */
extern bool ddl_is_relayed(PlannedStmt *pstmt);
/*
 * Run it here by calling run(arg), and on the other nodes when the transaction commits. A password
 * in pstmt is replaced by its hash.
 */
extern void ddl_role_relay(PlannedStmt *pstmt, const char *source, void (*run)(void *arg),
						   void *arg);

/*
 * For CREATE DATABASE and DROP DATABASE, in any database: reserve the command's keys, and then
 * either commit the command on all nodes or release the reservation.
 */
extern void ddl_role_relay_reserve_for(Node *stmt);
extern void ddl_role_relay_execute(const char *text, List *needed_roles);
extern void ddl_role_relay_release(void);

/*
 * In the applier, before each command: whether a session on this node has already committed it.
 */
struct DdlRecord;
extern bool ddl_role_relay_has_run(const struct DdlRecord *record);

#endif
