/*
 * next_message.h: looks at the message that the client has sent after the current one.
 */
#ifndef NODEDB_NEXT_MESSAGE_H
#define NODEDB_NEXT_MESSAGE_H

#include "compat.h"

/* From libpq/libpq.h, which includes headers of GSSAPI that need not be installed. */
#ifdef pq_buffer_remaining_data
extern bool pq_buffer_has_data(void);
#else
extern ssize_t pq_buffer_remaining_data(void);
#endif
extern int pq_peekbyte(void);
extern void pq_startmsgread(void);
extern void pq_endmsgread(void);

/* Returns 0 if no further message has been received. It never waits. */
static inline int next_message_type(void)
{
	int type;

	if (pq_buffer_remaining_data() == 0)
		return 0;
	pq_startmsgread();
	type = pq_peekbyte();
	pq_endmsgread();
	return type;
}

#endif
