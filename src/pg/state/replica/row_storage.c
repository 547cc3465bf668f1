/*
 * row_storage.c: chooses the access method that stores a table's rows (row_storage.h).
 */
#include "row_storage.h"

#include "fetched_rows.h"

#include "held_rows.h"
#include "replicas.h"
#include "util/process_mode.h"

FetchedRow fetched_rows[2];

const TableAmRoutine *row_storage_remote = NULL;
int row_storage_physical = 0;
bool row_storage_hides_writers = false;

bool row_storage_is_remote(Relation rel)
{
	return row_storage_physical == 0 && replicas_table_is_remote(rel) &&
		   !(apply_active && held_rows_exist(rel));
}

const TableAmRoutine *row_storage_of(Relation rel)
{
	return row_storage_is_remote(rel) ? row_storage_remote : GetHeapamTableAmRoutine();
}
