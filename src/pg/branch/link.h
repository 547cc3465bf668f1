/*
 * link.h: the connections of a session to its branches: kept from transaction to transaction.
 *
 * Every request has one answer, which ends with ReadyForQuery. An error while an answer is awaited
 * closes the connection: the branch ends then, as if its client were gone, and its transaction with it.
 */
#ifndef NODEDB_BRANCH_LINK_H
#define NODEDB_BRANCH_LINK_H

#include "nodedb.h"

#include "lib/stringinfo.h"

typedef struct Link Link;

/* What is not the link's own affair: rows, the command's tag, and what the branch tells besides. */
typedef void (*LinkTake)(char type, StringInfo body, void *arg);

extern Link *link_new(void); /* process life; not connected */
/* A branch on that node for the session's role; one that is there is used again. ereports 08001. */
extern void link_open(Link *l, NdNodeId node, const char *address);
/*
 * The same. False: that node takes no branch now, or not for this role; the cause is a DEBUG1 message,
 * and nobody is asked for some seconds.
 */
extern bool link_could_open(Link *l, NdNodeId node, const char *address);
/* False: the connection is gone. Else errors of the branch are raised here, when it is ready again. */
extern bool link_ask(Link *l, char type, const char *body, Size len, LinkTake take, void *arg);
/* The same, without waiting: the answer is passed over at the next request. Raises nothing. */
extern void link_tell(Link *l, char type);
/* While an answer is taken: the reply to a call of the branch. */
extern void link_reply(Link *l, char type, const char *body, Size len);
extern void link_close(Link *l);
extern bool link_is_there(const Link *l);
extern NdNodeId link_node(const Link *l);
extern int link_version(const Link *l); /* what the branch understands (message.h) */
/* After an error: closes those whose answer was awaited. */
extern void link_close_busy(void);
/* To all idle branches of this transaction: it waits for something outside of them, or no more. */
extern void link_say_waiting(bool waits);

#endif
