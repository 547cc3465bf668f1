/*
 * settings.h: settings that belong to the cluster. README.md has the design and the invariants.
 */
#ifndef NODEDB_OPERATE_SETTINGS_H
#define NODEDB_OPERATE_SETTINGS_H

#include "state/member/mailbox.h"

#include "utils/rel.h"

/* For init_cluster(): make this server's settings the cluster's. A failure is only a warning. */
extern void settings_share_at_adoption(void);
/* For leave_cluster(): the settings stay in the files, but belong to this server again. */
extern void settings_forget_cluster(void);

/* The value that an existing setting will have after this server's next start. */
extern char *settings_value_after_restart(const char *name);
/* Refuse a logical slot with which this server, and so probably all nodes, could not restart. */
extern void settings_check_new_slot(const char *name);

/* The handler of CALL_SETTINGS. */
extern CallStatus settings_serve(CallRequest *request, NdBuf *reply);

extern Size settings_shmem_size(void);
extern void settings_shmem_init(void *at, bool found);

/* This transaction has changed a row of the table. Cheap for tables that hold no settings. */
extern void settings_row_applied(Relation rel);

/*
 * For the home database's lease worker, outside a transaction: bring the files up to date if the
 * table has changed or the server has reloaded. Returns false if it must be called again soon.
 */
extern bool settings_sync(MemoryContext context);
/* Whether there has been such a change or reload since the last call. */
extern bool settings_sync_is_due(void);

#endif
