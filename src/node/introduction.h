/*
 * introduction.h: lets a new member reach a node that was away when it joined (introduction.c).
 */
#ifndef ND_INTRODUCTION_H
#define ND_INTRODUCTION_H

#include "node.h"

/*
 * Encode an introduction, and return the join key with which to send it, or NULL on failure. Each
 * call tries another of the cluster's tokens. The receiver's answer is empty.
 */
const uint8_t *node__put_introduction(Node *n, NdBuf *buf);

/* If the request is an introduction, handle it and return true. Its sender is not authenticated. */
bool node__take_introduction(Node *n, const uint8_t *request, size_t len);

#endif
