/*
 * sequence_use.h: detects that a statement has replaced a result of currval() or lastval() that it
 * has used. A rollback does not restore that result, so a retry would get another one.
 */
#ifndef NODEDB_SEQUENCE_USE_H
#define NODEDB_SEQUENCE_USE_H

#include "compat.h"

/* Call this before the statement. */
extern void sequence_use_reset(void);
extern void sequence_use_note_nextval(Oid sequence);
/* InvalidOid stands for lastval(). */
extern void sequence_use_note_currval(Oid sequence);
extern bool sequence_use_has_replaced_input(void);

#endif
