/*
 * truncation.h: restarts the cluster's sequences for TRUNCATE ... RESTART IDENTITY.
 *
 * The command restarts the local sequence between its BEFORE and AFTER triggers, where PostgreSQL has
 * no hook. So the sequence's row follows at its first use afterward, or when the command ends.
 */
#ifndef NODEDB_SEQUENCE_TRUNCATION_H
#define NODEDB_SEQUENCE_TRUNCATION_H

#include "sequence_internal.h"

/* The running TRUNCATE is going to restart the sequences of this table. */
extern void truncation_note_table(Oid table);
/* Call this before a sequence is used. */
extern void truncation_before_use(Oid sequence);

/* A command passes the count from its start, so that it leaves the notes of outer commands alone. */
extern int truncation_count(void);
extern void truncation_finish(int outer_count);
extern void truncation_forget(int outer_count);

#endif
