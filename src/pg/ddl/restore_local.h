/*
 * restore_local.h: makes an object node-local that a restore has just created on every node.
 */
#ifndef NODEDB_RESTORE_LOCAL_H
#define NODEDB_RESTORE_LOCAL_H

#include "compat.h"

#include "catalog/objectaddress.h"
#include "nodes/plannodes.h"

/*
 * Call these before and after each top-level command of a dump. The first returns the text to pass
 * to the second, or NULL if there is nothing to remember.
 */
extern const char *restore_local_before(PlannedStmt *pstmt, const char *source);
extern void restore_local_after(const char *text);
/* For the object access hook. */
extern void restore_local_note_created(Oid classid, Oid objid);

/*
 * Drop the replicated object that the dump has created last, and create it again on this node.
 * Returns false, and changes nothing, if the dump has not just created it, or if the user is not a
 * superuser.
 */
extern bool restore_local_recreate(const ObjectAddress *object);
/* Whether the session has the settings of a dump script (restore.c). */
extern bool restore_is_running(void);

#endif
