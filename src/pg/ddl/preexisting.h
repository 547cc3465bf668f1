/*
 * preexisting.h: objects that a node's database had before the node became a member.
 *
 * The log did not create these types, functions, schemas, extensions and views, so other nodes may
 * lack them. They are not simply node-local, because users may create the same objects on every
 * server before they form the cluster. So the table nodedb.preexisting_objects says which nodes
 * have each of them, and a replicated command may use one only if all members have it.
 */
#ifndef NODEDB_PREEXISTING_H
#define NODEDB_PREEXISTING_H

#include "nodedb.h"

#include "catalog/objectaddress.h"

/* In nodedb.preexisting_objects, the node ID of a row that stands for all nodes. */
#define PREEXISTING_EVERY_NODE "0"
/* An identity as it is stored. An index entry could not hold an arbitrarily long one. */
#define PREEXISTING_IDENTITY(identity) "left(" identity ", 600) COLLATE \"C\""

/* ---- preexisting.c ---- */

/* Before a server becomes a member: return its objects, as the text of an array of OID pairs. */
extern char *preexisting_find(void);
/* After the server has become a member: add those objects to the table. */
extern void preexisting_list(const char *objects);
/* For init_cluster(): warn about the objects that stay on this node. */
extern void preexisting_warn(void);

/* Report which of the listed objects this node has. The lease worker calls this periodically. */
extern bool preexisting_publish(void);
/* Whether any object is listed. */
extern bool preexisting_any(void);

/* ---- preexisting_check.c ---- */

struct DdlCommand;
/*
 * After a replicated command has run at its origin: note whether it needs an object that some
 * member lacks, or has taken a name that some member uses for a listed object. While a member runs
 * 0.6, that raises an error.
 */
extern void preexisting_check_command(struct DdlCommand *c);
/* The same for an object that the command uses without recording a dependency on it. */
extern void preexisting_check_use(const ObjectAddress *object);
/* Raise that error, if the transaction has noted one. */
extern void preexisting_explain_refusal(void);
/* The name of a member that lacks the object, or NULL. Unlike the above, this writes no row. */
extern char *preexisting_node_without(const ObjectAddress *object);

#endif
