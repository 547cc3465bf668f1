/*
 * introduction.h: lets a new member reach a node that was away when it joined (introduction.c).
 */
#ifndef ND_INTRODUCTION_H
#define ND_INTRODUCTION_H

#include "node.h"

/*
 * Send this node's configuration to the peers that have refused it as unknown since the last call.
 * `request_id` is for the transport. The answers are empty.
 */
void node__introduce(Node *n, uint64_t request_id, uint32_t timeout_ms);

/* If the request is an introduction, handle it and return true. Its sender is not authenticated. */
bool node__take_introduction(Node *n, const uint8_t *request, size_t len);

#endif
