/*
 * receiver.h: what the receiver's two halves share: taking the files, and making them ready.
 */
#ifndef NODEDB_RECEIVER_H
#define NODEDB_RECEIVER_H

#include "copy/copy.h"
#include "copy/takeover.h"

/*
 * All files are here: make them those of this server (ready.c). Errors out; may be
 * called again.
 */
extern void receiver_make_ready(void);
/* The copy is ready and approved: from now on the next start takes it over. */
extern void receiver_seal(void);

/* Errors out when a copy would replace what only this server has (own.c). */
extern void receiver_refuse_own(void);

/* What an earlier life of this server has left of a copy. */
typedef enum CopyRest
{
	COPY_REST_NONE,
	COPY_REST_VOID, /* the machine was started anew since */
	COPY_REST_SOME,
	COPY_REST_ALL /* every file: nobody need send any more */
} CopyRest;

extern CopyRest receiver_rest(uint8 key[WIRE_COPY_KEY_BYTES], NdNodeId *peer);

#endif
