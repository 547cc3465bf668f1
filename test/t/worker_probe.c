/*
 * worker_probe.c: sets up a process as each kind of worker, for 158_worker_environment.py.
 *
 * The process takes the steps of nodedb's entry point. Instead of calling the row's main function,
 * it writes its roles and the names of its stored settings to a file in the data directory.
 */
#include "state/worker/workers.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(worker_probe);
PGDLLEXPORT void worker_probe_main(Datum arg);

static bool is_stored(GucSource source)
{
	return source >= PGC_S_GLOBAL && source <= PGC_S_DATABASE_USER;
}

void worker_probe_main(Datum arg)
{
	const WorkerRow *row = &worker_rows[(int) MyBgworkerEntry->bgw_extra[0]];
	struct config_generic **settings;
	int count;
	FILE *out;

	(void) load_external_function(row->library != NULL ? row->library : "nodedb", row->function,
								  true, NULL);
	worker_set_up(row, DatumGetObjectId(arg));
	out = fopen("worker_probe.out", "w");
	if (out == NULL)
		elog(ERROR, "could not create worker_probe.out: %m");
	fprintf(out, "%d|", row->acts_for_session);
	if (row->connection != CONNECT_NONE)
		fprintf(out, "%u %u", GetSessionUserId(), GetUserId());
	fputs("|", out);
	settings = pg_all_settings(&count);
	for (int i = 0; i < count; i++)
		if (is_stored(settings[i]->source) || is_stored(settings[i]->reset_source))
			fprintf(out, "%s ", settings[i]->name);
	fclose(out);
}

/* worker_probe(library, kind) probes a kind and returns its name, or NULL behind the last row. */
Datum worker_probe(PG_FUNCTION_ARGS)
{
	int kind = PG_GETARG_INT32(1);
	BackgroundWorker worker = {.bgw_name = "worker probe",
							   .bgw_flags =
								   BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
							   .bgw_start_time = BgWorkerStart_RecoveryFinished,
							   .bgw_restart_time = BGW_NEVER_RESTART,
							   .bgw_function_name = "worker_probe_main",
							   .bgw_main_arg = ObjectIdGetDatum(MyDatabaseId),
							   .bgw_extra = {(char) kind},
							   .bgw_notify_pid = MyProcPid};
	BackgroundWorkerHandle *handle;

	if (kind >= WORKER_KINDS)
		PG_RETURN_NULL();
	strlcpy(worker.bgw_library_name, text_to_cstring(PG_GETARG_TEXT_PP(0)),
			sizeof(worker.bgw_library_name));
	(void) remove("worker_probe.out");
	if (!RegisterDynamicBackgroundWorker(&worker, &handle))
		elog(ERROR, "no background worker is free");
	(void) WaitForBackgroundWorkerShutdown(handle);
	PG_RETURN_TEXT_P(cstring_to_text(worker_rows[kind].name));
}
