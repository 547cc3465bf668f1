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
#include "state/replica/replicas.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "utils/rel.h"

/* Returns `unknown` if the table is locked or remote. */
static uint64 table_bytes(Oid relid, uint64 unknown)
{
	Relation rel;
	uint64 bytes = 0;

	/* The estimate is not worth a wait that the command itself might not have. */
	if (!ConditionalLockRelationOid(relid, AccessShareLock))
		return unknown;
	rel = try_relation_open(relid, NoLock);
	if (rel != NULL && nodedb_relid_is_distributed(relid) && replicas_table_is_remote(rel))
		bytes = unknown;
	else if (rel != NULL && RELKIND_HAS_STORAGE(rel->rd_rel->relkind))
		bytes = (uint64) RelationGetNumberOfBlocks(rel) * BLCKSZ;
	if (rel != NULL)
		relation_close(rel, NoLock);
	UnlockRelationOid(relid, AccessShareLock);
	return bytes;
}

bool ddl_tables_may_have_bytes(const DdlCommand *c, uint64 bytes)
{
	uint64 sum = 0;

	for (int i = 0; sum < bytes && i < list_length(c->relations); i++)
		sum += table_bytes(list_nth_oid(c->relations, i), bytes);
	return sum >= bytes;
}

bool ddl_is_long_index_build(const DdlCommand *c)
{
	/* The last step of CREATE INDEX CONCURRENTLY adopts an index that the nodes already have. */
	return IsA(c->stmt, IndexStmt) && !OidIsValid(c->adopted) && parts_groups() == 1 &&
		   ddl_tables_may_have_bytes(c, DDL_LARGE_TABLE_BYTES);
}
