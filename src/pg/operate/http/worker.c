/*
 * worker.c: the main thread of the background worker "nodedb http".
 *
 * It starts the server's thread, and then periodically does everything that needs PostgreSQL or may
 * block: it reads the postmaster's state and collects the metrics.
 *
 * Invariants:
 * 1. The worker connects to no database.
 * 2. Neither an unusable address nor an error in collecting the metrics ends the worker.
 */
#include "endpoints.h"
#include "prometheus.h"

#include "state/member/http_listen.h"
#include "state/worker/background.h"
#include "state/member/postmaster_status.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/lwlock.h"
#include "utils/memutils.h"

#define REFRESH_MS 500

PG_MODULE_MAGIC;

/* Returns false after it has reported why the server could not start. */
static bool start_server(void)
{
	HostPort address = http_listen_address();
	char problem[HTTP_PROBLEM_BYTES];
	char reported[HTTP_PROBLEM_BYTES];

	if (http_server_start(&address, endpoints_answer, problem, sizeof(problem)))
	{
		http_listen_set_problem("");
		ereport(LOG, (errmsg("nodedb: listening for HTTP requests on %s", address.text)));
		return true;
	}
	if (!http_listen_get_problem(reported) || strcmp(problem, reported) != 0)
		ereport(
			WARNING,
			(errmsg("nodedb: %s", problem),
			 errdetail("The node runs without its HTTP endpoints, and keeps trying to listen."),
			 errhint("Free the address, or change nodedb.http_listen and restart the server.")));
	http_listen_set_problem(problem);
	return false;
}

static void stop_server(int code, Datum arg)
{
	http_server_stop();
}

static void refresh_metrics(MemoryContext context)
{
	static bool failing = false;

	PG_TRY();
	{
		endpoints_set_metrics(prometheus_text());
		failing = false;
	}
	PG_CATCH();
	{
		HOLD_INTERRUPTS();
		MemoryContextSwitchTo(context);
		if (!failing)
			EmitErrorReport();
		failing = true;
		FlushErrorState();
		LWLockReleaseAll();
		AtEOXact_Files(false);
		RESUME_INTERRUPTS();
	}
	PG_END_TRY();
}

void nodedb_http_main(Oid database, MemoryContext context)
{
	bool listening = false;

	before_shmem_exit(stop_server, (Datum) 0);
	MemoryContextSwitchTo(context);
	while (!ShutdownRequestPending)
	{
		if (postmaster_status_read() != POSTMASTER_STARTING)
			endpoints_note_server_started();
		listening = listening || start_server();
		if (listening)
			refresh_metrics(context);
		MemoryContextReset(context);
		background_sleep(REFRESH_MS);
	}
	/* With status 0, the postmaster would not restart a worker that was terminated on its own. */
	proc_exit(1);
}
