/*
 * writeset_value.c: the form in which a column's value travels, and comparisons of stored bytes.
 *
 * Once all members run 0.7, every value travels in the binary format of value_codec.h. Until then, and in old entries, only built-in types without
 * OIDs travel as their stored bytes, and all others as the text of their output function. Byte order and libraries are compared when nodes shake hands.
 *
 * Invariants:
 * 1. A reader accepts both formats, because each value names its form.
 * 2. A raw value is complete: neither compressed nor out of line.
 * 3. Text does not depend on the settings of the session, or is made and read under pinned ones: rows without a key are found by it.
 * 4. Keys are still made from text. Nodes change their format at different moments, and the rows that release 0.6 replicated are equal only as text.
 */
#include "writeset_internal.h"

#include "compressed.h"
#include "value_objects.h"
#include "value_read.h"
#include "value_version.h"

#include "state/member/cluster_version.h"
#include "util/setting_save.h"

#include "access/detoast.h"
#include "access/transam.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/bytea.h"
#include "utils/datum.h"
#include "utils/float.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rangetypes.h"
#include "utils/typcache.h"
#include "utils/xml.h"

/* A value of this length in the row itself is worth a comparison with the old one before it travels. */
#define BIG_VALUE_BYTES 128
/* The rest is for headers, alignment and the columns of fixed length. */
#define APPLIED_ROW_BYTES_MAX (MaxAllocSize - 64 * 1024)

static bool is_oid_alias(Oid typid)
{
	return typid == ACLITEMOID || value_objects_catalog_of_type(typid) != NULL;
}

bool value_holds_type(Oid typid, bool (*matches) (Oid typid))
{
	Oid			base = getBaseType(typid);
	Oid			element;

	check_stack_depth();
	switch (get_typtype(base))
	{
		case TYPTYPE_COMPOSITE:
			if (matches(base))
				return true;
			else
			{
				TupleDesc	desc = lookup_rowtype_tupdesc(base, -1);
				bool		holds = false;

				for (int i = 0; i < desc->natts && !holds; i++)
					if (!TupleDescAttr(desc, i)->attisdropped)
						holds = value_holds_type(TupleDescAttr(desc, i)->atttypid, matches);
				ReleaseTupleDesc(desc);
				return holds;
			}
		case TYPTYPE_RANGE:
			return value_holds_type(get_range_subtype(base), matches);
		case TYPTYPE_MULTIRANGE:
			return value_holds_type(get_multirange_range(base), matches);
		default:
			element = get_element_type(base);
			return OidIsValid(element) ? value_holds_type(element, matches) : matches(base);
	}
}

static bool is_oid_alias_or_enum(Oid typid)
{
	return is_oid_alias(typid) || type_is_enum(typid);
}

bool value_holds_oids(Oid typid)
{
	return value_holds_type(typid, is_oid_alias_or_enum);
}

bool value_holds_oid_aliases(Oid typid)
{
	return value_holds_type(typid, is_oid_alias);
}

static bool is_extension_struct(Oid typid)
{
	return typid >= FirstNormalObjectId && get_typlen(typid) > 0 && !get_typbyval(typid);
}

bool value_may_hold_padding(Oid typid)
{
	return value_holds_type(typid, is_extension_struct);
}

/* Returns false, so that value_holds_type() visits every part. */
static bool lock_row_type(Oid typid)
{
	Oid			relid = get_typ_typrelid(typid);

	if (relid >= FirstNormalObjectId)
	{
		LockRelationOid(relid, AccessShareLock);
		writeset_relation_lock(relid, AccessShareLock);
	}
	return false;
}

void value_lock_row_types(const ValueType *type)
{
	if (type->settings == TEXT_ALL)
		(void) value_holds_type(type->base, lock_row_type);
}

static TextSettings settings_of(Oid typid)
{
	Oid			base = getBaseType(typid);
	Oid			element;

	switch (get_typtype(base))
	{
		case TYPTYPE_ENUM:
			return TEXT_PLAIN;
		case TYPTYPE_COMPOSITE:
			return TEXT_ALL;
		case TYPTYPE_RANGE:
			return settings_of(get_range_subtype(base));
		case TYPTYPE_MULTIRANGE:
			return settings_of(get_multirange_range(base));
		default:
			element = get_element_type(base);
			if (OidIsValid(element))
				return Max(settings_of(element), TEXT_STYLES);	/* whether NULL is one */
			return is_oid_alias(base) || base == CASHOID || base == TIMESTAMPTZOID ? TEXT_ALL : TEXT_STYLES;
	}
}

void value_type_init(ValueType *type, Oid typid, MemoryContext cx)
{
	char		typtype;

	memset(type, 0, sizeof(*type));
	type->base = getBaseType(typid);
	get_typlenbyval(type->base, &type->len, &type->byval);
	type->cx = cx;
	type->binary_form = value_codec_is_raw(type->base) ? VALUE_RAW : VALUE_PARTS;
	typtype = get_typtype(type->base);
	if (type->base < FirstUnpinnedObjectId && (typtype == TYPTYPE_BASE || typtype == TYPTYPE_RANGE || typtype == TYPTYPE_MULTIRANGE) &&
		type->len != -2 && get_element_type(type->base) != RECORDOID && !value_holds_oids(type->base))
		type->form = VALUE_RAW;
	else
	{
		Oid			function;
		bool		is_varlena;

		type->form = VALUE_TEXT;
		type->settings = settings_of(type->base);
		getTypeOutputInfo(type->base, &function, &is_varlena);
		fmgr_info_cxt(function, &type->output, cx);
	}
}

static ValueForm encode_as(ValueType *type, Datum value, ValueForm form, ValueUse use, char *scratch, const char **data, Size *len)
{
	if (form == VALUE_RAW)
		value_codec_view_raw(type->len, type->byval, value, scratch, data, len);
	else if (form == VALUE_TEXT)
	{
		*data = OutputFunctionCall(&type->output, value);
		*len = strlen(*data);
	}
	else
	{
		StringInfoData parts = value_codec_encode(type->base, value, use).out;

		*data = parts.data;
		*len = parts.len;
	}
	return form;
}

ValueForm value_encode_binary(ValueType *type, Datum value, ValueUse use, char *scratch,
							  const char **data, Size *len)
{
	return encode_as(type, value, type->binary_form, use, scratch, data, len);
}

ValueForm value_encode_former(ValueType *type, Datum value, char *scratch, const char **data,
							  Size *len)
{
	return encode_as(type, value, type->form, VALUE_FOR_PEER, scratch, data, len);
}

static ValueForm current_form(const ValueType *type)
{
	return type->form == type->binary_form || !cluster_runs_0_7() ? type->form : type->binary_form;
}

ValueForm value_encode(ValueType *type, Datum value, ValueUse use, char *scratch, const char **data,
					   Size *len)
{
	return encode_as(type, value, current_form(type), use, scratch, data, len);
}

/*
 * An applier builds the whole row in memory, whereas this node may have had only TOAST pointers. A
 * rebuilt container has the size of the original one, plus that of any fields that were compressed.
 */
static void count_applied_bytes(StoredRow *row, ValueForm form, Datum value, Size len)
{
	row->applied_bytes += len + (form == VALUE_PARTS ? toast_raw_datum_size(value) : 0);
	if (row->applied_bytes > APPLIED_ROW_BYTES_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("changed row is too large to be replicated"),
						errdetail("The row needs %zu bytes, but the limit is %zu.", row->applied_bytes, APPLIED_ROW_BYTES_MAX),
						errhint("Write the large columns in separate statements.")));
}

uint8 value_encode_column(Column *column, Datum value, StoredRow *stored, ValueUse use,
						  char *scratch, const char **data, Size *len)
{
	ValueForm	form = current_form(&column->type);
	bool		may_compress = stored != NULL && column->type.len == -1;
	StringInfoData compressed;

	if (use == VALUE_FOR_ROW)
		value_version_check(column->type.base, value);
	if (may_compress && form == VALUE_RAW &&
		compressed_encode(stored, column->attnum, column->in_index, value, &compressed))
	{
		*data = compressed.data;
		*len = compressed.len;
		if (use == VALUE_FOR_ROW)
			count_applied_bytes(stored, VALUE_COMPRESSED, value, *len);
		return VALUE_COMPRESSED;
	}
	(void) encode_as(&column->type, value, form, use, scratch, data, len);
	if (may_compress && use == VALUE_FOR_ROW)
		count_applied_bytes(stored, form, value, *len);
	if (may_compress && form != VALUE_RAW)
		return form | compressed_text_method(column->type.base, value, *len)
						  << VALUE_TEXT_METHOD_SHIFT;
	return form;
}

bool value_form_fits(const ValueType *type, ValueForm form)
{
	if (form == VALUE_COMPRESSED)
		return type->len == -1 && value_form_fits(type, VALUE_RAW);
	return form == type->form || form == type->binary_form;
}

static Datum decode(ValueType *type, ValueForm form, const char *data, Size len,
					bool accepts_missing)
{
	if (form == VALUE_COMPRESSED || !value_form_fits(type, form) ||
		(form == VALUE_RAW && type->len > 0 && len != type->len))
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED),
				 errmsg("replicated value of type %s is malformed", format_type_be(type->base))));
	if (form == VALUE_RAW)
		return value_codec_raw_datum(type->len, type->byval, data, len);
	if (form == VALUE_PARTS)
		return value_codec_decode(type->base, data, len, accepts_missing);
	if (type->reader == NULL)
		type->reader = value_reader(type->base, type->cx);
	return value_read(type->reader, pnstrdup(data, len));
}

Datum value_decode(ValueType *type, ValueForm form, const char *data, Size len)
{
	return decode(type, form, data, len, false);
}

bool value_matches(ValueType *type, Datum value, ValueForm form, const char *data, Size len)
{
	char		scratch[8];
	const char *own;
	Size		own_len;

	(void) encode_as(type, value, form, VALUE_FOR_PEER, scratch, &own, &own_len);
	return own_len == len && memcmp(own, data, len) == 0;
}

bool value_is_similar(ValueType *type, Datum value, ValueForm form, const char *data, Size len)
{
	ValueEncoder own;
	ValueEncoder other;

	if (type->form == VALUE_RAW || form == VALUE_TEXT)
		return value_matches(type, value, form, data, len);
	own = value_codec_encode(type->base, value, VALUE_FOR_SIMILAR);
	/* A number that names nothing here can be the OID of some object on the sending node. */
	if (own.dangling_oids != NIL)
		own = value_codec_encode(type->base, value, VALUE_FOR_OUTLINE);
	other = value_codec_encode(type->base, decode(type, form, data, len, true), own.use);
	return own.out.len == other.out.len && memcmp(own.out.data, other.out.data, own.out.len) == 0;
}

void value_view(ValueType *type, Datum value, char *scratch, const char **data, Size *len)
{
	/* The text of an OID that names nothing is its number, which differs between nodes. */
	if (type->binary_form == VALUE_PARTS && type->settings == TEXT_ALL &&
		value_holds_oid_aliases(type->base))
	{
		ValueEncoder key = value_codec_encode(type->base, value, VALUE_FOR_KEY);

		*data = key.out.data;
		*len = key.out.len;
		if (key.dangling_oids != NIL)
			return;
	}
	(void) value_encode_former(type, value, scratch, data, len);
}

static bool same_toast(const char *a, const char *b)
{
	return VARATT_IS_EXTERNAL_ONDISK(a) && VARATT_IS_EXTERNAL_ONDISK(b) && memcmp(a, b, VARSIZE_EXTERNAL(a)) == 0;
}

bool value_same_image(Form_pg_attribute att, Datum a, Datum b)
{
	const char *pa,
			   *pb;

	if (att->attbyval || att->attlen != -1)
		return datumIsEqual(a, b, att->attbyval, att->attlen);
	pa = DatumGetPointer(a);
	pb = DatumGetPointer(b);
	/* Stored in different ways, they may still be equal; the caller then looks closer. Headers of 1 and 4 bytes are one way here. */
	if (VARATT_IS_EXTERNAL(pa) || VARATT_IS_EXTERNAL(pb))
		return same_toast(pa, pb);
	if (VARATT_IS_COMPRESSED(pa) != VARATT_IS_COMPRESSED(pb))
		return false;
	return VARSIZE_ANY_EXHDR(pa) == VARSIZE_ANY_EXHDR(pb) && memcmp(VARDATA_ANY(pa), VARDATA_ANY(pb), VARSIZE_ANY_EXHDR(pa)) == 0;
}

/* Out of line (the same TOAST pointer), or long or compressed in the row: what is short travels at less cost than the comparison. */
bool value_big_unchanged(Form_pg_attribute att, Datum old_value, Datum new_value)
{
	const char *value = DatumGetPointer(new_value);

	if (att->attlen != -1)
		return false;
	if (!VARATT_IS_EXTERNAL(value) && !VARATT_IS_COMPRESSED(value) && VARSIZE_ANY(value) < BIG_VALUE_BYTES)
		return false;
	return value_same_image(att, old_value, new_value);
}

int value_settings_begin(TextSettings settings)
{
	int			level;
	bool		styles_fit = DateStyle == USE_ISO_DATES && IntervalStyle == INTSTYLE_POSTGRES && extra_float_digits >= 1 &&
		bytea_output == BYTEA_OUTPUT_HEX && xmloption == XMLOPTION_CONTENT && Array_nulls;

	if (settings == TEXT_PLAIN || (settings == TEXT_STYLES && styles_fit))
		return 0;
	level = NewGUCNestLevel();
	if (!styles_fit)
	{
		setting_save("datestyle", "ISO");
		setting_save("intervalstyle", "postgres");
		setting_save("extra_float_digits", "3");
		setting_save("bytea_output", "hex");
		setting_save("xmloption", "content");
		setting_save("array_nulls", "on");
	}
	if (settings == TEXT_ALL)
	{
		/* Built-in types treat all positive values alike, but some of extensions do not. */
		setting_save("extra_float_digits", "3");
		setting_save("search_path", "pg_catalog");
		setting_save("lc_monetary", "C");
		setting_save("timezone", "UTC");
		setting_save("quote_all_identifiers", "off");
	}
	return level;
}

void value_settings_end(int level)
{
	if (level > 0)
		AtEOXact_GUC(true, level);
}
