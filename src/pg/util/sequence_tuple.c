/*
 * sequence_tuple.c: reads a sequence's only tuple by OID (sequence_tuple.h).
 */
#include "sequence_tuple.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/tableam.h"
#include "commands/sequence.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

void sequence_tuple_read(Oid sequence, int64 *last_value, bool *is_called)
{
	Relation rel = table_open(sequence, AccessShareLock);
	TableScanDesc scan = table_beginscan(rel, SnapshotAny, 0, NULL);
	HeapTuple tuple = heap_getnext(scan, ForwardScanDirection);

	if (tuple == NULL)
		elog(ERROR, "nodedb: sequence \"%s\" has no row", RelationGetRelationName(rel));
	*last_value = ((Form_pg_sequence_data) GETSTRUCT(tuple))->last_value;
	*is_called = ((Form_pg_sequence_data) GETSTRUCT(tuple))->is_called;
	table_endscan(scan);
	table_close(rel, NoLock);
}
