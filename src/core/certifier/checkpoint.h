/*
 * checkpoint.h: saves a certifier's state in slices, so that a large window does not stall the
 * caller. certifier_save() in certifier.h does the same at once.
 *
 * Invariant: the result has exactly the bytes that certifier_save() would have written at
 * certifier_save_begin(), whatever is certified in between. Everything except the window is small,
 * and is encoded at the beginning. Window entries never change, and an entry that has not been
 * encoded when it is evicted is encoded then.
 */
#ifndef ND_CERTIFIER_CHECKPOINT_H
#define ND_CERTIFIER_CHECKPOINT_H

#include "certifier.h"

/* Begin to save the current state. An unfinished save is discarded. */
void certifier_save_begin(Certifier *c);

/*
 * Encode about `slice` more keys and entries. Returns ND_BUSY if some remain. Otherwise the save
 * has ended: with ND_OK the checkpoint replaces the contents of `out`, and with ND_NOMEM `out` is
 * unchanged.
 */
NdStatus certifier_save_continue(Certifier *c, uint64_t slice, NdBuf *out);

#endif
