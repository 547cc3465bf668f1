/*
 * relation_files.c: measures a relation's files without waiting for its lock (relation_files.h).
 */
#include "relation_files.h"

#include "catalog_scan.h"

#include "catalog/pg_index.h"
#include "miscadmin.h"
#include "utils/syscache.h"

#include <sys/stat.h>

int64 relation_files_fork_bytes(const FormData_pg_class *form, ForkNumber fork)
{
	char *directory = GetDatabasePath(
		MyDatabaseId, OidIsValid(form->reltablespace) ? form->reltablespace : MyDatabaseTableSpace);
	char path[MAXPGPATH];
	int length =
		snprintf(path, sizeof(path), "%s/%u%s%s", directory, form->relfilenode,
				 fork == MAIN_FORKNUM ? "" : "_", fork == MAIN_FORKNUM ? "" : forkNames[fork]);
	struct stat file;
	int64 bytes = 0;

	pfree(directory);
	for (int segment = 1; stat(path, &file) == 0; segment++)
	{
		bytes += file.st_size;
		if (file.st_size / BLCKSZ < RELSEG_SIZE)
			break;
		snprintf(path + length, sizeof(path) - length, ".%d", segment);
	}
	return bytes;
}

int64 relation_files_total_bytes(Oid table)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(table));
	FormData_pg_class form;
	SysScanDesc scan;
	int64 bytes = 0;

	if (row == NULL)
		return 0;
	memcpy(&form, GETSTRUCT(row), CLASS_TUPLE_SIZE);
	ReleaseSysCache(row);
	for (int fork = 0; fork <= MAX_FORKNUM; fork++)
		bytes += relation_files_fork_bytes(&form, (ForkNumber) fork);
	if (!form.relhasindex && !OidIsValid(form.reltoastrelid))
		return bytes;
	scan =
		catalog_scan_by_oid(IndexRelationId, IndexIndrelidIndexId, Anum_pg_index_indrelid, table);
	while ((row = systable_getnext(scan)) != NULL)
		bytes += relation_files_total_bytes(((Form_pg_index) GETSTRUCT(row))->indexrelid);
	catalog_scan_end(scan);
	return bytes + relation_files_total_bytes(form.reltoastrelid);
}
