/*
 * body_text.c: prints the body of an entry for a human (body_text.h).
 *
 * Invariants:
 * 1. No change is left out or shortened. A value or a record that cannot be decoded is printed in
 *    hexadecimal, so an unknown format or a missing table costs only readability.
 * 2. It locks no table, and calls no functions except the output functions of base types.
 */
#include "body_text.h"

#include "capture/compressed.h"
#include "capture/writeset_internal.h"
#include "ddl/ddl_internal.h"
#include "util/subtransaction.h"

#include "access/htup_details.h"
#include "catalog/namespace.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#define HEX_SLICE_BYTES 512
#define OLD_IS_KEY 1 /* in an update or a deletion */

/* Locks, the writer's search path, index values and digests, which change nothing. */
#define RECORDS_WITHOUT_CHANGES "LTPESW"

typedef struct TextColumn
{
	FormData_pg_attribute attribute;
	ValueType type;
} TextColumn;

typedef struct TextTable
{
	const char *name;
	uint64 column_count;
	TextColumn *columns; /* NULL if the catalog does not describe the rows */
} TextTable;

typedef struct TextValue
{
	TextColumn *column;
	ValueForm form;
	const char *data;
	Size len;
	char *text;
} TextValue;

/* ---- bytes ---- */

static void put(BodyText *out, const char *text)
{
	out->write(out->arg, text, strlen(text));
}

static void put_hex(BodyText *out, const char *data, Size len)
{
	char digits[2 * HEX_SLICE_BYTES];

	put(out, "\\x");
	for (Size at = 0; at < len; at += HEX_SLICE_BYTES)
		out->write(out->arg, digits, hex_encode(data + at, Min(len - at, HEX_SLICE_BYTES), digits));
}

/* Print the bytes as an SQL string literal, or in hexadecimal if they are not text. */
static void put_literal(BodyText *out, const char *data, Size len)
{
	const char *quote;

	if (!pg_verifymbstr(data, (int) len, true))
	{
		put_hex(out, data, len);
		return;
	}
	put(out, "'");
	while ((quote = memchr(data, '\'', len)) != NULL)
	{
		out->write(out->arg, data, quote - data);
		put(out, "''");
		len -= quote + 1 - data;
		data = quote + 1;
	}
	out->write(out->arg, data, len);
	put(out, "'");
}

static bool looks_like_text(const char *data, Size len)
{
	for (Size i = 0; i < len; i++)
		if ((unsigned char) data[i] < ' ' && data[i] != '\n' && data[i] != '\t')
			return false;
	return true;
}

static const char *read_counted(NdReader *in, Size *len)
{
	uint64 count = nd_read_varint(in);

	in->failed |= count > nd_reader_left(in);
	*len = in->failed ? 0 : count;
	return *len == 0 ? "" : (const char *) nd_read_bytes(in, count);
}

static char *read_name(NdReader *in)
{
	Size len;
	const char *data = read_counted(in, &len);

	return pnstrdup(data, len);
}

static bool is_undecodable(void *arg, const ErrorData *error)
{
	return error->sqlerrcode != ERRCODE_QUERY_CANCELED;
}

/* ---- tables ---- */

static TextColumn *find_columns(const char *schema, const char *name, uint64 expected_count)
{
	Oid relid = get_relname_relid(name, get_namespace_oid(schema, true));
	FormData_pg_class class;
	TextColumn *columns;
	uint64 count = 0;

	if (!OidIsValid(relid) || !nodedb_pg_class(relid, &class))
		return NULL;
	columns = palloc0(Max(class.relnatts, 1) * sizeof(TextColumn));
	for (AttrNumber attnum = 1; attnum <= class.relnatts; attnum++)
	{
		HeapTuple row = SearchSysCacheAttNum(relid, attnum);

		if (!HeapTupleIsValid(row))
			continue; /* dropped */
		memcpy(&columns[count].attribute, GETSTRUCT(row), ATTRIBUTE_FIXED_PART_SIZE);
		ReleaseSysCache(row);
		value_type_init(&columns[count].type, columns[count].attribute.atttypid,
						CurrentMemoryContext);
		count++;
	}
	return count == expected_count ? columns : NULL;
}

static void read_table(BodyText *out, NdReader *in)
{
	TextTable *table = palloc0(sizeof(TextTable));
	uint64 number = nd_read_varint(in);
	char *schema = read_name(in);
	char *name = read_name(in);

	table->column_count = nd_read_varint(in);
	in->failed |= number != (uint64) list_length(out->tables);
	if (in->failed)
		return;
	table->name = quote_qualified_identifier(schema, name);
	if (out->knows_table != NULL && out->knows_table(schema, name))
		table->columns = find_columns(schema, name, table->column_count);
	out->tables = lappend(out->tables, table);
}

/* ---- rows ---- */

static void decode_value(void *arg)
{
	TextValue *value = arg;
	ValueType *type = &value->column->type;
	Datum datum;
	Oid output;
	bool is_varlena;

	if (!value_form_fits(type, value->form))
		return;
	datum = value->form == VALUE_COMPRESSED
				? compressed_decode(&value->column->attribute, value->data, value->len)
				: value_decode(type, value->form, value->data, value->len);
	getTypeOutputInfo(type->base, &output, &is_varlena);
	value->text = OidOutputFunctionCall(output, datum);
}

static void put_value(BodyText *out, TextValue *value)
{
	if (value->column != NULL && value->form != VALUE_TEXT)
		(void) subtransaction_try(decode_value, is_undecodable, value);
	if (value->text != NULL)
		put_literal(out, value->text, strlen(value->text));
	else if (value->form == VALUE_TEXT)
		put_literal(out, value->data, value->len);
	else
	{
		if (value->form != VALUE_RAW)
			put(out, value->form == VALUE_COMPRESSED ? "compressed " : "encoded ");
		put_hex(out, value->data, value->len);
		/* The type is unknown, and the bytes of a number can look like text, so print both. */
		if (value->form == VALUE_RAW && looks_like_text(value->data, value->len) &&
			pg_verifymbstr(value->data, (int) value->len, true))
		{
			put(out, " ");
			put_literal(out, value->data, value->len);
		}
	}
}

/* An update omits large values that it has not changed. In a key, the other columns are null. */
static void put_row(BodyText *out, NdReader *in, const TextTable *table, bool is_key)
{
	uint64 count = nd_read_varint(in);
	TextColumn *columns = count == table->column_count ? table->columns : NULL;
	const char *separator = "";

	put(out, " (");
	for (uint64 i = 0; i < count && !in->failed; i++)
	{
		TextValue value = {.column = columns != NULL ? &columns[i] : NULL,
						   .form = (ValueForm) VALUE_FORM(nd_read_u8(in))};

		if (value.form == VALUE_UNCHANGED || (is_key && value.form == VALUE_NULL))
			continue;
		put(out, separator);
		separator = ", ";
		put(out, columns != NULL ? quote_identifier(NameStr(columns[i].attribute.attname))
								 : psprintf("$" UINT64_FORMAT, i + 1));
		put(out, " = ");
		if (value.form == VALUE_NULL)
		{
			put(out, "NULL");
			continue;
		}
		value.data = read_counted(in, &value.len);
		if (!in->failed)
			put_value(out, &value);
	}
	put(out, ")");
}

static void put_row_change(BodyText *out, NdReader *in, uint8 kind)
{
	uint64 number = nd_read_varint(in);
	uint8 old = kind == 'I' ? 0 : nd_read_u8(in);
	const TextTable *table;

	in->failed |= number >= (uint64) list_length(out->tables);
	if (in->failed)
		return;
	table = list_nth(out->tables, (int) number);
	put(out, kind == 'I' ? "INSERT " : kind == 'U' ? "UPDATE " : "DELETE ");
	put(out, table->name);
	if (old != 0)
	{
		put(out, " old");
		put_row(out, in, table, old == OLD_IS_KEY);
	}
	if (kind == 'U')
		put(out, " new");
	if (kind == 'I' || kind == 'U')
		put_row(out, in, table, false);
	put(out, "\n");
}

/* ---- other records ---- */

typedef struct TextCommand
{
	const char *data;
	Size len;
	DdlRecord record;
} TextCommand;

static void decode_command(void *arg)
{
	TextCommand *command = arg;

	ddl_record_decode(command->data, command->len, &command->record);
}

/* The other kinds of such records only support a command's replay. */
static void put_command(BodyText *out, NdReader *in)
{
	TextCommand command = {.len = nd_reader_left(in)};

	command.data = (const char *) nd_read_bytes(in, command.len);
	in->failed |= !subtransaction_try(decode_command, is_undecodable, &command);
	if (in->failed || command.record.kind != DDL_RECORD_COMMAND)
		return;
	put(out, "COMMAND");
	if (command.record.role[0] != '\0')
		put(out, psprintf(" as %s", quote_identifier(command.record.role)));
	for (int i = 0; i < command.record.n_pairs; i++)
		if (pg_strcasecmp(command.record.keys[i], "search_path") == 0)
			put(out, psprintf(" (search_path = %s)", command.record.values[i]));
	put(out, ": ");
	put(out, command.record.text);
	put(out, "\n");
}

static void put_empty(BodyText *out, NdReader *in)
{
	uint64 number = nd_read_varint(in);
	uint8 flags = nd_read_u8(in);

	in->failed |= number >= (uint64) list_length(out->tables);
	if (in->failed)
		return;
	if (flags & EMPTY_PARENT)
	{
		(void) nd_read_bytes(in, nd_reader_left(in)); /* its partitions have their own records */
		return;
	}
	put(out, flags & EMPTY_REFRESH ? "REFRESH MATERIALIZED VIEW " : "TRUNCATE ");
	put(out, ((const TextTable *) list_nth(out->tables, (int) number))->name);
	put(out, flags & EMPTY_NO_DATA ? " WITH NO DATA\n" : "\n");
}

static void put_notification(BodyText *out, NdReader *in)
{
	const char *channel = read_name(in);
	const char *payload = read_name(in);

	put(out, psprintf("NOTIFY %s, ", quote_identifier(channel)));
	put_literal(out, payload, strlen(payload));
	put(out, "\n");
}

static void put_record(BodyText *out, const char *data, Size len, MemoryContext scratch)
{
	MemoryContext body_context = MemoryContextSwitchTo(scratch);
	NdReader in;
	uint8 kind;

	nd_reader_init(&in, data, len);
	kind = nd_read_u8(&in);
	if (kind == 'R')
	{
		MemoryContextSwitchTo(body_context);
		read_table(out, &in);
	}
	else if (kind == 'I' || kind == 'U' || kind == 'D' || kind == 'M')
		put_row_change(out, &in, kind);
	else if (kind == 'X')
		put_command(out, &in);
	else if (kind == 'Z')
		put_empty(out, &in);
	else if (kind == 'N')
		put_notification(out, &in);
	else if (kind != 0 && strchr(RECORDS_WITHOUT_CHANGES, kind) != NULL)
		(void) nd_read_bytes(&in, nd_reader_left(&in));
	else
		in.failed = true;
	if (in.failed || nd_reader_left(&in) > 0)
	{
		put(out, "RECORD ");
		put_hex(out, data, len);
		put(out, "\n");
	}
	MemoryContextSwitchTo(body_context);
	MemoryContextReset(scratch);
}

/* ---- the body ---- */

/* The length of the pending record with its length word, or of that word if it is incomplete. */
static Size pending_record_bytes(const BodyText *text)
{
	NdReader in;

	if (text->pending.len < sizeof(uint32))
		return sizeof(uint32);
	nd_reader_init(&in, text->pending.data, sizeof(uint32));
	return sizeof(uint32) + nd_read_u32(&in);
}

void body_text_feed(BodyText *text, const uint8 *bytes, Size len)
{
	MemoryContext scratch =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb body text", ALLOCSET_SMALL_SIZES);
	int level = value_settings_begin(TEXT_ALL);

	if (text->pending.data == NULL)
		initStringInfo(&text->pending);
	while (len > 0)
	{
		Size taken = Min(len, pending_record_bytes(text) - text->pending.len);

		CHECK_FOR_INTERRUPTS();
		appendBinaryStringInfo(&text->pending, (const char *) bytes, (int) taken);
		bytes += taken;
		len -= taken;
		if (text->pending.len < pending_record_bytes(text))
			continue;
		put_record(text, text->pending.data + sizeof(uint32), text->pending.len - sizeof(uint32),
				   scratch);
		resetStringInfo(&text->pending);
	}
	value_settings_end(level);
	MemoryContextDelete(scratch);
}

void body_text_end(BodyText *text)
{
	if (text->pending.len == 0)
		return;
	put(text, "INCOMPLETE RECORD ");
	put_hex(text, text->pending.data, text->pending.len);
	put(text, "\n");
}
