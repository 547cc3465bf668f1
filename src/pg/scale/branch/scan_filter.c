/*
 * scan_filter.c: evaluates the conditions that a coordinator sends with a scan (scan_filter.h).
 *
 * The coordinator checks every row again, so a filter that cannot be used here is ignored.
 */
#include "scan_filter.h"

#include "request.h"

#include "scale/pushdown/message.h"
#include "scale/pushdown/settings.h"

#include "executor/executor.h"
#include "libpq/pqformat.h"

struct ScanFilter
{
	List *settings;
	ExprState *condition;
	ExprContext *context;
};

ScanFilter *scan_filter_read(StringInfo request, Relation rel)
{
	int len = (int) pq_getmsgint(request, 4);
	StringInfoData in = {.data = (char *) pq_getmsgbytes(request, len), .len = len};
	FragmentObjects objects = {0};
	ScanFilter *filter;
	List *tables;
	Plan *scan;

	if (len == 0 || pq_getmsgint(&in, 4) != PG_VERSION_NUM ||
		protocol_get_table(&in, AccessShareLock) != RelationGetRelid(rel))
		return NULL;
	tables = list_make1(message_get_table(&in, rel));
	if (message_get_objects(&in, tables, &objects) != NULL)
		return NULL;
	filter = palloc(sizeof(ScanFilter));
	filter->settings = fragment_settings_get(&in);
	if (!scan_filter_apply_settings(filter))
		return NULL;
	scan = fragments_read_plan(&in, tables, &objects);
	filter->condition = ExecInitQual(scan->qual, NULL);
	filter->context = CreateStandaloneExprContext();
	filter->context->ecxt_param_list_info = fragments_read_inputs(&in);
	return filter;
}

bool scan_filter_apply_settings(const ScanFilter *filter)
{
	return fragment_settings_apply(filter->settings) == NULL;
}

bool scan_filter_passes(const ScanFilter *filter, TupleTableSlot *row)
{
	filter->context->ecxt_scantuple = row;
	return ExecQualAndReset(filter->condition, filter->context);
}
