/*
 * message.c: encodes what a fragment refers to, without this node's OIDs and column numbers
 * (message.h).
 */
#include "message.h"

#include "plan_walk.h"

#include "scale/remote/index_limits.h"
#include "scale/remote/object_name.h"
#include "scale/remote/protocol.h"
#include "scale/remote/row_codec.h"

#include "access/genam.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "nodes/nodeFuncs.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"

typedef enum InputForm
{
	INPUT_NULL = 0,
	INPUT_ENCODED = 1,
	INPUT_IMAGE = 2,
	INPUT_WITHHELD = 3
} InputForm;

/* ---- tables ---- */

/* A restored node has other column numbers, because it lacks the dropped columns. */
void message_put_table(StringInfo out, Index range_index, Relation rel)
{
	TupleDesc desc = RelationGetDescr(rel);

	protocol_put_table(out, rel);
	pq_sendint32(out, range_index);
	pq_sendint16(out, desc->natts);
	for (int i = 0; i < desc->natts; i++)
		pq_sendbyte(out, TupleDescAttr(desc, i)->attisdropped);
}

FragmentTable *message_get_table(StringInfo in, Relation rel)
{
	TupleDesc desc = RelationGetDescr(rel);
	FragmentTable *table = palloc(sizeof(FragmentTable));
	int count;
	int own = 0;

	table->relid = RelationGetRelid(rel);
	table->range_index = pq_getmsgint(in, 4);
	count = (int) pq_getmsgint(in, 2);
	table->columns = palloc0((count + 1) * sizeof(AttrNumber));
	for (int theirs = 1; theirs <= count; theirs++)
	{
		if (pq_getmsgbyte(in))
			continue;
		while (own < desc->natts && TupleDescAttr(desc, own)->attisdropped)
			own++;
		if (own == desc->natts)
			row_codec_raise_mismatch();
		table->columns[theirs] = (AttrNumber) ++own;
	}
	return table;
}

/* ---- other objects ---- */

static void put_index(StringInfo out, Oid oid, const List *tables)
{
	Relation index = index_open(oid, AccessShareLock);
	int position = 0;

	while (RelationGetRelid((Relation) list_nth(tables, position)) != index->rd_index->indrelid)
		position++;
	pq_sendint32(out, position);
	protocol_put_string(out, index_limits_name(list_nth(tables, position), index));
	index_close(index, NoLock);
}

void message_put_objects(StringInfo out, const Fragment *fragment, const List *tables)
{
	ListCell *kinds;
	ListCell *oids;

	pq_sendint32(out, list_length(fragment->object_oids));
	forboth(kinds, fragment->object_kinds, oids, fragment->object_oids)
	{
		ObjectKind kind = (ObjectKind) lfirst_int(kinds);
		Oid oid = lfirst_oid(oids);

		pq_sendbyte(out, kind);
		pq_sendint32(out, oid);
		if (kind == OBJECT_KIND_TYPE)
			object_name_put_type(out, oid);
		else if (kind == OBJECT_KIND_COLLATION)
			object_name_put_collation(out, oid);
		else if (kind == OBJECT_KIND_FUNCTION)
			object_name_put_function(out, oid);
		else if (kind == OBJECT_KIND_OPERATOR)
			object_name_put_operator(out, oid);
		else
			put_index(out, oid, tables);
	}
}

static Oid get_index(StringInfo in, const List *tables, FragmentObjects *objects)
{
	const FragmentTable *table = list_nth(tables, (int) pq_getmsgint(in, 4));
	const char *name = pq_getmsgrawstring(in);
	Relation index;

	index = index_limits_open(table->rel, name);
	objects->indexes = lappend(objects->indexes, index);
	return RelationGetRelid(index);
}

char *message_get_objects(StringInfo in, const List *tables, FragmentObjects *objects)
{
	char *missing = NULL;

	for (uint32 count = pq_getmsgint(in, 4); count > 0 && missing == NULL; count--)
	{
		ObjectKind kind = (ObjectKind) pq_getmsgbyte(in);
		Oid own;

		objects->kinds = lappend_int(objects->kinds, kind);
		objects->their_oids = lappend_oid(objects->their_oids, pq_getmsgint(in, 4));
		if (kind == OBJECT_KIND_TYPE)
			own = object_name_get_type(in, &missing);
		else if (kind == OBJECT_KIND_COLLATION)
			own = object_name_get_collation(in, &missing);
		else if (kind == OBJECT_KIND_FUNCTION)
			own = object_name_get_function(in, &missing);
		else if (kind == OBJECT_KIND_OPERATOR)
			own = object_name_get_operator(in, &missing);
		else
			own = get_index(in, tables, objects);
		objects->own_oids = lappend_oid(objects->own_oids, own);
	}
	return missing;
}

/* ---- inputs ---- */

/* A value that its text does not describe exactly is sent in the form that a table would store. */
static void put_image(StringInfo out, Oid type, Datum value)
{
	int16 len;
	bool by_value;
	int size;
	char *at;

	get_typlenbyval(type, &len, &by_value);
	if (len == -1)
		value = PointerGetDatum(PG_DETOAST_DATUM(value));
	size = (int) datumEstimateSpace(value, false, by_value, len);
	pq_sendint32(out, size);
	enlargeStringInfo(out, size);
	at = out->data + out->len;
	datumSerialize(value, false, by_value, len, &at);
	out->len += size;
}

static void put_input(StringInfo out, Oid type, Datum value, bool is_null)
{
	InputForm form = is_null ? INPUT_NULL : INPUT_ENCODED;

	/* The image of an array contains the OID of its element type. */
	if (!is_null && !type_is_array_domain(type) && !row_codec_preserves(type, value))
		form = INPUT_IMAGE;
	object_name_put_type(out, type);
	pq_sendbyte(out, form);
	if (form == INPUT_ENCODED)
		row_codec_put_value(out, type, value);
	else if (form == INPUT_IMAGE)
		put_image(out, type, value);
}

void message_put_inputs(StringInfo out, const List *inputs, int count, const Bitmapset *withheld,
						ExprContext *context)
{
	NullableDatum *values = palloc0(count * sizeof(NullableDatum));

	/* Encoding comes last, so that it notices if an input has altered the type of an earlier one. */
	for (int i = 0; i < count; i++)
		if (!bms_is_member(i, withheld))
			values[i].value =
				ExecEvalExprSwitchContext(list_nth(inputs, i), context, &values[i].isnull);
	pq_sendint32(out, count);
	for (int i = 0; i < count; i++)
	{
		Oid type = exprType((Node *) ((ExprState *) list_nth(inputs, i))->expr);

		if (bms_is_member(i, withheld))
		{
			object_name_put_type(out, type);
			pq_sendbyte(out, INPUT_WITHHELD);
			continue;
		}
		put_input(out, type, values[i].value, values[i].isnull);
	}
	pfree(values);
}

void message_get_input(StringInfo in, ParamExternData *input)
{
	InputForm form;

	input->ptype = object_name_get_type(in, NULL);
	form = (InputForm) pq_getmsgbyte(in);
	input->pflags = form == INPUT_WITHHELD ? 0 : PARAM_FLAG_CONST;
	input->isnull = form == INPUT_NULL;
	input->value = (Datum) 0;
	if (form == INPUT_ENCODED)
		input->value = row_codec_get_value(in, input->ptype);
	else if (form == INPUT_IMAGE)
	{
		char *at = (char *) pq_getmsgbytes(in, (int) pq_getmsgint(in, 4));

		input->value = datumRestore(&at, &input->isnull);
	}
}
