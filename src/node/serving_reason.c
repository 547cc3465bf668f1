/*
 * serving_reason.c: the names of the reasons in serving_reason.h.
 */
#include "serving_reason.h"

static const struct
{
	const char *code;
	const char *predicate;
} names[SERVING_REASONS] = {
	[SERVING_READY] = {"ready", "is ready"},
	[SERVING_NOT_A_MEMBER] = {"not_a_member", "is not a member of a cluster"},
	[SERVING_STARTING] = {"starting", "has not caught up since it started"},
	[SERVING_DRAINED] = {"drained", "is drained"},
	[SERVING_NO_MAJORITY] = {"no_majority", "cannot reach a majority of the cluster"},
	[SERVING_NO_LEADER] = {"no_leader", "cannot reach a leader"},
	[SERVING_NOT_APPLYING] = {"not_applying", "applies nothing from the log"},
	[SERVING_DAMAGED] = {"damaged", "has damaged tables"},
	[SERVING_QUARANTINED] = {"quarantined", "is quarantined"},
	[SERVING_FAILED] = {"failed", "has stopped participating in its cluster"},
	[SERVING_REMOVED] = {"removed", "was removed from its cluster"},
	[SERVING_UNRESPONSIVE] = {"unresponsive", "is not responding"},
	[SERVING_WITNESS] = {"witness", "is a witness"},
	[SERVING_STOPPING] = {"stopping", "is shutting down"},
	[SERVING_BEHIND] = {"behind", "is far behind the other nodes"},
};

const char *serving_reason_code(uint32_t reason)
{
	return reason < SERVING_REASONS ? names[reason].code : "unknown";
}

const char *serving_reason_predicate(uint32_t reason)
{
	return reason < SERVING_REASONS ? names[reason].predicate : "cannot serve clients";
}
