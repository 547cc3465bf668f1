/*
 * wire_copy.h: the messages of a node copy (src/pg/operate/copy).
 *
 * Each message is a transport request with one response. The receiver of the copy sends ASK to the
 * donor. The donor sends PIECES and END with the same key. Any message may be duplicated or
 * reordered, because each piece states where it belongs. END is sent only after all PIECES have
 * been acknowledged.
 *
 * The first bytes distinguish these messages from other requests. A version without node copies
 * treats them as malformed join requests.
 */
#ifndef ND_WIRE_COPY_H
#define ND_WIRE_COPY_H

#include "../base/base.h"

#define WIRE_COPY_VERSION 1
#define WIRE_COPY_KEY_BYTES 16
#define WIRE_COPY_PATH_MAX 512 /* with the final zero */
#define WIRE_COPY_TEXT_MAX 256

typedef enum WireCopyKind
{
	WIRE_COPY_ASK = 1,
	WIRE_COPY_PIECES,
	WIRE_COPY_END,
	WIRE_COPY_ANSWER,
	/*
	 * Asks the leader of group 0 for this node's turn to restart on a copy. total > 0 means that
	 * the node already has the turn, and the verdict OVER gives the turn up.
	 */
	WIRE_COPY_TURN
} WireCopyKind;

typedef enum WireCopyVerdict
{
	WIRE_COPY_OK,
	WIRE_COPY_LATER, /* resend the message later; `text` gives the reason */
	WIRE_COPY_OVER	 /* the copy is not wanted, or this node cannot supply it */
} WireCopyVerdict;

typedef struct WireCopyMessage
{
	WireCopyKind kind;
	uint8_t key[WIRE_COPY_KEY_BYTES]; /* chosen by the receiver, to keep other senders out */
	NdNodeId node;					  /* the sender of this message */
	uint64_t total;					  /* PIECES: bytes of the whole copy, as far as known */
	WireCopyVerdict verdict;		  /* ANSWER */
	char text[WIRE_COPY_TEXT_MAX];	  /* ANSWER */
} WireCopyMessage;

typedef enum WireCopyPieceKind
{
	WIRE_COPY_DIRECTORY = 1,
	WIRE_COPY_DATA,
	WIRE_COPY_HOLE /* sets the file's length; its contents are not needed */
} WireCopyPieceKind;

typedef struct WireCopyPiece
{
	WireCopyPieceKind kind;
	char path[WIRE_COPY_PATH_MAX]; /* relative to the copy's directory */
	uint64_t offset;
	uint64_t len;
	const uint8_t *data; /* in the message; DATA only */
} WireCopyPiece;

bool wire_copy_is_one(const uint8_t *data, size_t len);
/* Start a message. For PIECES, the caller then appends the pieces. */
void wire_copy_put(NdBuf *out, const WireCopyMessage *m);
void wire_copy_put_piece(NdBuf *out, const WireCopyPiece *p);
/*
 * Decode a message and position `pieces` at its first piece. Returns ND_INVALID or ND_VERSION on
 * failure.
 */
NdStatus wire_copy_get(const uint8_t *data, size_t len, WireCopyMessage *m, NdReader *pieces);
/*
 * Read the next piece. Returns ND_NOTFOUND at the end, and ND_INVALID for a path that would leave
 * the directory.
 */
NdStatus wire_copy_get_piece(NdReader *pieces, WireCopyPiece *p);

#endif
