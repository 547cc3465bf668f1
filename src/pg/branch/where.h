/*
 * where.h: on which node does a statement run?
 */
#ifndef NODEDB_BRANCH_WHERE_H
#define NODEDB_BRANCH_WHERE_H

#include "nodedb.h"

#include "executor/execdesc.h"

typedef enum Where
{
	RUNS_HERE,	   /* it has nothing to do with the branch's changes */
	RUNS_THERE,	   /* it can run in the branch */
	RUNS_HERE_ONLY /* it cannot, but reads or changes what the branch may have changed */
} Where;

/* For a statement of the client, once a branch has a transaction. */
extern Where where_it_runs(const QueryDesc *query);
/* Is it a SELECT of distributed tables that waits for all commits before it? */
extern bool where_it_reads_strongly(const QueryDesc *query);
/* A utility command that neither reads nor changes what a branch may have changed. */
extern bool where_command_is_apart(Node *stmt);
/* Do this session's writers of the table wait where its data leads? By settings and lost conflicts. */
extern bool where_is_fought_for(Oid relid);
/* Does it change or lock rows of distributed tables, all of whose data another node leads? */
extern bool where_it_leads(const QueryDesc *query, NdNodeId *node, char *address);
/* Who leads the group? True, too, when it is this node: it has no address then. */
extern bool where_group_leads(NdGroupId group, NdNodeId *node, char *address);

#endif
