/*
 * notify.h: orders the commits of transactions that send notifications.
 */
#ifndef NODEDB_NOTIFY_H
#define NODEDB_NOTIFY_H

#include "compat.h"

typedef enum NotifyWay
{
	NOTIFY_IN_TURN, /* it commits promptly in its turn */
	NOTIFY_ALONE	/* its commit may take long after pre-commit */
} NotifyWay;

/* Call at pre-commit, before proposing. Does nothing without pending notifications. */
extern void notify_wait(NotifyWay way);
/* Call in the commit's turn, so that local listeners get earlier notifications first. */
extern void notify_in_turn(void);

/* Whether the transaction has run NOTIFY, LISTEN or UNLISTEN. */
extern bool notify_is_pending(void);

#endif
