/*
 * hello.h: the handshake message (the "greeting"), which identifies a node. Each side sends one
 * before its first frame, and checks the other side's.
 *
 * The message is the text "1 <cluster, 16 hex digits> <node> <incarnation> <wire min> <wire max>
 * <l|b>". gRPC sends it as metadata, and TCP as the first message. The leading 1 is the version of
 * this text format.
 */
#ifndef ND_HELLO_H
#define ND_HELLO_H

#include "../core/base/base.h"

#define HELLO_TEXT_BYTES 96 /* with the terminating zero */

typedef struct Hello
{
	uint64_t cluster_id; /* 0 if not known yet; only in requests */
	NdNodeId node;
	uint32_t incarnation;
	uint32_t wire_min;
	uint32_t wire_max;
	bool little_endian;
} Hello;

/* Return this node's greeting. */
Hello hello_own(uint64_t cluster_id, NdNodeId self, uint32_t incarnation);
void hello_write(const Hello *hello, char text[HELLO_TEXT_BYTES]);
/* Parse a greeting. Returns false for anything that hello_write() could not have produced. */
bool hello_read(const void *text, size_t len, Hello *hello);

/*
 * Is the peer compatible? If not, `why` gets a message for the log. `request` is true for a
 * one-shot request, whose sender need not be a member.
 */
bool hello_fits(const Hello *ours, const Hello *theirs, bool request, char *why, size_t why_len);

/*
 * May this incarnation of a member connect? An incarnation below one that was seen before is a copy
 * of an old state. A higher one is refused while the previous incarnation is still connected and
 * responsive. After a crash that wait is short, and a copy of a running node stays locked out.
 *
 * `seen` is the node's highest incarnation so far. `alive` is the incarnation of a connection that
 * recently received data from the node, or 0.
 */
bool hello_incarnation_fits(const Hello *theirs, uint32_t seen, uint32_t alive, char *why,
							size_t why_len);

#endif
