/*
 * wal_mark.c: records in the WAL which log entry each commit belongs to (wal_mark.h).
 */
#include "wal_mark.h"

#include "placement.h"
#include "util/position.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "catalog/pg_control.h"
#include "storage/proc.h"

#define MAGIC UINT64CONST(0x6b72616d62646e20)
/* Flags in `group` */
#define BARRIER_FLAG (UINT64CONST(1) << 32)
#define KEEPS_SCHEMA_FLAG (UINT64CONST(1) << 33)

typedef struct Mark
{
	uint64 magic;
	uint64 index;
	uint64 group;
} Mark;

static LocalTransactionId barrier_lxid = InvalidLocalTransactionId;
static LocalTransactionId schema_change_lxid = InvalidLocalTransactionId;

/* A position must never exceed the LSN that it stands for (util/position.h). */
static XLogRecPtr wal_needed(uint64 index)
{
	return position_of_log(index + 1, POSITION_BEGINNING);
}

bool wal_is_long_enough(uint64 index)
{
	return GetXLogInsertRecPtr() >= wal_needed(index);
}

void wal_lengthen(void)
{
	uint32 nothing = 0;

	/* A WAL switch does nothing at the start of a segment, so write a record first. */
	XLogBeginInsert();
	XLogRegisterData((char *) &nothing, sizeof(nothing));
	(void) XLogInsert(RM_XLOG_ID, XLOG_NOOP);
	(void) RequestXLogSwitch(true);
}

void wal_mark_as_barrier(void)
{
	barrier_lxid = pg_lxid(MyProc);
}

void wal_mark_as_schema_change(void)
{
	schema_change_lxid = pg_lxid(MyProc);
}

void wal_mark_row_applied(Relation rel)
{
	if (strcmp(RelationGetRelationName(rel), "stream_barrier") == 0 &&
		RelationGetNamespace(rel) == nodedb_schema_oid())
		wal_mark_as_barrier();
}

void wal_mark(NdGroupId group, uint64 index)
{
	Mark mark = {MAGIC, index, group};

	if (!XLogLogicalInfoActive())
		return;
	if (barrier_lxid == pg_lxid(MyProc))
		mark.group |= BARRIER_FLAG;
	if (schema_change_lxid != pg_lxid(MyProc))
		mark.group |= KEEPS_SCHEMA_FLAG;
	if (group == PLACEMENT_DEFAULT && XactLastRecEnd < wal_needed(index))
		(void) RequestXLogSwitch(true);
	XLogBeginInsert();
	XLogRegisterData((char *) &mark, sizeof(mark));
	(void) XLogInsert(RM_XLOG_ID, XLOG_NOOP);
}

bool wal_mark_read(XLogReaderState *reader, WalMark *out)
{
	Mark mark;

	if (XLogRecGetRmid(reader) != RM_XLOG_ID ||
		(XLogRecGetInfo(reader) & ~XLR_INFO_MASK) != XLOG_NOOP ||
		XLogRecGetDataLen(reader) != sizeof(mark))
		return false;
	memcpy(&mark, XLogRecGetData(reader), sizeof(mark));
	out->group = (NdGroupId) mark.group;
	out->index = mark.index;
	out->is_barrier = (mark.group & BARRIER_FLAG) != 0;
	out->keeps_schema = (mark.group & KEEPS_SCHEMA_FLAG) != 0;
	return mark.magic == MAGIC;
}
