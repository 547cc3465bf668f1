/*
 * sequence.c: puts the pieces of sequence/ in place, and takes the applier's word for rows of nodedb.sequences that other nodes have changed.
 *
 * Invariant: a lease is dropped while the applier holds the changed row's lock: whoever asks for the next one waits for that row's new version.
 */
#include "sequence_internal.h"

#include "catalog/namespace.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

/* Columns of nodedb.sequences. */
enum
{
	COLUMN_SCHEMA = 1,
	COLUMN_NAME,
	COLUMN_LAST_VALUE,
	COLUMN_IS_CALLED,
	COLUMN_GENERATION
};

void
sequence_row_applied(Relation rel, TupleTableSlot *slot)
{
	Oid			namespace;
	Oid			sequence;
	bool		isnull[3];
	Datum		schema;
	Datum		name;
	Datum		generation;
	SequenceName row;

	if (strcmp(RelationGetRelationName(rel), "sequences") != 0 || RelationGetNamespace(rel) != nodedb_schema_oid())
		return;
	schema = slot_getattr(slot, COLUMN_SCHEMA, &isnull[0]);
	name = slot_getattr(slot, COLUMN_NAME, &isnull[1]);
	generation = slot_getattr(slot, COLUMN_GENERATION, &isnull[2]);
	if (isnull[0] || isnull[1] || isnull[2])
		return;
	namespace = get_namespace_oid(TextDatumGetCString(schema), true);
	sequence = OidIsValid(namespace) ? get_relname_relid(TextDatumGetCString(name), namespace) : InvalidOid;
	if (OidIsValid(sequence))
		table_drop_other_generation(sequence, DatumGetInt64(generation));
	row = holder_name(TextDatumGetCString(schema), TextDatumGetCString(name));
	holder_forget(&row);
	staged_rows_changed();
}

void
sequence_make_local(Oid sequence)
{
	SequenceInfo *info = info_get(sequence);
	SequenceName name;
	SequencePosition position;
	HolderReply held;
	int64		generation;

	if (info == NULL || !info->replicated || !OidIsValid(row_table()))
		return;
	name = holder_name(info->schema, info->name);
	holder_reclaim_here(&name, &held);
	table_drop(sequence);
	if (!row_position(name.schema, name.name, &position, &generation))
		return;
	/* If the newest lease is this node's, its unused values need not become a gap. */
	if (held.values.left > 0 && held.values.generation == generation && position.called && lease_last(&held.values) == position.last)
		position = held.position;
	row_set_local(sequence, position);
}

Size
sequence_shmem_size(void)
{
	return MAXALIGN(table_shmem_size()) + holder_shmem_size();
}

Size
sequence_shmem_entries(void)
{
	return table_shmem_entries() + holder_shmem_entries();
}

void
sequence_shmem_init(void *at, bool found)
{
	char	   *holder = (char *) at + MAXALIGN(table_shmem_size());

	table_shmem_init(at, found);
	holder_shmem_init(holder, found);
}
