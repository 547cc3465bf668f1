/*
 * table.c: reads and changes nodedb.shared_settings and nodedb.settings_versions.
 *
 * A change runs in a database task, because the session can be in any database, and because it must
 * have committed before the session waits for the other nodes.
 */
#include "settings_internal.h"

#include "internal.h"
#include "state/member/databases.h"
#include "util/setting_save.h"

#include "access/xact.h"
#include "executor/spi.h"
#include "mb/pg_wchar.h"
#include "utils/lsyscache.h"

typedef struct Change
{
	ChangeKind kind;
	int version; /* the result */
	Size size;
	uint8 settings[FLEXIBLE_ARRAY_MEMBER]; /* as from calls_put_rows() */
} Change;

static int read_number(uint64 row, int column)
{
	bool is_null;

	return DatumGetInt32(internal_value(row, column, &is_null));
}

/* One statement reads both tables, so that the rows belong to the version. */
SettingsTable table_read(void)
{
	MemoryContext context = CurrentMemoryContext;
	SettingsTable table = {0};
	Rights caller;
	uint64 count;

	/* Scripts before 0.7 lack the tables. */
	if (!OidIsValid(get_relname_relid("shared_settings", nodedb_schema_oid())))
		return table;
	session_internal_begin(&caller);
	count = internal_run("SELECT name, value, base, version, false FROM nodedb.shared_settings"
						 " UNION ALL SELECT name, NULL, NULL, version, true"
						 " FROM nodedb.settings_versions ORDER BY 1",
						 NULL);
	MemoryContextSwitchTo(context);
	for (uint64 i = 0; i < count; i++)
	{
		Setting *row = setting_make(internal_text(i, 1), internal_text(i, 2));

		row->base = internal_text(i, 3);
		row->version = read_number(i, 4);
		if (strcmp(internal_text(i, 5), "f") == 0)
			table.rows = lappend(table.rows, row);
		else if (strcmp(row->name, "stored") == 0)
			table.stored = row->version;
		else
			table.loaded = row->version;
	}
	session_internal_end(&caller);
	return table;
}

static void note_change(void)
{
	Relation rel =
		RelationIdGetRelation(get_relname_relid("settings_versions", nodedb_schema_oid()));

	settings_row_applied(rel);
	RelationClose(rel);
}

void table_raise_loaded(int version)
{
	Rights caller;

	session_internal_begin(&caller);
	internal_run(
		"INSERT INTO nodedb.settings_versions AS v VALUES ('loaded', $1) ON CONFLICT (name)"
		" DO UPDATE SET version = $1 WHERE v.version < $1",
		ARGUMENTS(ARGUMENT_INT4(version)));
	note_change();
	session_internal_end(&caller);
}

/* ---- changes ---- */

/* Other changes wait for the lock on this row. */
static int take_version(void)
{
	internal_run("INSERT INTO nodedb.settings_versions AS v VALUES ('stored', 1) ON CONFLICT (name)"
				 " DO UPDATE SET version = v.version + 1 RETURNING version",
				 NULL);
	return read_number(0, 1);
}

/* Return the row of this name, which is added if necessary, and mark it as changed. */
static Setting *change_row(SettingsTable *table, const char *name)
{
	Setting *row = setting_find(table->rows, name);

	if (row == NULL)
	{
		row = setting_make(name, NULL);
		table->rows = lappend(table->rows, row);
	}
	row->version = table->stored;
	return row;
}

/* ALTER SYSTEM's earlier values are taken only once, because later the file has the cluster's. */
static void take_own_settings(SettingsTable *table)
{
	Config config = config_read(true);
	List *bases = config_bases(&config);
	List *values = table->stored == 1 ? config.automatic : NIL;
	List *all = list_concat(list_concat_copy(table->rows, bases), values);
	ListCell *cell;

	foreach (cell, all)
	{
		const char *name = ((Setting *) lfirst(cell))->name;
		const Setting *base = setting_find(bases, name);
		const Setting *value = setting_find(values, name);
		Setting *row;

		if (access_path(name) != NULL || config_is_local(&config, name))
			continue;
		row = change_row(table, name);
		row->base = base != NULL ? base->value : NULL;
		if (value != NULL)
			row->value = value->value;
	}
}

static void change_rows(SettingsTable *table, ChangeKind kind, List *settings)
{
	ListCell *cell;

	if (kind == CHANGE_BASES)
		take_own_settings(table);
	foreach (cell, kind == CHANGE_RESET_ALL ? table->rows : settings)
	{
		const Setting *setting = lfirst(cell);

		if (kind == CHANGE_FILES)
			change_row(table, setting->name)->base = setting->value;
		else if (kind == CHANGE_VALUES)
			change_row(table, setting->name)->value = setting->value;
		else if (setting->value != NULL)
			change_row(table, setting->name)->value = NULL;
	}
}

static Argument checked_text(const Setting *row, const char *text)
{
	if (text != NULL && !pg_verifymbstr(text, (int) strlen(text), true))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("\"%s\" has characters that are invalid in encoding \"%s\"",
							   row->name, GetDatabaseEncodingName()),
						errhint("Use the encoding of the home database.")));
	return ARGUMENT_TEXT_OR_NULL(text);
}

static void store_change(void *arg)
{
	Change *change = arg;
	SettingsTable table;
	List *changed = NIL;
	NdReader in;
	ListCell *cell;

	/* ALTER SYSTEM waits for another one, whatever the configuration says. */
	setting_save("lock_timeout", "0");
	setting_save("nodedb.row_locks", "on");
	change->version = take_version();
	table = table_read();
	if (change->version == 1 && change->kind != CHANGE_BASES)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this cluster does not share its settings"),
						errhint("Call nodedb.share_settings() first.")));
	nd_reader_init(&in, change->settings, change->size);
	change_rows(&table, change->kind, calls_get_rows(&in));
	foreach (cell, table.rows)
	{
		Setting *row = lfirst(cell);

		if (row->version != change->version)
			continue;
		changed = lappend(changed, row);
		internal_run("INSERT INTO nodedb.shared_settings VALUES ($1, $2, $3, $4) ON CONFLICT (name)"
					 " DO UPDATE SET value = $2, base = $3, version = $4",
					 ARGUMENTS(checked_text(row, row->name), checked_text(row, row->value),
							   checked_text(row, row->base), ARGUMENT_INT4(row->version)));
	}
	calls_check_everywhere(changed);
	/* Like ALTER SYSTEM, the first two kinds wait for a reload. */
	if (change->kind == CHANGE_BASES || change->kind == CHANGE_FILES)
		table_raise_loaded(change->version);
	note_change();
}

static void run_change(void *arg)
{
	session_internal(store_change, arg);
}

int table_change(ChangeKind kind, List *settings)
{
	NdBuf *body = mailbox_begin();
	Change *change;

	calls_put_rows(body, settings);
	if (body->failed)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	change = palloc(sizeof(Change) + body->len);
	*change = (Change){.kind = kind, .size = body->len};
	if (body->len > 0)
		memcpy(change->settings, body->data, body->len);
	databases_run(databases_home_oid(), run_change, change, sizeof(Change) + change->size);
	return change->version;
}
