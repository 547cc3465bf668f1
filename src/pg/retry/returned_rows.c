/*
 * returned_rows.c: see returned_rows.h. PostgreSQL converts the rows only when it sends them.
 */
#include "returned_rows.h"

#include "util/setting_lookup.h"

#include "access/xact.h"
#include "executor/tuptable.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

static bool has_changed_output_setting(void)
{
	static const char *const names[] = {
		"TimeZone",	   "DateStyle",		  "IntervalStyle", "extra_float_digits",   "bytea_output",
		"lc_monetary", "client_encoding", "search_path",   "quote_all_identifiers"};
	static const struct config_generic *settings[lengthof(names)];

	for (size_t i = 0; i < lengthof(names); i++)
	{
		if (settings[i] == NULL)
			settings[i] = setting_lookup(names[i]);
		if (settings[i]->stack != NULL && settings[i]->stack->state != GUC_SET)
			return true;
	}
	return false;
}

/* A record can have the row type of a table that was created with ON COMMIT DROP. */
static bool may_have_temporary_type(TupleDesc columns)
{
	if ((MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) == 0)
		return false;
	for (int i = 0; i < columns->natts; i++)
		if (get_typtype(TupleDescAttr(columns, i)->atttypid) == TYPTYPE_PSEUDO)
			return true;
	return false;
}

bool returned_rows_need_transaction(Portal portal)
{
	return has_changed_output_setting() || may_have_temporary_type(portal->tupDesc);
}

static void try_output_value(Oid type, Datum value, bool is_null, bool is_binary)
{
	Oid function;
	bool is_varlena;
	char *text;

	(is_binary ? getTypeBinaryOutputInfo : getTypeOutputInfo)(type, &function, &is_varlena);
	if (is_null)
		return;
	if (is_binary)
	{
		(void) OidSendFunctionCall(function, value);
		return;
	}
	text = OidOutputFunctionCall(function, value);
	(void) pg_server_to_client(text, strlen(text));
}

void returned_rows_check(Portal portal)
{
	TupleDesc columns = portal->tupDesc;
	TupleTableSlot *row = MakeSingleTupleTableSlot(columns, &TTSOpsMinimalTuple);
	MemoryContext scratch =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb returned row", ALLOCSET_DEFAULT_SIZES);

	for (int i = 0; i < columns->natts; i++)
	{
		const char *name = NameStr(TupleDescAttr(columns, i)->attname);

		(void) pg_server_to_client(name, strlen(name));
	}
	while (tuplestore_gettupleslot(portal->holdStore, true, false, row))
	{
		MemoryContext caller = MemoryContextSwitchTo(scratch);

		CHECK_FOR_INTERRUPTS();
		slot_getallattrs(row);
		for (int i = 0; i < columns->natts; i++)
			try_output_value(TupleDescAttr(columns, i)->atttypid, row->tts_values[i],
							 row->tts_isnull[i],
							 portal->formats != NULL && portal->formats[i] == 1);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(scratch);
	}
	ExecDropSingleTupleTableSlot(row);
	MemoryContextDelete(scratch);
	tuplestore_rescan(portal->holdStore);
}
