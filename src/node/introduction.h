/*
 * introduction.h: lets a new member reach a node that was away when it joined (introduction.c).
 */
#ifndef ND_INTRODUCTION_H
#define ND_INTRODUCTION_H

#include "node.h"

/*
 * Replace the contents of `buf` with an introduction, and return the join key with which to send it.
 * Each call uses an older token of the cluster. Returns NULL on failure, and once after the oldest
 * token. The receiver's answer is empty.
 */
const uint8_t *node__next_introduction(Node *n, NdBuf *buf);

/* If the request is an introduction, handle it and return true. Its sender is not authenticated. */
bool node__take_introduction(Node *n, const uint8_t *request, size_t len);

#endif
