/*
 * calls.c: both ends of CALL_SETTINGS, and the function that lists the settings of all nodes.
 *
 * A request starts with a byte for its kind. A text is a varint and that many bytes minus one, or
 * the varint 0 for NULL. A list of rows is the name, value and base of each, up to the end.
 *
 * | Kind     | Rest of the request | Reply                                            |
 * | CHECK    | rows                | the problem, as a text that is NULL without one  |
 * | VERSIONS | nothing             | the stored and the loaded version, as two u32    |
 * | REPORT   | nothing             | for each setting, a byte of flags and two texts  |
 *
 * Invariant: a request changes nothing. A node calls itself too, so that no session's own settings
 * or libraries affect an answer.
 */
#include "settings_internal.h"

#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include <unistd.h>

#include "common/hashfn.h"
#include "funcapi.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"

#define POLL_MS 10
/* A check starts a process, which can take longer than a short nodedb.commit_timeout. */
#define CHANGE_TIMEOUT_MS Max(nodedb_commit_timeout, 10000)
#define REPORT_TIMEOUT_MS 2000
#define REPORTED_BYTES_MAX 500
#define ROWS_BYTES_MAX (MAILBOX_LARGE_BYTES - 1024)

PG_FUNCTION_INFO_V1(nodedb_node_settings);

/* The numbers are on the wire. */
enum
{
	REQUEST_CHECK = 1,
	REQUEST_VERSIONS = 2,
	REQUEST_REPORT = 3
};
enum
{
	REPORT_NEEDS_RESTART = 1,
	REPORT_NEEDS_RELOAD = 2,
	REPORT_IS_LOCAL = 4,
	REPORT_IS_CUSTOM = 8 /* no library defines it, so other nodes may not report it */
};

typedef struct DataNode
{
	NdNodeId id;
	char *name;
	bool is_connected;
	List *reported; /* the names in its report that have a dot, as Setting * */
} DataNode;

/* ---- formats ---- */

static void put_text(NdBuf *out, const char *text)
{
	nd_buf_varint(out, text != NULL ? strlen(text) + 1 : 0);
	if (text != NULL)
		nd_buf_bytes(out, text, strlen(text));
}

static char *get_text(NdReader *in)
{
	uint64 size = nd_read_varint(in);
	const uint8 *bytes = size > 0 ? nd_read_bytes(in, size - 1) : NULL;

	return bytes != NULL ? pnstrdup((const char *) bytes, size - 1) : NULL;
}

void calls_put_rows(NdBuf *out, List *rows)
{
	ListCell *cell;

	foreach (cell, rows)
	{
		const Setting *row = lfirst(cell);

		put_text(out, row->name);
		put_text(out, row->value);
		put_text(out, row->base);
	}
}

List *calls_get_rows(NdReader *in)
{
	List *rows = NIL;

	while (!in->failed && nd_reader_left(in) > 0)
	{
		const char *name = get_text(in);
		Setting *row = setting_make(name != NULL ? name : "", get_text(in));

		row->base = get_text(in);
		row->version = 1;
		rows = lappend(rows, row);
	}
	return rows;
}

/* ---- serving ---- */

static char *check_rows(const Config *config, List *rows)
{
	List *files = access_plan(config, rows, 0);
	List *changes = config_plan(config, rows, 0);
	char *problem = changes != NIL ? check_changes(config, changes) : NULL;
	ListCell *cell;

	foreach (cell, files)
		if (problem == NULL)
			problem = access_check(lfirst(cell));
	return problem;
}

static void put_report(NdBuf *reply, int flags, const char *name, const char *value)
{
	nd_buf_u8(reply, (uint8) flags);
	put_text(reply, name);
	put_text(reply, value != NULL ? pnstrdup(value, REPORTED_BYTES_MAX) : NULL);
}

/* A worker overrides some settings, so their values come from the files. */
static const char *server_value(const Config *config, const struct config_generic *record)
{
	const Setting *line = setting_find(config->automatic, record->name);

	if (record->source <= PGC_S_ARGV)
		return GetConfigOptionByName(record->name, NULL, false);
	return line != NULL ? line->value : config_own_value(config, record->name);
}

static void report_file(const Config *config, NdBuf *reply, const char *name)
{
	const char *path = access_path(name);
	const char *text = access(path, R_OK) == 0 ? config_read_file(path) : "";

	put_report(reply, config_is_local(config, name) ? REPORT_IS_LOCAL : 0, name,
			   psprintf("checksum %08x", hash_bytes((const uint8 *) text, (int) strlen(text))));
}

static void report_settings(const Config *config, NdBuf *reply)
{
	int count;
	struct config_generic **all = pg_all_settings(&count);

	for (int i = 0; i < count; i++)
	{
		const struct config_generic *record = all[i];
		bool needs_restart = (record->status & GUC_PENDING_RESTART) != 0;

		if (record->context == PGC_INTERNAL || (record->flags & GUC_DISALLOW_IN_FILE) != 0 ||
			(!needs_restart && setting_is_always_local(record->name)))
			continue;
		put_report(reply,
				   (needs_restart ? REPORT_NEEDS_RESTART : 0) |
					   (record->flags & GUC_CUSTOM_PLACEHOLDER ? REPORT_IS_CUSTOM : 0) |
					   (config_is_local(config, record->name) ? REPORT_IS_LOCAL : 0),
				   record->name, server_value(config, record));
	}
	report_file(config, reply, SETTINGS_HBA);
	report_file(config, reply, SETTINGS_IDENT);
	if (config->version > config_loaded_version())
		put_report(reply, REPORT_NEEDS_RELOAD, PG_AUTOCONF_FILENAME, NULL);
}

CallStatus settings_serve(CallRequest *request, NdBuf *reply)
{
	uint8 kind = nd_read_u8(&request->body);
	List *rows = calls_get_rows(&request->body);
	Config config = config_read(false);

	if (request->body.failed)
		return CALL_UNSUPPORTED;
	switch (kind)
	{
		case REQUEST_CHECK:
			put_text(reply, check_rows(&config, rows));
			return CALL_OK;
		case REQUEST_VERSIONS:
			nd_buf_u32(reply, (uint32) config.version);
			nd_buf_u32(reply, (uint32) config_loaded_version());
			return CALL_OK;
		case REQUEST_REPORT:
			report_settings(&config, reply);
			return CALL_OK;
		default:
			return CALL_UNSUPPORTED;
	}
}

/* ---- calling ---- */

static List *list_data_nodes(void)
{
	List *nodes = NIL;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *member = &nodedb_shared->members[i];
		DataNode *node = palloc(sizeof(DataNode));

		*node =
			(DataNode){member->node, pstrdup(member->name),
					   member->node == nodedb_shared->self || nodedb_shared->member_connected[i]};
		if (!member->witness)
			nodes = lappend(nodes, node);
	}
	LWLockRelease(nodedb_shared->status_lock);
	return nodes;
}

/* Returns NULL, or a sentence that says why there is no reply. */
static const char *call_node(const DataNode *node, uint8 kind, List *rows, NdReader *reply)
{
	NodeCall call = {.command = CALL_SETTINGS,
					 .node = node->id,
					 .timeout_ms = kind == REQUEST_REPORT ? REPORT_TIMEOUT_MS : CHANGE_TIMEOUT_MS,
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();

	nd_buf_u8(request, kind);
	calls_put_rows(request, rows);
	if (request->len > ROWS_BYTES_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("cannot share more than %d kB of configuration at once",
							   ROWS_BYTES_MAX / 1024)));
	return mailbox_call(call, kind != REQUEST_VERSIONS, reply);
}

/* Another node's text can be in any encoding, and can end within a character. */
static char *printable_text(char *text)
{
	if (text != NULL && !pg_verifymbstr(text, (int) strlen(text), true))
		for (char *c = text; *c != '\0'; c++)
			if (IS_HIGHBIT_SET(*c))
				*c = '?';
	return text;
}

void calls_check_everywhere(List *rows)
{
	List *nodes = list_data_nodes();
	ListCell *cell;

	foreach (cell, nodes)
	{
		const DataNode *node = lfirst(cell);
		const char *problem;
		NdReader reply;

		if (!node->is_connected)
			continue;
		if ((problem = call_node(node, REQUEST_CHECK, rows, &reply)) != NULL)
			ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
							errmsg("could not check the change on node \"%s\"", node->name),
							errdetail("%s", problem),
							errhint("Nothing was changed. See nodedb.status(), and retry.")));
		if ((problem = printable_text(get_text(&reply))) != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
					 errmsg("node \"%s\" cannot use the new configuration", node->name),
					 errdetail("%s", problem),
					 errhint("Nothing was changed. Correct the value or that node, or add the "
							 "name to nodedb.local_settings there.")));
	}
}

static bool await_node(const DataNode *node, int version, bool is_loaded, uint64 end_ms)
{
	NdReader reply;

	while (node->is_connected && call_node(node, REQUEST_VERSIONS, NIL, &reply) == NULL)
	{
		int stored = (int) nd_read_u32(&reply);
		int loaded = (int) nd_read_u32(&reply);

		if ((is_loaded ? loaded : stored) >= version)
			return true;
		if (monotonic_ms() >= end_ms)
			break;
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
	return false;
}

static void await_nodes(int version, bool is_loaded, int level)
{
	uint64 end_ms = monotonic_ms() + CHANGE_TIMEOUT_MS;
	List *nodes = list_data_nodes();
	ListCell *cell;

	foreach (cell, nodes)
		if (!await_node(lfirst(cell), version, is_loaded, end_ms))
			ereport(level,
					(errmsg("node \"%s\" does not have the new configuration yet",
							((DataNode *) lfirst(cell))->name),
					 errdetail("The change is committed. The node checks and uses it when it has "
							   "caught up.")));
}

void calls_await_version(int version, bool is_loaded)
{
	await_nodes(version, is_loaded, WARNING);
}

void calls_await_earlier_reload(int version)
{
	await_nodes(version, true, DEBUG1);
}

static void return_setting(ReturnSetInfo *result, const DataNode *node, uint8 flags,
						   const char *name, const char *value)
{
	bool is_pending = (flags & (REPORT_NEEDS_RESTART | REPORT_NEEDS_RELOAD)) != 0;

	tuplestore_putvalues(
		result->setResult, result->setDesc,
		(Datum[]){CStringGetTextDatum(name), Int32GetDatum((int32) node->id),
				  CStringGetTextDatum(node->name), CStringGetTextDatum(value != NULL ? value : ""),
				  CStringGetTextDatum(flags & REPORT_NEEDS_RESTART ? "restart" : "reload"),
				  BoolGetDatum((flags & REPORT_IS_LOCAL) != 0),
				  BoolGetDatum(setting_changes_results(name)),
				  BoolGetDatum(setting_is_always_local(name))},
		(bool[8]){[3] = value == NULL, [4] = !is_pending});
}

/* Also adds the node's custom settings to *custom. */
static void return_report(ReturnSetInfo *result, DataNode *node, NdReader *reply, List **custom)
{
	while (nd_reader_left(reply) > 0)
	{
		uint8 flags = nd_read_u8(reply);
		char *name = printable_text(get_text(reply));
		const char *value = printable_text(get_text(reply));

		if (reply->failed || name == NULL)
			return;
		return_setting(result, node, flags, name, value);
		if (strchr(name, '.') != NULL)
			node->reported = lappend(node->reported, setting_make(name, NULL));
		if (flags & REPORT_IS_CUSTOM)
			*custom = list_append_unique(*custom, makeString(name));
	}
}

/* A custom setting that a node lacks is shown as empty, like one that has been reset. */
static void return_missing(ReturnSetInfo *result, const DataNode *node, List *custom)
{
	ListCell *cell;

	foreach (cell, custom)
		if (node->reported != NIL && setting_find(node->reported, strVal(lfirst(cell))) == NULL)
			return_setting(result, node, 0, strVal(lfirst(cell)), "");
}

Datum nodedb_node_settings(PG_FUNCTION_ARGS)
{
	List *nodes = list_data_nodes();
	List *custom = NIL;
	ListCell *cell;

	InitMaterializedSRF(fcinfo, 0);
	foreach (cell, nodes)
	{
		DataNode *node = lfirst(cell);
		const char *failure;
		NdReader reply;

		if (!node->is_connected)
			continue;
		if ((failure = call_node(node, REQUEST_REPORT, NIL, &reply)) == NULL)
			return_report((ReturnSetInfo *) fcinfo->resultinfo, node, &reply, &custom);
		else
			ereport(WARNING, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
							  errmsg("could not get the settings of node \"%s\"", node->name),
							  errdetail("%s", failure)));
	}
	foreach (cell, nodes)
		return_missing((ReturnSetInfo *) fcinfo->resultinfo, lfirst(cell), custom);
	return (Datum) 0;
}
