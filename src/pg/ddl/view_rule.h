/*
 * view_rule.h: lets a replica turn a table into a view with CREATE RULE "_RETURN".
 */
#ifndef NODEDB_DDL_VIEW_RULE_H
#define NODEDB_DDL_VIEW_RULE_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

/* On a replica, before the command runs. */
extern void view_rule_before_replay(const RuleStmt *stmt);

#endif
