/*
 * validate.h: checks new constraints against rows that PostgreSQL's own validation has not seen.
 */
#ifndef NODEDB_DDL_VALIDATE_H
#define NODEDB_DDL_VALIDATE_H

#include "ddl_internal.h"

/* Check the constraints that the command has made valid, on these remote tables. */
extern void validate_remote_rows(const DdlCommand *c, const List *relids);

/*
 * PostgreSQL would join each shard with the whole referenced table. A command that only adds or
 * replaces foreign keys of a sharded table skips that, and the whole tables are joined once after it.
 */
extern bool validate_can_postpone_keys(const Node *stmt);
extern void validate_postpone_keys(Node *stmt);
extern void validate_postponed_keys(const DdlCommand *c);

/* These raise PostgreSQL's own error for the first violating row. */

/* A CHECK constraint of the table, or of a domain that its columns may have. */
extern void validate_check_constraint(Oid relid, Oid constraint);
/* A foreign key of a table or of one partition. */
extern void validate_foreign_key(Oid constraint);

/* Whether evaluating the expression can run code that is not PostgreSQL's own. */
extern bool validate_runs_user_code(Node *expression);

#endif
