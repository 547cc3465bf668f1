/*
 * lock_tags.h: the subobject numbers of the locks that nodedb takes on objects of pg_database.
 *
 * Invariant: each purpose has a number of its own. PostgreSQL uses only 0: with a database's OID
 * for that database, and with InvalidOid for its notification queue.
 */
#ifndef NODEDB_LOCK_TAGS_H
#define NODEDB_LOCK_TAGS_H

typedef enum DatabaseSubobject
{
	SUBOBJECT_NOTIFY = 1,  /* session/notify.c */
	SUBOBJECT_CLEANUP,	   /* ddl/database/database_cleanup.c */
	SUBOBJECT_COMMANDS,	   /* ddl/database/database_apply.c */
	SUBOBJECT_ADOPTION,	   /* adoption/state.c */
	SUBOBJECT_SCHEMA_GATE, /* held_rows.c */
	SUBOBJECT_STUCK		   /* stuck.c */
} DatabaseSubobject;

#endif
