/*
 * object_name.h: refers to catalog objects in a way that another node understands.
 *
 * A built-in object has the same OID on every node, and the others are sent by name. InvalidOid is
 * allowed. The lookup checks no privilege, because the coordinator has checked the statement.
 *
 * An object that this node lacks is an error if `missing` is NULL. Otherwise it is described there.
 */
#ifndef NODEDB_REMOTE_OBJECT_NAME_H
#define NODEDB_REMOTE_OBJECT_NAME_H

#include "nodedb.h"

#include "lib/stringinfo.h"

extern void object_name_put_type(StringInfo out, Oid type);
extern Oid object_name_get_type(StringInfo in, char **missing);
extern void object_name_put_collation(StringInfo out, Oid collation);
extern Oid object_name_get_collation(StringInfo in, char **missing);
extern void object_name_put_function(StringInfo out, Oid function);
extern Oid object_name_get_function(StringInfo in, char **missing);
extern void object_name_put_operator(StringInfo out, Oid oid);
extern Oid object_name_get_operator(StringInfo in, char **missing);

#endif
