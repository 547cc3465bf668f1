/*
 * parallel_reads.c: workers' reports of the tables that they read. The contract is in the header.
 */
#include "parallel_reads.h"

#include "util/catalog_scan.h"

#include "catalog/pg_class.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/proc.h"
#include "storage/shmem.h"

#define TABLES_MAX 63

/* One for each backend. Workers fill the places in order, by compare-and-swap. */
typedef struct Reports
{
	pg_atomic_uint32 tables[TABLES_MAX + 1]; /* InvalidOid if free; the last one means overflow */
} Reports;

static Reports *all_reports = NULL;

Size parallel_reads_shmem_size(void)
{
	return mul_size(MaxBackends, sizeof(Reports));
}

void parallel_reads_shmem_init(void *at, bool found)
{
	all_reports = at;
	for (int backend = 0; !found && backend < MaxBackends; backend++)
		for (int i = 0; i <= TABLES_MAX; i++)
			pg_atomic_init_u32(&all_reports[backend].tables[i], InvalidOid);
}

void parallel_reads_report(Oid relid)
{
	Reports *reports = &all_reports[pg_procno(MyProc->lockGroupLeader)];

	for (int i = 0; i <= TABLES_MAX; i++)
	{
		uint32 found = InvalidOid;

		if (pg_atomic_compare_exchange_u32(&reports->tables[i], &found, relid) || found == relid)
			return;
	}
}

static List *all_distributed_tables(void)
{
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	List *relids = NIL;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);

		if (form->relkind == RELKIND_RELATION && form->relnamespace != nodedb_schema_oid() &&
			nodedb_relid_is_distributed(form->oid))
			relids = lappend_oid(relids, form->oid);
	}
	catalog_scan_end(scan);
	return relids;
}

/* Only a process that has ever started workers leads a lock group. */
static bool has_led_workers(void)
{
	return MyProc->lockGroupLeader == MyProc;
}

List *parallel_reads_collect(void)
{
	List *relids = NIL;

	for (int i = 0; has_led_workers() && i <= TABLES_MAX; i++)
	{
		Oid relid = pg_atomic_read_u32(&all_reports[pg_procno(MyProc)].tables[i]);

		if (!OidIsValid(relid))
			break;
		relids = lappend_oid(relids, relid);
	}
	return list_length(relids) > TABLES_MAX ? list_concat(all_distributed_tables(), relids)
											: relids;
}

void parallel_reads_clear(void)
{
	for (int i = 0; has_led_workers() && i <= TABLES_MAX; i++)
	{
		pg_atomic_uint32 *place = &all_reports[pg_procno(MyProc)].tables[i];

		if (!OidIsValid(pg_atomic_read_u32(place)))
			break;
		pg_atomic_write_u32(place, InvalidOid);
	}
}
