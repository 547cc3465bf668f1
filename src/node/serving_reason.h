/*
 * serving_reason.h: the reasons why a node cannot serve clients. The host decides which one applies
 * (pg/state/member/serving.h), and health reports carry it to the other members (member_health.h).
 */
#ifndef ND_SERVING_REASON_H
#define ND_SERVING_REASON_H

#include <stdint.h>

/* These values are part of the wire format and of nodedb.metrics. Add new ones at the end. */
typedef enum ServingReason
{
	SERVING_READY = 0,
	SERVING_NOT_A_MEMBER = 1,
	SERVING_STARTING = 2,
	SERVING_DRAINED = 3,
	SERVING_NO_MAJORITY = 4,
	SERVING_NO_LEADER = 5,
	SERVING_NOT_APPLYING = 6,
	SERVING_DAMAGED = 7,
	SERVING_QUARANTINED = 8,
	SERVING_FAILED = 9,
	SERVING_REMOVED = 10,
	SERVING_UNRESPONSIVE = 11,
	SERVING_WITNESS = 12,
	SERVING_STOPPING = 13,
	SERVING_BEHIND = 14,
	SERVING_REASONS
} ServingReason;

/*
 * The stable code that users see, such as "no_majority", and a predicate that can follow "this
 * node", such as "cannot reach a majority". Both accept a number that only a newer version knows.
 */
const char *serving_reason_code(uint32_t reason);
const char *serving_reason_predicate(uint32_t reason);

/* Whether the node is healthy, even if it takes no clients by design. */
static inline bool serving_reason_is_healthy(uint32_t reason)
{
	return reason == SERVING_READY || reason == SERVING_DRAINED || reason == SERVING_WITNESS;
}

#endif
