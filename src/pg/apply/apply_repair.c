/*
 * apply_repair.c: local changes to a table that is out of service, for the repair worker
 * (apply_repair.h) and for the applier.
 *
 * The applier must not stop at a damaged table, because the repair itself arrives through the log.
 * So it supplies a row that it does not find, and removes a row that is in the way of a new one.
 * On the only replica of a recovered group, a schema change skips rows that the recovery has lost.
 *
 * Invariants:
 * 1. The applier does either only in the entry's turn. Before that, the cause may be an earlier
 *    transaction that has not committed yet.
 * 2. Whatever can change a row outside the range under repair counts as a mismatch, which makes the
 *    repair worker verify the whole table.
 */
#include "apply_repair.h"

#include "apply_fit.h"
#include "apply_internal.h"
#include "capture/content.h"
#include "operate/compare/compare.h"
#include "state/member/damage.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "util/subtransaction.h"
#include "state/member/node_properties.h"
#include "state/member/witness.h"

#include "access/heapam.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

#define LOGGED_VALUE_BYTES 1024

bool apply_entry_stands = false;
bool apply_in_schema_change = false;

/* ---- logging rows ---- */

typedef struct LoggedValue
{
	Oid type;
	Datum value;
	StringInfo out;
} LoggedValue;

/* A damaged value can hold any bytes, so everything that is not valid text is escaped. */
static void append_value(void *arg)
{
	const LoggedValue *logged = arg;
	Oid output;
	bool is_varlena;
	const char *text;
	int length;
	int at = 0;

	getTypeOutputInfo(logged->type, &output, &is_varlena);
	text = OidOutputFunctionCall(output, logged->value);
	length = (int) strlen(text);
	while (at < length && at < LOGGED_VALUE_BYTES)
	{
		int bytes = pg_encoding_verifymbchar(GetDatabaseEncoding(), text + at, length - at);

		if (bytes < 0 || (unsigned char) text[at] < ' ')
			appendStringInfo(logged->out, "\\x%02x", (unsigned char) text[at]);
		else
			appendBinaryStringInfo(logged->out, text + at, bytes);
		at += Max(bytes, 1);
	}
	if (at < length)
		appendStringInfo(logged->out, "... (%d bytes)", length);
}

static bool is_unreadable(void *arg, const ErrorData *error)
{
	return error->sqlerrcode != ERRCODE_QUERY_CANCELED;
}

static void append_column(StringInfo out, const ApplyTable *table, TupleTableSlot *slot,
						  AttrNumber attnum)
{
	Form_pg_attribute att = TupleDescAttr(RelationGetDescr(table->rel), attnum - 1);
	bool isnull;
	LoggedValue logged = {att->atttypid, slot_getattr(slot, attnum, &isnull), out};

	appendStringInfo(out, "%s%s=", out->len > 0 ? ", " : "",
					 quote_identifier(NameStr(att->attname)));
	if (isnull)
		appendStringInfoString(out, "NULL");
	else if (!subtransaction_try(append_value, is_unreadable, &logged))
		appendStringInfoString(out, "(unreadable)");
}

static void log_row(const ApplyTable *table, TupleTableSlot *slot, const char *action)
{
	Rights caller = rights_of_role(table->rel->rd_rel->relowner, RIGHTS_OWN_PATH);
	StringInfoData key;
	StringInfoData values;

	initStringInfo(&key);
	initStringInfo(&values);
	for (int i = 0; table->identity != NULL && i < table->n_keys; i++)
		append_column(&key, table, slot, table->identity->rd_index->indkey.values[i]);
	for (uint64 i = 0; i < table->n_columns; i++)
		append_column(&values, table, slot, table->columns[i].column.attnum);
	rights_back(&caller);
	ereport(LOG, (errmsg("nodedb: repair of table %s: %s%s",
						 quote_qualified_identifier(table->schema, table->name), action,
						 key.len > 0 ? psprintf(" with key (%s)", key.data) : ""),
				  errdetail_internal("Values: %s", values.data)));
}

/* ---- changes that logical decoding does not send ---- */

/*
 * heap_delete() has no option like TABLE_INSERT_NO_LOGICAL. Without a replica identity its WAL
 * record names no row, and output plugins have nothing to send.
 */
TM_Result apply_delete_without_identity(Relation rel, ItemPointer tid)
{
	char identity = rel->rd_rel->relreplident;
	volatile TM_Result result = TM_Invisible;
	TM_FailureData failure;

	rel->rd_rel->relreplident = REPLICA_IDENTITY_NOTHING;
	PG_TRY();
	{
		result = GetHeapamTableAmRoutine()->tuple_delete(rel, tid, GetCurrentCommandId(true),
														 InvalidSnapshot, InvalidSnapshot, true,
														 &failure, false);
	}
	PG_FINALLY();
	{
		rel->rd_rel->relreplident = identity;
	}
	PG_END_TRY();
	return result;
}

static bool delete_row(ApplyTable *table, ItemPointer tid, const char *action)
{
	TupleTableSlot *old;

	if (apply_delete_without_identity(table->rel, tid) != TM_Ok)
		return false;
	old = table_slot_create(table->rel, NULL);
	if (table_tuple_fetch_row_version(table->rel, tid, SnapshotAny, old))
		log_row(table, old, action);
	ExecDropSingleTupleTableSlot(old);
	CommandCounterIncrement();
	return true;
}

/* Returns false if the table is in service, where a mismatch is an error. */
static bool accept_mismatch(const ApplyTable *table)
{
	if (!damage_is_listed(RelationGetRelid(table->rel)))
		return false;
	if (!table->repairing && !apply_alone)
		apply_ask_alone();
	return damage_note_mismatch(RelationGetRelid(table->rel));
}

void apply_remove_conflicts(ApplyTable *table, TupleTableSlot *slot, ItemPointer replaced)
{
	if (likely(!damage_is_listed(RelationGetRelid(table->rel))))
		return;
	for (int i = 0; i < table->n_indexes; i++)
	{
		/* A row with the same primary key is in the range that is being repaired. */
		bool in_range = table->repairing && apply_index_relation(table, i)->rd_index->indisprimary;
		ItemPointerData conflict;

		while (apply_index_find_conflict(table, i, slot, &conflict) &&
			   (replaced == NULL || !ItemPointerEquals(&conflict, replaced)) &&
			   (in_range || accept_mismatch(table)))
			(void) delete_row(table, &conflict, "removed a conflicting row");
	}
}

static void insert_row(ApplyTable *table, const WireValue *tuple, const char *action)
{
	apply_fill_slot(table, table->changed, tuple, NULL);
	apply_remove_conflicts(table, table->changed, NULL);
	log_row(table, table->changed, action);
	apply_fit_values(table->changed);
	apply_fit_insert(table->rel, table->changed, TABLE_INSERT_NO_LOGICAL);
	apply_insert_index_entries(table, table->changed, NULL, false, false);
	ExecClearTuple(table->changed);
	CommandCounterIncrement();
}

/*
 * The other nodes found the row, so this node is the damaged one, and need not be quarantined. But a
 * repair needs a majority without this node, so it needs at least three data voters.
 */
static void take_out_of_service(const ApplyTable *table)
{
	if (witness_count_data_voters() < 3 || !range_is_comparable(RelationGetRelid(table->rel)) ||
		!OidIsValid(get_relname_relid("repairs", nodedb_schema_oid())) ||
		!node_properties_agree(PROPERTY_EXTENSION))
		return;
	damage_add(RelationGetRelid(table->rel), quote_qualified_identifier(table->schema, table->name),
			   "A row that the other nodes have changed is missing on this node.");
	compare_note_difference();
}

bool apply_supply_row(ApplyTable *table, const WireValue *search)
{
	WireValue *tuple;

	if (apply_entry_stands)
		take_out_of_service(table);
	if (!accept_mismatch(table))
		return false;
	if (!table->writable)
		apply_table_open(table, true);
	tuple = palloc(Max(table->n_columns, 1) * sizeof(WireValue));
	for (uint64 i = 0; i < table->n_columns; i++)
		tuple[i] = search[i].form == VALUE_UNCHANGED ? (WireValue){VALUE_NULL} : search[i];
	insert_row(table, tuple, "inserted a placeholder for a missing row");
	return true;
}

bool apply_accept_lost_row(const ApplyTable *table)
{
	static Oid logged_table = InvalidOid;
	NdGroupId group;
	bool is_survivor;

	if (!apply_in_schema_change)
		return false;
	group = replicas_table_group(table->rel);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	is_survivor = replica_status_is_sole_survivor(group);
	LWLockRelease(nodedb_shared->status_lock);
	if (!is_survivor)
		return false;
	if (!apply_alone)
		apply_ask_alone();
	if (logged_table != RelationGetRelid(table->rel))
		ereport(LOG, (errmsg("nodedb: skipping changes to rows of table %s that were lost in the "
							 "recovery of group %u",
							 quote_qualified_identifier(table->schema, table->name), group)));
	logged_table = RelationGetRelid(table->rel);
	return true;
}

/* ---- the repair worker ---- */

ApplyTable *apply_repair_begin(Relation rel)
{
	ApplyTable *table = palloc0(sizeof(ApplyTable));
	TupleDesc desc = RelationGetDescr(rel);

	table->schema = get_namespace_name(RelationGetNamespace(rel));
	table->name = pstrdup(RelationGetRelationName(rel));
	for (int i = 0; i < desc->natts; i++)
		table->n_columns += !TupleDescAttr(desc, i)->attisdropped;
	/* Never checked: the range that holds the wrong duplicate gets its own repair. */
	table->rechecks = palloc0(sizeof(ApplyRechecks));
	table->rechecks->cx = CurrentMemoryContext;
	table->repairing = true;
	apply_table_open(table, true);
	return table;
}

void apply_repair_end(ApplyTable *table)
{
	apply_table_close(table);
}

bool apply_repair_delete(ApplyTable *table, ItemPointer tid)
{
	MemoryContext old = MemoryContextSwitchTo(table->batch_cx);
	bool deleted = delete_row(table, tid, "removed a wrong row");

	MemoryContextSwitchTo(old);
	MemoryContextReset(table->batch_cx);
	return deleted;
}

void apply_repair_insert(ApplyTable *table, StringInfo values)
{
	MemoryContext old = MemoryContextSwitchTo(table->batch_cx);
	WireValue *tuple = palloc0(Max(table->n_columns, 1) * sizeof(WireValue));

	for (uint64 i = 0; i < table->n_columns; i++)
		tuple[i].form = content_read_value(values, &table->columns[i].column.type, &tuple[i].data,
										   &tuple[i].len);
	pq_getmsgend(values);
	insert_row(table, tuple, "inserted the majority's row");
	MemoryContextSwitchTo(old);
	MemoryContextReset(table->batch_cx);
}
