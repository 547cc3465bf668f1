/*
 * stale_schema.h: reports 57P03 instead of an error that an outdated schema may have caused.
 */
#ifndef NODEDB_STALE_SCHEMA_H
#define NODEDB_STALE_SCHEMA_H

/* Call this once, when a client logs in to a replicated database. */
extern void stale_schema_watch_session(void);

#endif
