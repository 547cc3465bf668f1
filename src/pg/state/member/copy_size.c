/*
 * copy_size.c: tells another node how large a node copy of this server would be (copy_size.h).
 */
#include "copy_size.h"

#include "databases.h"
#include "util/catalog_scan.h"

#include <sys/stat.h>

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_database.h"
#include "catalog/pg_tablespace.h"
#include "common/relpath.h"
#include "miscadmin.h"
#include "storage/fd.h"

#define TABLESPACES_MAX 800 /* so that the reply has at most 64 kB */

typedef struct Sizes
{
	int count;
	NameData names[TABLESPACES_MAX];
	uint64 bytes[TABLESPACES_MAX];
} Sizes;

/* These count as pg_global. */
static const char *const shared_directories[] = {"global", "pg_xact", "pg_multixact",
												 "pg_commit_ts"};

uint64 copy_size_of_directory(const char *path)
{
	DIR *dir = AllocateDir(path);
	struct dirent *entry;
	uint64 bytes = 0;

	if (dir == NULL && errno == ENOENT)
		return 0;
	while ((entry = ReadDir(dir, path)) != NULL)
	{
		char child[MAXPGPATH];
		struct stat st;

		CHECK_FOR_INTERRUPTS();
		snprintf(child, sizeof(child), "%s/%s", path, entry->d_name);
		if (entry->d_name[0] != '.' && lstat(child, &st) == 0)
			bytes += S_ISDIR(st.st_mode) ? copy_size_of_directory(child) : (uint64) st.st_size;
	}
	FreeDir(dir);
	return bytes;
}

static uint64 shared_bytes(void)
{
	uint64 bytes = 0;

	for (int i = 0; i < lengthof(shared_directories); i++)
		bytes += copy_size_of_directory(shared_directories[i]);
	return bytes;
}

static uint64 database_bytes(Oid tablespace)
{
	SysScanDesc scan = catalog_scan_all(DatabaseRelationId);
	HeapTuple row;
	uint64 bytes = 0;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(row);

		if (form->oid < FirstNormalObjectId || form->datistemplate ||
			databases_is_replicated(form->oid))
			bytes += copy_size_of_directory(GetDatabasePath(form->oid, tablespace));
	}
	catalog_scan_end(scan);
	return bytes;
}

static void measure_tablespaces(void *arg)
{
	Sizes *sizes = arg;
	SysScanDesc scan = catalog_scan_all(TableSpaceRelationId);
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_tablespace form = (Form_pg_tablespace) GETSTRUCT(row);

		if (sizes->count == TABLESPACES_MAX)
			ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
							errmsg("cannot measure more than %d tablespaces", TABLESPACES_MAX)));
		sizes->names[sizes->count] = form->spcname;
		sizes->bytes[sizes->count++] =
			form->oid == GLOBALTABLESPACE_OID ? shared_bytes() : database_bytes(form->oid);
	}
	catalog_scan_end(scan);
}

CallStatus copy_size_serve(CallRequest *call, NdBuf *reply)
{
	Sizes *sizes = palloc0(sizeof(Sizes));

	if (nd_reader_left(&call->body) != 0)
		return CALL_UNSUPPORTED;
	/* A process without a database cannot read pg_tablespace. */
	databases_run(databases_home_oid(), measure_tablespaces, sizes, sizeof(*sizes));
	for (int i = 0; i < sizes->count; i++)
	{
		nd_buf_text(reply, NameStr(sizes->names[i]));
		nd_buf_u64(reply, sizes->bytes[i]);
	}
	return CALL_OK;
}
