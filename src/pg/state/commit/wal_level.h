/*
 * wal_level.h: makes wal_level at least "replica".
 *
 * With "minimal", PostgreSQL syncs a transaction's new files as the last step before its commit
 * record. That is at the transaction's turn, so all later commits would wait for a whole rewritten
 * table to reach the disk. The files cannot be synced earlier, because later writes would skip WAL.
 */
#ifndef NODEDB_WAL_LEVEL_H
#define NODEDB_WAL_LEVEL_H

/* Call this while the library is preloaded. */
extern void wal_level_raise(void);

#endif
