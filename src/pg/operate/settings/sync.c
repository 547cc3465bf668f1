/*
 * sync.c: copies the cluster's settings into this node's files, and spreads reloads.
 *
 * Invariants:
 * 1. Only the home database's lease worker writes the version into postgresql.auto.conf.
 * 2. A change is counted before the next transaction in log order commits. So a login that has
 *    waited for the node to catch up also sees that the change is not handled yet.
 */
#include "settings_internal.h"

#include "hooks.h"
#include "state/member/databases.h"
#include "state/worker/background.h"
#include "state/worker/database_workers.h"
#include "transaction_end.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include <signal.h>

#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#define POLL_MS 5
#define RETRY_MS 1000
#define RELOAD_WAIT_MS 1000
#define LOGIN_WAIT_MS 2000
#define FIRST_LOGIN_WAIT_MS 60000

typedef struct SyncShared
{
	pg_atomic_uint64 requested; /* counts changes; any process */
	pg_atomic_uint64 handled;	/* the count that the lease worker has tried to load */
	pg_atomic_uint64
		login_end_ms; /* 0, or set by the first login that waits; the worker resets it */
} SyncShared;

typedef struct Round
{
	bool must_reload;
	int newly_loaded; /* 0, or a version that this node is the first to have loaded */
} Round;

static SyncShared *shared = NULL;
static bool has_changed_table = false; /* in this transaction */

/* The lease worker's state. */
static uint64 seen_requests = 0;
static TimestampTz seen_reload = 0;
static uint64 retry_ms = 0; /* when to repeat a round that has failed, or 0 */
static int signaled_version = 0;
static bool is_sharing = false; /* otherwise a reload needs no round */

Size settings_shmem_size(void)
{
	return MAXALIGN(sizeof(SyncShared));
}

/* A start counts as a change, because a node copy can have replaced the table. */
void settings_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	pg_atomic_init_u64(&shared->requested, 1);
	pg_atomic_init_u64(&shared->handled, 0);
	pg_atomic_init_u64(&shared->login_end_ms, 0);
	nodedb_shared->postmaster_settings =
		pg_strtoint32(GetConfigOption(SETTINGS_VERSION, false, false));
}

/* ---- requests ---- */

void sync_request(void)
{
	pg_atomic_fetch_add_u64(&shared->requested, 1);
	database_workers_wake(WORKER_LEASES, DATABASE_ID_HOME, DATABASE_WORK_ANY);
}

void settings_row_applied(Relation rel)
{
	if (strcmp(RelationGetRelationName(rel), "settings_versions") == 0 &&
		RelationGetNamespace(rel) == nodedb_schema_oid())
		has_changed_table = true;
}

void settings_at_xact(XactEvent event)
{
	if (has_changed_table && event == XACT_EVENT_COMMIT)
		sync_request();
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		has_changed_table = false;
}

/* The backend gets the postmaster's signal meanwhile, and reloads before its first command. */
void settings_authentication(struct Port *port, int status)
{
	uint64 wanted = pg_atomic_read_u64(&shared->requested);

	while (status == STATUS_OK && pg_atomic_read_u64(&shared->handled) < wanted &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   pg_atomic_read_u32(&nodedb_shared->caught_up))
	{
		uint64 end_ms = 0;

		if (!pg_atomic_compare_exchange_u64(&shared->login_end_ms, &end_ms,
											monotonic_ms() + LOGIN_WAIT_MS) &&
			monotonic_ms() >= end_ms)
			return;
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
}

/* ---- the lease worker ---- */

static void warn_of_refusal(const char *name, const char *problem)
{
	ereport(WARNING, (errmsg("nodedb: this node cannot use the cluster's \"%s\"", name),
					  errdetail("%s", problem),
					  errhint("Correct this node, and call nodedb.share_settings() or "
							  "nodedb.share_hba() on another node.")));
}

/* Leave out the changes with which this server would not start. */
static List *keep_usable(const Config *config, List *changes)
{
	List *usable = NIL;
	ListCell *cell;

	foreach (cell, changes)
	{
		Setting *change = lfirst(cell);
		List *more = lappend(list_copy(usable), change);
		const char *problem = check_changes(config, more);

		if (problem == NULL)
			usable = more;
		else
			warn_of_refusal(change->name, problem);
	}
	return usable;
}

/* The lines that ALTER SYSTEM wrote on this node before it shared the cluster's settings. */
static List *plan_removals(const Config *config, List *rows)
{
	List *changes = NIL;
	ListCell *cell;

	foreach (cell, config->automatic)
	{
		const char *name = ((Setting *) lfirst(cell))->name;

		if (setting_find(rows, name) == NULL && !config_is_local(config, name))
			changes = lappend(changes, setting_make(name, NULL));
	}
	return changes;
}

/* Returns whether a file has changed. */
static bool write_files(const Config *config, const SettingsTable *table)
{
	/* A higher version is from commits that were discarded, or from another cluster. */
	int version = config->version <= table->stored ? config->version : 0;
	List *files = access_plan(config, table->rows, version);
	List *changes =
		list_concat(config_plan(config, table->rows, version), plan_removals(config, table->rows));
	const char *problem = NULL;
	ListCell *cell;

	if (changes != NIL && check_changes(config, changes) != NULL)
	{
		/* No change can be judged then. The reload after the repair starts another round. */
		if ((problem = check_changes(config, NIL)) != NULL)
		{
			ereport(WARNING, (errmsg("nodedb: could not check the cluster's settings"),
							  errdetail("%s", problem),
							  errhint("Correct this node's configuration, and reload it.")));
			return false;
		}
		changes = keep_usable(config, changes);
	}
	/* The two files refer to each other, so the node installs both or neither. */
	foreach (cell, files)
		if (problem == NULL && (problem = access_check(lfirst(cell))) != NULL)
			warn_of_refusal(((Setting *) lfirst(cell))->name, problem);
	if (problem != NULL)
		files = NIL;
	foreach (cell, files)
		access_install(lfirst(cell));
	access_update_exemptions(config, table->rows);
	foreach (cell, changes)
		ereport(LOG, (errmsg("nodedb: storing the cluster's value of \"%s\"",
							 ((Setting *) lfirst(cell))->name)));
	if (config->version != table->stored)
		changes = lappend(changes, setting_make(SETTINGS_VERSION, psprintf("%d", table->stored)));
	if (changes != NIL)
		config_change(changes);
	return changes != NIL || files != NIL;
}

/* Returns false if the table is still behind the files. */
static bool store_settings(Round *round)
{
	bool has_caught_up = pg_atomic_read_u32(&nodedb_shared->caught_up) != 0;
	SettingsTable table = table_read();
	int loaded = config_loaded_version();
	Config config;

	if (table.stored == 0 && loaded == 0)
		return true;
	config = config_read(false);
	if (config.version > table.stored && !has_caught_up)
		return false;
	if (table.stored == 0)
	{
		settings_forget_cluster();
		return true;
	}
	/* A new node's own settings could misread a client's dates, and its checks can be slow. */
	if (config.version == 0)
		pg_atomic_write_u64(&shared->login_end_ms, monotonic_ms() + FIRST_LOGIN_WAIT_MS);
	round->must_reload = write_files(&config, &table) && table.loaded >= table.stored;
	/* Asking once is enough. A reload that fails would otherwise be repeated forever. */
	if (loaded < table.loaded && signaled_version != table.loaded)
		round->must_reload = true;
	signaled_version = table.loaded;
	is_sharing = true;
	if (loaded > table.loaded && loaded <= table.stored)
		round->newly_loaded = loaded;
	return true;
}

static bool run_store(void *round)
{
	bool done;

	background_begin();
	done = store_settings(round);
	background_commit();
	return done;
}

static bool run_announcement(void *round)
{
	background_begin();
	table_raise_loaded(((Round *) round)->newly_loaded);
	background_commit();
	return true;
}

static void reload_server(void)
{
	uint64 end_ms = monotonic_ms() + RELOAD_WAIT_MS;

	if (kill(PostmasterPid, SIGHUP) != 0)
		ereport(WARNING, (errmsg("nodedb: could not send a signal to the postmaster: %m")));
	while (!ConfigReloadPending && monotonic_ms() < end_ms)
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
}

bool settings_sync_is_due(void)
{
	return pg_atomic_read_u64(&shared->requested) != seen_requests || ConfigReloadPending ||
		   (PgReloadTime != seen_reload && is_sharing);
}

bool settings_sync(MemoryContext context)
{
	Round round = {0};
	bool done;

	background_reload_config();
	if (!settings_sync_is_due() && (retry_ms == 0 || monotonic_ms() < retry_ms))
		return retry_ms == 0;
	seen_requests = pg_atomic_read_u64(&shared->requested);
	seen_reload = PgReloadTime;
	done = background_try(run_store, &round, context);
	if (round.must_reload)
		reload_server();
	pg_atomic_write_u64(&shared->handled, seen_requests);
	pg_atomic_write_u64(&shared->login_end_ms, 0);
	if (round.newly_loaded != 0)
		done = pg_atomic_read_u32(&nodedb_shared->caught_up) &&
			   background_try(run_announcement, &round, context);
	retry_ms = done ? 0 : monotonic_ms() + RETRY_MS;
	/* The waits above may have consumed a wakeup for the worker's other tasks. */
	SetLatch(MyLatch);
	return done;
}
