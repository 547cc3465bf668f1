/*
 * index_early.c: decides whether the replicas begin an index build concurrently with the origin.
 *
 * The command's record is then sent as an early chunk (session/commit_chunks.c), and a bulk applier
 * runs it on each replica. If the origin fails or rolls back, so does the bulk applier.
 *
 * Invariant: the command reads and locks only relations that it has reserved. Their rows at the
 * chunk's base are therefore the rows that a replica would find at the transaction's turn.
 */
#include "index_early.h"

#include "access/relation.h"
#include "capture/parts.h"
#include "catalog/pg_class.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/rel.h"

/* A smaller table is indexed in about the time that it takes to start a bulk applier. */
#define TABLE_BYTES_MIN ((uint64) 4 << 20)

static uint64 table_bytes(Oid relid)
{
	Relation rel;
	uint64 bytes = 0;

	/* The estimate is not worth a wait that the command itself might not have. */
	if (!ConditionalLockRelationOid(relid, AccessShareLock))
		return 0;
	rel = try_relation_open(relid, NoLock);
	if (rel != NULL && RELKIND_HAS_STORAGE(rel->rd_rel->relkind))
		bytes = (uint64) RelationGetNumberOfBlocks(rel) * BLCKSZ;
	if (rel != NULL)
		relation_close(rel, NoLock);
	UnlockRelationOid(relid, AccessShareLock);
	return bytes;
}

bool ddl_is_long_index_build(const DdlCommand *c)
{
	uint64 bytes = 0;
	ListCell *cell;

	/* The last step of CREATE INDEX CONCURRENTLY adopts an index that the nodes already have. */
	if (!IsA(c->stmt, IndexStmt) || OidIsValid(c->adopted) || parts_groups() > 1)
		return false;
	foreach (cell, c->relations)
		bytes += table_bytes(lfirst_oid(cell));
	return bytes >= TABLE_BYTES_MIN;
}
