/*
 * similar_row.c: finds a row whose values release 0.6 has replicated inexactly (similar_row.h).
 *
 * That release sent many types as text, so its rows can have other bytes on their origin than on
 * the other nodes, and it kept no record of dropped objects. Their texts are still equal. The same
 * search finds a stored number that names an object on some nodes only.
 *
 * Invariants:
 * 1. The search runs only when the exact row is known to be absent. Before its turn, an applier can
 *    overlook a row that another transaction is changing.
 * 2. A key must identify a single row.
 */
#include "similar_row.h"

#include "util/process_mode.h"

#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

static bool is_searched(const ApplyTable *table, const WireValue *search, SearchForm form, int at)
{
	if (form != SEARCH_IDENTITY)
		return search[at].form != VALUE_UNCHANGED;
	for (int i = 0; i < table->n_keys; i++)
		if (table->key_columns[i] == at)
			return true;
	return false;
}

static bool has_former_text(const ApplyTable *table, const WireValue *search, SearchForm form)
{
	for (int i = 0; i < (int) table->n_columns; i++)
		if (is_searched(table, search, form, i) &&
			table->columns[i].column.type.form == VALUE_TEXT &&
			(search[i].form == VALUE_RAW || search[i].form == VALUE_PARTS))
			return true;
	return false;
}

static bool is_similar(ApplyTable *table, const WireValue *search, SearchForm form)
{
	for (int i = 0; i < (int) table->n_columns; i++)
	{
		Column *column = &table->columns[i].column;
		bool is_null;
		Datum value = slot_getattr(table->found, column->attnum, &is_null);

		if (!is_searched(table, search, form, i))
			continue;
		if (is_null != (search[i].form == VALUE_NULL) ||
			(!is_null && !value_is_similar(&column->type, value, search[i].form, search[i].data,
										   search[i].len)))
			return false;
	}
	return true;
}

static WireValue *describe_found(ApplyTable *table, const WireValue *search, SearchForm form)
{
	WireValue *result = palloc(table->n_columns * sizeof(WireValue));

	for (int i = 0; i < (int) table->n_columns; i++)
	{
		Column *column = &table->columns[i].column;
		char scratch[8];
		const char *data;

		result[i] = search[i];
		if (!is_searched(table, search, form, i) || search[i].form == VALUE_NULL)
			continue;
		result[i].form =
			value_encode_binary(&column->type, table->found->tts_values[column->attnum - 1],
								VALUE_FOR_PEER, scratch, &data, &result[i].len);
		result[i].data = memcpy(palloc(result[i].len), data, result[i].len);
	}
	return result;
}

const WireValue *similar_row_find(ApplyTable *table, const WireValue *search, SearchForm form)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext row_context;
	TableScanDesc scan;
	WireValue *result = NULL;
	int matches = 0;
	int level;

	if (!has_former_text(table, search, form))
		return NULL;
	if (!apply_alone && !table->moving)
	{
		if (apply_can_ask_alone)
			apply_ask_alone();
		return NULL;
	}
	row_context = AllocSetContextCreate(caller, "nodedb similar row", ALLOCSET_DEFAULT_SIZES);
	level = value_settings_begin(TEXT_ALL);
	scan = table_beginscan_strat(table->rel, SnapshotSelf, 0, NULL, true, false);
	while (matches < (form == SEARCH_IMAGE ? 1 : 2) &&
		   table_scan_getnextslot(scan, ForwardScanDirection, table->found))
	{
		bool similar;

		CHECK_FOR_INTERRUPTS();
		MemoryContextSwitchTo(row_context);
		similar = is_similar(table, search, form);
		MemoryContextSwitchTo(caller);
		MemoryContextReset(row_context);
		if (similar && matches++ == 0)
			result = describe_found(table, search, form);
	}
	table_endscan(scan);
	ExecClearTuple(table->found);
	value_settings_end(level);
	MemoryContextDelete(row_context);
	return matches == 1 ? result : NULL;
}
