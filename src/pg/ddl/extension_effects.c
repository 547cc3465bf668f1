/*
 * extension_effects.c: compares what an extension's script has done on a replica and at its origin
 * (extension_effects.h).
 *
 * A SCRIPT_TABLES record precedes the shipped rows (extension_rows.c), and another one follows them.
 * Its first pair has the *tally*, a checksum of the tables and columns that the script has created
 * and dropped. Each other pair has a table's name, and the digests of its rows in hexadecimal.
 *
 * A script may adapt its other commands to its server. But if it has run volatile code, the tally
 * has a second checksum, of the schema changes that its functions and DO blocks have run.
 *
 * Invariants:
 * 1. A replica keeps the rows that the origin has too, so its stream shows only the others.
 * 2. A replica fails if its tally differs, or if its script has changed a table that is not shipped.
 *    That needs a node copy if the transaction has committed.
 * 3. The tally is empty if the node has skipped the script, because it had the extension already.
 *    Invariant 2 does not apply then.
 */
#include "extension_effects.h"

#include "ddl.h"
#include "ddl_internal.h"
#include "locked_rows.h"

#include "capture/content.h"
#include "util/hash_table.h"
#include "util/process_mode.h"
#include "util/relation_name.h"

#include "access/relation.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_publication.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/varlena.h"

#define DIGEST_CHARS (2 * sizeof(uint64))
/* Beyond this size for all tables, a table is listed as UNCOMPARED and all its rows are replaced. */
#define DIGESTS_BYTES_MAX (64 * 1024 * 1024)
#define UNCOMPARED "*"

typedef struct ComparedTable
{
	Oid relid;
	Size row_count; /* at the origin */
	Size next_row;
	bool is_here[FLEXIBLE_ARRAY_MEMBER];
} ComparedTable;

/* The lists are in TopTransactionContext. */
static struct
{
	LocalTransactionId lxid;
	bool has_run;
	List *changed; /* OIDs */
	List *created; /* ObjectAddress * */
	uint64 dropped;
	uint64 commands;
	bool is_volatile;
	List *compared; /* ComparedTable * */
} effects;

bool extension_effects_any_compared;

static bool is_current(void)
{
	return effects.lxid == pg_lxid(MyProc);
}

void extension_effects_reset(void)
{
	memset(&effects, 0, sizeof(effects));
	effects.lxid = pg_lxid(MyProc);
	extension_effects_any_compared = false;
}

/* ---- while the script runs ---- */

bool extension_effects_is_replicated(Oid relid)
{
	char relkind = get_rel_relkind(relid);

	return (relkind == RELKIND_RELATION || relkind == RELKIND_MATVIEW) &&
		   get_rel_namespace(relid) != nodedb_schema_oid() &&
		   ddl_relation_scope(relid) == DDL_CLUSTER;
}

void extension_effects_note_rows(Oid relid)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	if (is_current() && (effects.changed == NIL || llast_oid(effects.changed) != relid))
		effects.changed = list_append_unique_oid(effects.changed, relid);
	MemoryContextSwitchTo(caller);
}

List *extension_effects_changed(void)
{
	return is_current() ? effects.changed : NIL;
}

/* Hashes names, because OIDs differ between nodes. `column` is 0 for the table itself. */
static uint64 hash_object(Oid relid, int column, ObjectAccessType access)
{
	const char *name;
	const char *column_name;

	if (!extension_effects_is_replicated(relid))
		return 0;
	name = relation_qualified_name(relid);
	column_name = column > 0 ? get_attname(relid, (int16) column, true) : NULL;
	name = psprintf("%s %s", name, column_name != NULL ? column_name : "");
	return nd_checksum(name, strlen(name), access);
}

void extension_effects_note_object(ObjectAccessType access, Oid catalog, Oid object, int subid,
								   const void *arg)
{
	if (!is_current())
		return;
	effects.has_run = true;
	if (catalog != RelationRelationId)
		return;
	if (access == OAT_TRUNCATE)
		extension_effects_note_rows(object);
	else if (access == OAT_DROP &&
			 (((const ObjectAccessDrop *) arg)->dropflags & PERFORM_DELETION_INTERNAL) == 0)
		effects.dropped += hash_object(object, subid, OAT_DROP);
	else if (access == OAT_POST_CREATE)
	{
		MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
		ObjectAddress *created = palloc(sizeof(ObjectAddress));

		ObjectAddressSubSet(*created, catalog, object, subid);
		effects.created = lappend(effects.created, created);
		MemoryContextSwitchTo(caller);
	}
}

void extension_effects_note_command(PlannedStmt *command, const char *source, bool is_from_spi)
{
	Node *stmt = command->utilityStmt;
	const char *text;

	if (IsA(stmt, RefreshMatViewStmt))
		extension_effects_note_rows(
			RangeVarGetRelid(((RefreshMatViewStmt *) stmt)->relation, NoLock, true));
	else if (is_from_spi && GetCommandLogLevel(stmt) == LOGSTMT_DDL)
	{
		text = ddl_source_part(command, source);
		effects.commands += nd_checksum(text, strlen(text), 0);
	}
}

void extension_effects_note_volatile(void)
{
	effects.is_volatile = true;
}

static char *compute_tally(bool with_commands)
{
	uint64 tally = effects.dropped;
	ListCell *cell;

	if (!is_current() || !effects.has_run)
		return "";
	foreach (cell, effects.created)
	{
		const ObjectAddress *created = lfirst(cell);

		tally += hash_object(created->objectId, created->objectSubId, OAT_POST_CREATE);
	}
	if (!with_commands)
		return psprintf(UINT64_FORMAT, tally);
	return psprintf(UINT64_FORMAT " " UINT64_FORMAT, tally, effects.commands);
}

/* ---- the digests of rows ---- */

typedef struct RowScan
{
	Relation rel;
	ContentRow *content;

	/* At the origin. */
	StringInfoData digests;
	int bytes_max;

	/* On a replica. */
	HTAB *unmatched; /* RowCount: the origin's rows that the scan has not met */
	bool has_deleted;
} RowScan;

typedef struct RowCount
{
	uint64 digest;
	uint64 count;
} RowCount;

static uint64 digest_row(const RowScan *scan, TupleTableSlot *row)
{
	uint64 bytes = 0;

	return content_digest(scan->content, row, &bytes);
}

static void scan_rows(RowScan *scan, RowVisitor visit)
{
	int level = content_settings_begin();

	scan->content = content_begin(RelationGetDescr(scan->rel));
	locked_rows_read(scan->rel, visit, scan);
	content_end(scan->content);
	content_settings_end(level);
}

/* ---- at the origin ---- */

static void list_row(TupleTableSlot *row, void *arg)
{
	RowScan *scan = arg;

	if (scan->digests.len <= scan->bytes_max)
		appendStringInfo(&scan->digests, "%016llx", (unsigned long long) digest_row(scan, row));
}

void extension_effects_record(const List *relids)
{
	List *keys = list_make1("");
	List *values = list_make1(compute_tally(effects.is_volatile));
	int room = DIGESTS_BYTES_MAX;
	const ListCell *cell;

	foreach (cell, relids)
	{
		RowScan scan = {relation_open(lfirst_oid(cell), NoLock), .bytes_max = room};
		bool fits;

		initStringInfo(&scan.digests);
		scan_rows(&scan, list_row);
		relation_close(scan.rel, NoLock);
		fits = scan.digests.len <= room;
		room -= fits ? scan.digests.len : 0;
		keys = lappend(keys, relation_qualified_name(lfirst_oid(cell)));
		values = lappend(values, fits ? scan.digests.data : UNCOMPARED);
	}
	ddl_record_names(DDL_RECORD_SCRIPT_TABLES, keys, values);
	extension_effects_reset();
}

/* ---- on a replica ---- */

static uint64 digest_at(const char *digests, Size position)
{
	char text[DIGEST_CHARS + 1] = {0};

	memcpy(text, digests + position * DIGEST_CHARS, DIGEST_CHARS);
	return strtou64(text, NULL, 16);
}

static bool take_unmatched(const RowScan *scan, uint64 digest)
{
	RowCount *rows = hash_search(scan->unmatched, &digest, HASH_FIND, NULL);

	if (rows == NULL || rows->count == 0)
		return false;
	rows->count--;
	return true;
}

static void match_or_delete(TupleTableSlot *row, void *arg)
{
	RowScan *scan = arg;

	if (take_unmatched(scan, digest_row(scan, row)))
		return;
	simple_table_tuple_delete(scan->rel, &row->tts_tid, GetActiveSnapshot());
	scan->has_deleted = true;
}

/* Returns true if it has deleted rows. */
static bool compare_rows(Relation rel, const char *digests)
{
	Size row_count = strlen(digests) / DIGEST_CHARS;
	ComparedTable *table =
		MemoryContextAllocZero(TopTransactionContext, offsetof(ComparedTable, is_here) + row_count);
	RowScan scan = {rel};
	MemoryContext caller;

	scan.unmatched = hash_table_create("nodedb shipped rows", (long) row_count + 1, sizeof(uint64),
									   sizeof(RowCount), CurrentMemoryContext);
	for (Size i = 0; i < row_count; i++)
	{
		uint64 digest = digest_at(digests, i);
		bool found;
		RowCount *rows = hash_search(scan.unmatched, &digest, HASH_ENTER, &found);

		rows->count = found ? rows->count + 1 : 1;
	}
	PushActiveSnapshot(GetLatestSnapshot());
	scan_rows(&scan, match_or_delete);
	PopActiveSnapshot();
	for (Size i = 0; i < row_count; i++)
		table->is_here[i] = !take_unmatched(&scan, digest_at(digests, i));
	hash_destroy(scan.unmatched);
	table->relid = RelationGetRelid(rel);
	table->row_count = row_count;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	effects.compared = lappend(effects.compared, table);
	MemoryContextSwitchTo(caller);
	extension_effects_any_compared = true;
	return scan.has_deleted;
}

/* A subscriber gets the rows of this node's script, and must be able to delete them again. */
static void check_deletable(Relation rel)
{
	PublicationDesc published;

	if (!apply_prepares || rel->rd_createSubid != InvalidSubTransactionId)
		return;
	RelationBuildPublicationDesc(rel, &published);
	if (published.pubactions.pubinsert &&
		(!published.pubactions.pubdelete || (rel->rd_rel->relreplident != REPLICA_IDENTITY_FULL &&
											 !OidIsValid(RelationGetReplicaIndex(rel)))))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("an extension script has written node-specific values to table \"%s\", "
						"whose deletions are not published",
						RelationGetRelationName(rel)),
				 errdetail("A subscriber would get those rows twice."),
				 errhint("Give the table a replica identity and publish its deletions, or remove "
						 "it from the publication.")));
}

pg_noreturn static void raise_different(const char *effect)
{
	ddl_code_has_failed = true;
	ereport(
		ERROR,
		(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
		 errmsg("an extension script has %s on some nodes only", effect),
		 errdetail("Every node runs the script, but without the client's session, its "
				   "node-local tables and the application's triggers."),
		 errhint("Remove the script's dependence on them, or run the command on another node.")));
}

void extension_effects_compare(const DdlRecord *r)
{
	const char *expected = r->n_pairs > 0 ? r->values[0] : "";
	const char *tally = compute_tally(strchr(expected, ' ') != NULL);
	bool have_both_run = tally[0] != '\0' && expected[0] != '\0';
	List *unlisted = have_both_run ? extension_effects_changed() : NIL;
	ListCell *cell;

	if (have_both_run && strcmp(tally, expected) != 0)
		raise_different("made a schema change");
	extension_effects_reset();
	for (int i = 1; i < r->n_pairs; i++)
	{
		List *name = textToQualifiedNameList(cstring_to_text(r->keys[i]));
		Relation rel = relation_openrv(makeRangeVarFromNameList(name), ExclusiveLock);

		unlisted = list_delete_oid(unlisted, RelationGetRelid(rel));
		if (strcmp(r->values[i], UNCOMPARED) == 0 || compare_rows(rel, r->values[i]))
			check_deletable(rel);
		relation_close(rel, NoLock);
	}
	foreach (cell, unlisted)
		if (extension_effects_is_replicated(lfirst_oid(cell)))
			raise_different(psprintf("changed table \"%s\"", get_rel_name(lfirst_oid(cell))));
}

static ComparedTable *find_compared(Oid relid)
{
	ListCell *cell;

	foreach (cell, is_current() ? effects.compared : NIL)
		if (((ComparedTable *) lfirst(cell))->relid == relid)
			return lfirst(cell);
	return NULL;
}

bool extension_effects_was_compared(Oid relid)
{
	return find_compared(relid) != NULL;
}

bool extension_effects_has_next_row(Oid relid, bool advances)
{
	ComparedTable *table = find_compared(relid);
	bool is_here;

	if (table == NULL)
		return false;
	if (table->next_row == table->row_count)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is malformed")));
	is_here = table->is_here[table->next_row];
	table->next_row += advances;
	return is_here;
}
