/*
 * branches.h: runs a schema change at its origin and in the transaction's branches.
 */
#ifndef NODEDB_DDL_BRANCHES_H
#define NODEDB_DDL_BRANCHES_H

#include "ddl_internal.h"

/* The first byte of a request. Names end with a zero byte. The numbers are on the wire. */
typedef enum SchemaRequest
{
	/* u32 command number, u32 group, a view; then a schema and a name for each table */
	SCHEMA_REQUEST_CLAIM = 1,
	/* for each group with a reservation: u32 group, u64 the reservation's log index */
	SCHEMA_REQUEST_RESERVED = 8,
	/* u32 command number, u8 whether the origin ships the rows; then the command's record */
	SCHEMA_REQUEST_COMMAND = 2,
	/* u32 count, and for each new object its description and the origin's name (names.h) */
	SCHEMA_REQUEST_NAMES = 7,
	/* the table's schema and name, the domain's (empty for none), the constraint's name */
	SCHEMA_REQUEST_CHECK = 3,
	/* u32 group, a view; the index's schema, name and definition */
	SCHEMA_REQUEST_DUPLICATES = 4,
	/* nothing: the reply shows that the branch has run the commands before it */
	SCHEMA_REQUEST_CONFIRM = 5,
	/* the index's schema and name, u8 whether cells are wanted; the reply is index_digest.c's text */
	SCHEMA_REQUEST_DIGEST = 6
} SchemaRequest;

/* This process is a branch that is running a schema change. */
extern bool ddl_in_branch;

/*
 * Call `run`, which runs the command on this node. In a partial cluster, also run the command in
 * the branches and check the remote rows. `record` is the command as replicas will get it.
 */
extern void branches_run_command(DdlCommand *c, const StringInfoData *record,
								 void (*run)(void *arg), void *arg);

/* validate_check_constraint() at the place of a remote table. `domain` may be InvalidOid. */
extern void branches_check_constraint(Relation rel, Oid domain, const char *constraint);
/* ddl_unique_look() at the place of a remote table. This node need not have the index. */
extern void branches_look_for_duplicates(Relation rel, const char *index, const char *definition);

#endif
