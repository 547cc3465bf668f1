/*
 * own_access.h: restores shards that lack a privilege or the row security of their table.
 *
 * A dump's GRANT and ENABLE ROW LEVEL SECURITY on a table normally reach its shards, which dumps of
 * release 0.6 need. A dump has no command that would take these away from one shard again. It
 * therefore appends a note to the shards' labels, as in "group 2; own privileges". The restore stores
 * that note as a label on the shard's row type, which parallel sessions see and pg_dump leaves out.
 *
 * Invariants:
 * 1. The note affects only sessions that restore a dump.
 * 2. It withholds row security only once, so that a later script cannot expose the shards.
 */
#ifndef NODEDB_SHARDS_OWN_ACCESS_H
#define NODEDB_SHARDS_OWN_ACCESS_H

#include "hooks.h"

/* Returns true if it has run the client's command, because that has or needs the note. */
extern bool own_access_restore(UtilityCall *call);

#endif
