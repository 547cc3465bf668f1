/*
 * rollback.h: keeps the signal that aborts a conflicting transaction from canceling a ROLLBACK.
 *
 * A client whose ROLLBACK fails stays in a failed transaction block, which connection pools do not
 * expect. PostgreSQL processes a cancel before any hook sees the statement, so the decision has to
 * be made in the signal handler.
 */
#ifndef NODEDB_ROLLBACK_H
#define NODEDB_ROLLBACK_H

/* Install the handler before a transaction can be aborted that way. Later calls do nothing. */
extern void rollback_shield(void);

#endif
