/*
 * resume.h: the certifier of a group whose log restarts at a higher index (src/node/recovery/README.md).
 */
#ifndef ND_CERTIFIER_RESUME_H
#define ND_CERTIFIER_RESUME_H

#include "certifier.h"

/*
 * Append the checkpoint of a certifier that refuses every base below `index`, and expects the MARKER
 * after `position` and the OUTCOME after `decision`. It requires no entry to be in the tables.
 */
NdStatus certifier_save_resumed(CertifierLimits limits, uint64_t index, uint64_t position,
								uint64_t decision, NdBuf *out);

#endif
