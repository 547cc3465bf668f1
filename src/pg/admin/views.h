/*
 * views.h: helpers shared by the functions that report on the cluster.
 */
#ifndef NODEDB_VIEWS_H
#define NODEDB_VIEWS_H

#include "shmem.h"

extern void require_loaded(void); /* raises an error unless nodedb was preloaded */
extern const char *member_state_text(MemberState state);
/*
 * The reason for the member state. It may contain other users' data, so only members of pg_monitor
 * get the real text. The caller holds status_lock.
 */
extern const char *member_state_reason(void);
/* Whether the caller of require_loaded() is such a member. */
extern bool may_see_reasons(void);

#define REASON_IS_HIDDEN "members of pg_monitor can see the reason"

#endif
