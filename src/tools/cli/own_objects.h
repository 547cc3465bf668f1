/*
 * own_objects.h: predicts whether a server would refuse the copy that it receives when it joins.
 */
#ifndef NODEDB_CLI_OWN_OBJECTS_H
#define NODEDB_CLI_OWN_OBJECTS_H

#include "server.h"

/*
 * Set *list to a description of the objects of `server` that would block the copy, or to NULL if
 * there are none. The caller owns the string. On failure, the cause is in `server`.
 *
 * `member` is a member of the cluster, in its home database. The list is then empty unless the copy
 * is certain. If `member` is NULL, the list has everything that could block a copy.
 */
extern bool own_objects_find(Server *server, Server *member, char **list);

#define OWN_OBJECTS_REMEDY                                                                         \
	"Move or drop these objects. You can keep a role if you first create it in the cluster."

#endif
