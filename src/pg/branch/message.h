/*
 * message.h: what an origin and its branch say to each other (stream.h).
 *
 * origin to branch   H  greeting: cluster id, incarnation of the protocol, role
 *                    S  a statement, with what has to happen before it (below)
 *                    C  commit
 *                    R  roll back
 *                    K  keep a row for the transaction (keepers.h): crossing_born() (8), lock_timeout
 *                       (4), the hash of the row's key (8); since 3 its mode (1), its group (4), and
 *                       whether to wait (1)
 *                    W  the transaction waits elsewhere now: crossing_born() (8)
 *                    w  it does no more
 *                    T  since 3: tell the write set (home.h): savepoints, as in S
 *                    V  since 3: is the transaction still in nobody's way?
 * branch to origin   PostgreSQL's T, D, C, E, N and, behind each answer, Z; besides
 *                    h  the next transactions of this session stay at home
 *                    i  the transaction's id, once it has changed something
 *                    m  to C: the watermark of each data group there (8 each)
 *                    q  what currval() and lastval() answer now
 *                    u  values of sequences that were lent, and not used
 *                    v  behind the greeting: what it understands (4)
 *                    a  to K since 3: whether it was refused (1), the group's commit index (8)
 *                    y  to T: why not; or p for each table with deferred checks, b for each piece
 * calls (call.h)     k  keep a row: as K from the hash on
 *                    n  draw from a sequence, or set it (../sequence/loan.c)
 * their replies      a  the answer
 *                    e  an error: SQLSTATE (4), message, detail, hint
 *
 * W and w have no answer, and come only to who is asked nothing. nodedb 0.3 tells no v and
 * understands 1; 0.5 at first understood 2. Their branches make no calls, and keep no rows for a
 * newer origin. FLAG_ROW comes from origins that understand 2.
 *
 * S is: flags (1), isolation (1), the transaction's time (8), an index of the default group's log that
 * the branch has to show (8); savepoints (4 and so many letters); if FLAG_SETTINGS, settings
 * (settings.h); what the session drew of sequences (../sequence/sequence.h); text; number of parameters
 * (2), each its type's name, its length (4; -1: null) and text; number of columns (2), each its format
 * (1). Texts end with a zero, in the database's encoding.
 */
#ifndef NODEDB_BRANCH_MESSAGE_H
#define NODEDB_BRANCH_MESSAGE_H

#define BRANCH_VERSION 1 /* of the greeting */
#define BRANCH_UNDERSTANDS 3

#define FLAG_BEGIN 1 /* the transaction begins */
#define FLAG_READ_ONLY 2
#define FLAG_DEFERRABLE 4
#define FLAG_SETTINGS 8
/* Behind all else: crossing_born() or 0 (8), the hash of a row's key or 0 (8). */
#define FLAG_ROW 16
/* The origin answers calls. Behind all else: crossing_born() (8), what it lends of sequences. */
#define FLAG_CALLS 32

/* Savepoints, in the order in which they came and went. */
#define SAVEPOINT_BEGINS 'b'
#define SAVEPOINT_RELEASED 'c'
#define SAVEPOINT_ROLLED_BACK 'a'

#endif
