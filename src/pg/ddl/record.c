/*
 * record.c: the bytes of an 'X' record: a command with all that its meaning depends on, or the names that came out of it.
 *
 *   u8 format  u8 kind
 *   COMMAND: string role, string session_role, u64 transaction timestamp, u64 statement timestamp (as in PostgreSQL), varint n, n times { setting, value }, string text;
 *            from format 6 also u32 first OID of the block for its types (type_oids.c);
 *            from format 7 also varint n, n times { u8 kind, string key, string value }: the origin's results (results.h)
 *   all other kinds:   varint n, n times { schema, name }
 * Strings are varint length + bytes.
 *
 * Invariants:
 * 1. What changes the meaning of a command's text stands in the record. What is a matter of the node (tablespaces, planner) does not.
 *    A resource limit stands in it only if the session has another value than its server.
 * 2. A kind that older versions do not know has a higher format: they wait for their update.
 * 3. Bytes that do not parse are damage, never an assertion.
 */
#include "ddl_internal.h"
#include "results.h"
#include "shard_tree.h"
#include "state/commit/schema_version.h"
#include "util/setting_lookup.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "commands/defrem.h"
#include "core/wire/wire.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "capture/peer_names.h"
#include "capture/value_names.h"
#include "capture/writeset.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

#define FORMAT 1
#define FORMAT_2 2				/* EMPTIED, UNIQUE */
#define FORMAT_3 3				/* NAMED */
#define FORMAT_RESULTS 7		/* a command's results, CHOSEN, DIGESTS, SCRIPT_END, SCRIPT_TABLES */
StaticAssertDecl(WIRE_SCHEMA_FORMAT == 7, "members tell each other which they read");
#define PAIRS_MAX 100000

/* Settings that a command's meaning depends on. Those of extensions are left out where the extension is not loaded. */
static const char *const settings[] = {
	"search_path", "default_table_access_method", "default_toast_compression", "TimeZone", "timezone_abbreviations", "DateStyle", "IntervalStyle",
	"standard_conforming_strings", "backslash_quote", "xmloption", "xmlbinary", "extra_float_digits", "bytea_output", "array_nulls",
	"transform_null_equals", "lc_monetary", "lc_numeric", "lc_time", "default_text_search_config", "plpgsql.variable_conflict",
	"quote_all_identifiers", PG_ROLE_SETTINGS
};

/* A command may succeed only because its session has raised these. Otherwise each node uses its own value, which suits its hardware. */
static const char *const limits[] = {"maintenance_work_mem", "temp_file_limit"};

List *
ddl_record_limits(void)
{
	List	   *pairs = NIL;

	for (int i = 0; i < lengthof(limits); i++)
		if (setting_lookup(limits[i])->source >= PGC_S_GLOBAL)
			pairs = lappend(lappend(pairs, pstrdup(limits[i])), pstrdup(GetConfigOption(limits[i], false, false)));
	return pairs;
}

/* A session keeps a setting whose object has been dropped or renamed, but another node could not set it. */
static bool
names_missing_object(const char *setting, const char *value)
{
	List	   *names;

	if (strcmp(setting, "default_table_access_method") == 0)
		return !OidIsValid(get_am_oid(value, true));
	return strcmp(setting, "default_text_search_config") == 0 && SplitIdentifierString(pstrdup(value), '.', &names) && list_length(names) == 2 &&
		!SearchSysCacheExists2(TSCONFIGNAMENSP, CStringGetDatum(lsecond(names)), ObjectIdGetDatum(get_namespace_oid(linitial(names), true)));
}

List *
ddl_record_settings(void)
{
	List	   *pairs = NIL;

	/* A placeholder can hold any text. PL/pgSQL replaces it with the value that the session really gets. */
	if (GetConfigOptionFlags("plpgsql.variable_conflict", true) & GUC_CUSTOM_PLACEHOLDER)
		load_file("$libdir/plpgsql", false);
	for (int i = 0; i < lengthof(settings); i++)
	{
		const char *current = GetConfigOption(settings[i], true, false);

		if (current != NULL && !names_missing_object(settings[i], current))
			pairs = lappend(lappend(pairs, pstrdup(settings[i])), pstrdup(current));
	}
	return list_concat(pairs, ddl_record_limits());
}

/* It omits the settings of libraries, which a function may load at any time. */
uint64
ddl_record_settings_checksum(void)
{
	uint64		checksum = 0;

	for (int i = 0; i < lengthof(settings); i++)
	{
		const char *current = strchr(settings[i], '.') == NULL ? GetConfigOption(settings[i], true, false) : NULL;

		if (current != NULL)
			checksum = nd_checksum(current, strlen(current), checksum);
	}
	return checksum;
}

static void
put_string(NdBuf *buf, const char *s)
{
	nd_buf_varint(buf, strlen(s));
	nd_buf_bytes(buf, s, strlen(s));
}

static const char *
role_name(Oid role)
{
	return role == BOOTSTRAP_SUPERUSERID ? "" : GetUserNameFromId(role, false);
}

/* Move the buffer into the current memory context. */
static void
take(NdBuf *buf, StringInfo out)
{
	Size		len = buf->len;
	char	   *copy;

	if (buf->failed)
	{
		nd_buf_free(buf);
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	}
	copy = MemoryContextAllocExtended(CurrentMemoryContext, len, MCXT_ALLOC_HUGE | MCXT_ALLOC_NO_OOM);
	if (copy != NULL)
		memcpy(copy, buf->data, len);
	nd_buf_free(buf);
	if (copy == NULL)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
	*out = (StringInfoData) {.data = copy, .len = (int) len};
}

static void
append(StringInfo record)
{
	value_names_after_command();
	peer_names_forget();
	writeset_utility(record->data, record->len);
	pfree(record->data);
}

static void
encode_command(StringInfo out, const char *text, const char *setting, const char *value, Oid type_oids, const List *results)
{
	const char *role = role_name(GetUserId());
	/* After SET ROLE, a session keeps working if its login role is dropped. */
	const char *session_role = GetUserNameFromId(GetSessionUserId(), true) != NULL ? role_name(GetSessionUserId()) : role;
	List	   *pairs = ddl_record_settings();
	const ListCell *lc;
	NdBuf		buf;

	if (shard_tree_is_supported())
		pairs = lappend(lappend(pairs, SHARD_TREE_RECORD_MARK), "on");
	/* nothing below raises before the buffer is freed */
	nd_buf_init(&buf);
	nd_buf_u8(&buf, results != NIL ? FORMAT_RESULTS : OidIsValid(type_oids) ? WIRE_SCHEMA_FORMAT_TYPE_OIDS : FORMAT);
	nd_buf_u8(&buf, DDL_RECORD_COMMAND);
	put_string(&buf, role);
	put_string(&buf, session_role);
	nd_buf_u64(&buf, (uint64) GetCurrentTransactionStartTimestamp());
	nd_buf_u64(&buf, (uint64) GetCurrentStatementStartTimestamp());
	nd_buf_varint(&buf, (setting != NULL) + list_length(pairs) / 2);
	foreach(lc, pairs)
		put_string(&buf, lfirst(lc));
	if (setting != NULL)
	{
		put_string(&buf, setting);
		put_string(&buf, value);
	}
	put_string(&buf, text);
	if (OidIsValid(type_oids) || results != NIL)
		nd_buf_u32(&buf, type_oids);
	if (results != NIL)
		nd_buf_varint(&buf, list_length(results));
	foreach(lc, results)
	{
		const DdlResult *result = lfirst(lc);

		nd_buf_u8(&buf, result->kind);
		put_string(&buf, result->key);
		put_string(&buf, result->value);
	}
	take(&buf, out);
}

void
ddl_record_encode(StringInfo out, const char *text, const char *setting, const char *value, const List *results)
{
	encode_command(out, text, setting, value, InvalidOid, results);
}

StringInfoData
ddl_record_command_with_oids(const char *text, Oid type_oids, const List *results)
{
	StringInfoData record;

	encode_command(&record, text, NULL, NULL, type_oids, results);
	value_names_before_command();
	peer_names_forget();
	writeset_utility(record.data, record.len);
	schema_version_will_change();
	return record;
}

void
ddl_record_command(const char *text)
{
	pfree(ddl_record_command_with_oids(text, InvalidOid, NIL).data);
}

void
ddl_record_names(DdlRecordKind kind, List *schemas, List *names)
{
	ListCell   *schema;
	ListCell   *name;
	NdBuf		buf;
	StringInfoData record;

	nd_buf_init(&buf);
	nd_buf_u8(&buf, kind == DDL_RECORD_NAMES ? FORMAT : kind == DDL_RECORD_NAMED ? FORMAT_3 : kind >= DDL_RECORD_CHOSEN ? FORMAT_RESULTS : FORMAT_2);
	nd_buf_u8(&buf, kind);
	nd_buf_varint(&buf, list_length(names));
	forboth(schema, schemas, name, names)
	{
		put_string(&buf, lfirst(schema));
		put_string(&buf, lfirst(name));
	}
	take(&buf, &record);
	append(&record);
}

static char *
read_string(NdReader *r)
{
	uint64		len = nd_read_varint(r);
	const uint8 *bytes = len <= nd_reader_left(r) ? nd_read_bytes(r, len) : NULL;

	if (bytes == NULL)
		r->failed = true;
	return bytes == NULL ? pstrdup("") : pnstrdup((const char *) bytes, len);
}

pg_noreturn static void
malformed(void)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is malformed")));
}

static List *
read_results(NdReader *r)
{
	List	   *results = NIL;

	for (uint64 n = nd_read_varint(r); n > 0; n--)
	{
		DdlResult  *result = palloc(sizeof(DdlResult));

		result->kind = nd_read_u8(r);
		result->key = read_string(r);
		result->value = read_string(r);
		if (r->failed || result->kind < RESULT_NEW_COLUMN || result->kind > RESULT_KIND_MAX)
			malformed();
		results = lappend(results, result);
	}
	return results;
}

/* A role never turns into another one: whoever lacks it waits for it, as for an update. */
static void
need_role(const char *name)
{
	if (name[0] != '\0' && !OidIsValid(get_role_oid(name, true)))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("role \"%s\" does not exist on this node", name),
				 errhint("Create the role on this node: SET nodedb.replicate_ddl = off; CREATE ROLE %s;", quote_identifier(name))));
}

void
ddl_record_decode(const char *data, Size len, DdlRecord *out)
{
	NdReader	r;
	uint64		n;
	uint8		format;

	memset(out, 0, sizeof(*out));
	nd_reader_init(&r, data, len);
	format = nd_read_u8(&r);
	if (!r.failed && format > WIRE_SCHEMA_FORMAT)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("replicated command comes from a newer version of nodedb"),
				 errhint("Upgrade nodedb on this node.")));
	out->kind = nd_read_u8(&r);
	if (format < FORMAT || out->kind < DDL_RECORD_COMMAND || out->kind > DDL_RECORD_SCRIPT_TABLES)
		malformed();
	if (out->kind == DDL_RECORD_COMMAND)
	{
		out->role = read_string(&r);
		out->session_role = read_string(&r);
		out->xact_time = (TimestampTz) nd_read_u64(&r);
		out->statement_time = (TimestampTz) nd_read_u64(&r);
	}
	n = nd_read_varint(&r);
	if (r.failed || n > PAIRS_MAX)
		malformed();
	out->n_pairs = (int) n;
	out->keys = palloc0(Max(n, 1) * sizeof(char *));
	out->values = palloc0(Max(n, 1) * sizeof(char *));
	for (int i = 0; i < out->n_pairs; i++)
	{
		out->keys[i] = read_string(&r);
		out->values[i] = read_string(&r);
	}
	if (out->kind == DDL_RECORD_COMMAND)
		out->text = read_string(&r);
	if (out->kind == DDL_RECORD_COMMAND && format >= WIRE_SCHEMA_FORMAT_TYPE_OIDS)
		out->type_oids = nd_read_u32(&r);
	if (out->kind == DDL_RECORD_COMMAND && format >= FORMAT_RESULTS)
		out->results = read_results(&r);
	if (r.failed || nd_reader_left(&r) != 0)
		malformed();
}

bool
ddl_record_has_results_format(const char *data, Size len)
{
	return len > 0 && data[0] == FORMAT_RESULTS;
}

RawStmt *
ddl_record_parse(const DdlRecord *r)
{
	List	   *parsed = pg_parse_query(r->text);

	if (list_length(parsed) != 1)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is not a single statement")));
	return linitial_node(RawStmt, parsed);
}

Oid
ddl_record_role(const char *name)
{
	return name[0] == '\0' ? BOOTSTRAP_SUPERUSERID : get_role_oid(name, false);
}

void
ddl_record_need_roles(const DdlRecord *r)
{
	if (r->kind == DDL_RECORD_COMMAND)
	{
		need_role(r->role);
		need_role(r->session_role);
	}
}
