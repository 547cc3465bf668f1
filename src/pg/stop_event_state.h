/*
 * stop_event_state.h: tells watchdogs that a pause is a developer's stop event (stop_event.h).
 */
#ifndef NODEDB_STOP_EVENT_STATE_H
#define NODEDB_STOP_EVENT_STATE_H

#include "compat.h"

/* Whether any process of this server waits at a stop event. */
extern bool stop_event_holds_process(void);

#endif
