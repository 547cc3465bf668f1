/*
 * backend_messages.h: moves requests about sessions, and their replies, between the mailbox
 * (activity/mailbox.h) and the other nodes.
 */
#ifndef NODEDB_BACKEND_MESSAGES_H
#define NODEDB_BACKEND_MESSAGES_H

/* Call this once the node exists. */
extern void backend_messages_start(void);
/* Call this in each iteration of the loop, before node_work(). */
extern void backend_messages_turn(void);

#endif
