/*
 * scope.h: whether an object or a command is node-local or replicated.
 */
#ifndef NODEDB_SCOPE_H
#define NODEDB_SCOPE_H

#include "nodedb.h"

#include "catalog/objectaddress.h"

/* The nodes that a command or an object affects. */
typedef enum DdlScope
{
	DDL_PASS = 0, /* no schema change, or nothing there to change */
	DDL_NODE,	  /* node-local */
	DDL_CLUSTER	  /* the command is replicated to every node */
} DdlScope;

extern DdlScope ddl_relation_scope(Oid relid);
extern DdlScope ddl_object_scope(const ObjectAddress *object);
/*
 * Return the table that an index, trigger, constraint or similar object belongs to. A table belongs
 * to itself. Returns InvalidOid for an independent object.
 */
extern Oid ddl_owning_table(const ObjectAddress *object);
/* Mark an object as node-local, or remove that mark. */
extern void ddl_mark_local(const ObjectAddress *object);
extern void ddl_unmark_local(const ObjectAddress *object);
/* Mark a foreign-data wrapper or a foreign server as replicated. Other objects need no mark. */
extern void ddl_mark_replicated(const ObjectAddress *object);

#endif
