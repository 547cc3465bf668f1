/*
 * survey_host.h: runs COMMAND_SURVEY, and answers the surveys of other servers (survey_host.c).
 */
#ifndef NODEDB_SURVEY_HOST_H
#define NODEDB_SURVEY_HOST_H

#include "shmem.h"

/* Move the command on. An error leaves no survey running. */
extern void survey_host_run(NodedbCommand *c);
extern void survey_host_tick(void);

/* The transport's callbacks. The first two return false if the message is not part of a survey. */
extern bool survey_host_request(uint64 request_id, const uint8 *data, size_t len);
extern bool survey_host_answer(uint64 request_id, bool ok, const uint8 *data, size_t len);
extern void survey_host_member_called(void *ctx, const char *address);

#endif
