/*
 * receiver.h: declarations shared by the receiver's two phases, transfer and preparation.
 */
#ifndef NODEDB_RECEIVER_H
#define NODEDB_RECEIVER_H

#include "operate/copy/copy.h"
#include "operate/copy/takeover.h"

/* Prepare the received files for this server (ready.c). Raises errors, and can be called again. */
extern void receiver_make_ready(void);
/* Seal a prepared and approved copy. From then on, the next server start installs it. */
extern void receiver_seal(void);

/* Raise an error if a copy would destroy objects that only this server has (own.c). */
extern void receiver_refuse_own(void);
/* Raise an error or a warning if the prepared copy lacks objects of this server (own.c). */
extern void receiver_compare_objects(void);

/* Mark this node's replicated tables as discarded, and truncate them (room.c). It can be repeated. */
extern void receiver_discard_tables(void);

/* Exists if `keeps_objects` is false, so that a resumed copy is treated as before the restart. */
#define COPY_MAY_DISCARD COPY_INCOMING "/MAY_DISCARD"

/* What remains of a copy that was started before the last restart. */
typedef enum CopyRest
{
	COPY_REST_NONE,
	COPY_REST_VOID, /* unusable, for example because the machine has rebooted */
	COPY_REST_SOME,
	COPY_REST_ALL /* all files have arrived */
} CopyRest;

extern CopyRest receiver_rest(uint8 key[WIRE_COPY_KEY_BYTES], NdNodeId *peer);

#endif
