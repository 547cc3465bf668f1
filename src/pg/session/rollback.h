/*
 * rollback.h: the signal of a kick-out does not cancel a ROLLBACK.
 *
 * A client whose ROLLBACK fails stays in a failed block, and no pool expects that. PostgreSQL
 * serves a cancel before any hook sees the statement, so the signal's handler has to decide.
 */
#ifndef NODEDB_ROLLBACK_H
#define NODEDB_ROLLBACK_H

/* Before a client's transaction can be kicked out. Only the first call does anything. */
extern void rollback_shield(void);

#endif
