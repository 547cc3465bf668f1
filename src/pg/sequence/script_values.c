/*
 * script_values.c: gives an extension's script the same sequence values on every node
 * (script_values.h).
 *
 * Every node runs the script, but only the origin draws from the cluster's sequences. It notes the
 * results of each function for each sequence, and a replica returns them in the same order.
 *
 * A key is the function's OID and the sequence's name. Its text lists runs of equidistant values,
 * each as three numbers: the first value, the distance and the count.
 */
#include "script_values.h"

#include "util/process_mode.h"
#include "util/relation_name.h"

#include "commands/extension.h"
#include "lib/stringinfo.h"

/* The arithmetic is unsigned, so that any two values have a distance. */
typedef struct Run
{
	uint64 first;
	uint64 distance;
	uint64 count;
} Run;

typedef struct Series
{
	char *key;
	Run run;				/* the origin's last, or what is left of the replica's current one */
	StringInfoData earlier; /* at the origin */
	char *later;			/* on a replica */
} Series;

struct ScriptValues
{
	MemoryContext context;
	List *series;
};

ScriptValues *script_values;

ScriptValues *script_values_create(void)
{
	ScriptValues *values = palloc0(sizeof(ScriptValues));

	values->context = CurrentMemoryContext;
	return values;
}

static Series *add_series(ScriptValues *values, const char *key)
{
	MemoryContext caller = MemoryContextSwitchTo(values->context);
	Series *series = palloc0(sizeof(Series));

	series->key = pstrdup(key);
	initStringInfo(&series->earlier);
	values->series = lappend(values->series, series);
	MemoryContextSwitchTo(caller);
	return series;
}

static Series *find_series(Oid function, Oid sequence, bool adds)
{
	char *name = relation_qualified_name(sequence);
	char *key = psprintf("%u %s", function, name != NULL ? name : "");
	ListCell *cell;

	foreach (cell, script_values->series)
		if (strcmp(((Series *) lfirst(cell))->key, key) == 0)
			return lfirst(cell);
	return adds ? add_series(script_values, key) : NULL;
}

/* ---- at the origin ---- */

static void end_run(Series *series)
{
	appendStringInfo(&series->earlier, " " UINT64_FORMAT " " UINT64_FORMAT " " UINT64_FORMAT,
					 series->run.first, series->run.distance, series->run.count);
	series->run = (Run){0};
}

int64 script_values_note(Oid function, Oid sequence, int64 value)
{
	Series *series;
	Run *run;

	if (likely(script_values == NULL) || !creating_extension || apply_active)
		return value;
	series = find_series(function, sequence, true);
	run = &series->run;
	if (run->count > 1 && (uint64) value != run->first + run->count * run->distance)
		end_run(series);
	if (run->count == 0)
		run->first = (uint64) value;
	else if (run->count == 1)
		run->distance = (uint64) value - run->first;
	run->count++;
	return value;
}

void script_values_list(const ScriptValues *values, List **keys, List **texts)
{
	ListCell *cell;

	*keys = *texts = NIL;
	foreach (cell, values->series)
	{
		Series *series = lfirst(cell);

		end_run(series);
		*keys = lappend(*keys, series->key);
		*texts = lappend(*texts, series->earlier.data);
	}
}

/* ---- on a replica ---- */

ScriptValues *script_values_parse(int count, char **keys, char **texts)
{
	ScriptValues *values = script_values_create();

	for (int i = 0; i < count; i++)
		add_series(values, keys[i])->later = texts[i];
	return values;
}

bool script_values_take(Oid function, Oid sequence, int64 *value)
{
	Series *series;
	Run *run;

	if (likely(script_values == NULL) || !apply_active ||
		(series = find_series(function, sequence, false)) == NULL)
		return false;
	run = &series->run;
	if (run->count == 0)
	{
		run->first = strtou64(series->later, &series->later, 10);
		run->distance = strtou64(series->later, &series->later, 10);
		run->count = strtou64(series->later, &series->later, 10);
	}
	if (run->count == 0)
		return false;
	*value = (int64) run->first;
	run->first += run->distance;
	run->count--;
	return true;
}
