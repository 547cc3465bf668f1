/*
 * extension_rows.c: gives all nodes the rows that an extension's script has left on its origin
 * (extension_rows.h).
 *
 * Every node runs the script, including its writes and their triggers, because later statements may
 * read them. But a replica gets other values from volatile functions and node-local tables. The
 * origin therefore ships each table that the script has written. Single changes cannot be shipped,
 * because the script may alter the table after them.
 *
 * A SCRIPT_TABLES record precedes the rows, and an empty one follows them. It has a digest of each
 * table, and a replica replaces its rows only if they differ.
 *
 * Invariants:
 * 1. Writers are excluded on all nodes from before a table is read until the commit.
 * 2. Replicas delete the rows instead of the file, so older snapshots keep theirs.
 * 3. Only the origin changes nodedb.sequences, and those changes are captured. The local sequences
 *    that a replica's script uses decide nothing afterward.
 * 4. A replica fails if its script has changed a table that is not shipped.
 * 5. Deferred triggers fire only at the origin, where their changes are captured.
 * 6. The scripts of nodedb itself are exempt, because some of its tables differ between nodes.
 */
#include "extension_rows.h"

#include "branches.h"
#include "ddl.h"
#include "ddl_internal.h"
#include "locked_rows.h"
#include "replayable.h"
#include "results.h"

#include "capture/content.h"
#include "capture/writeset.h"
#include "locks/tables.h"
#include "placement.h"
#include "util/process_mode.h"
#include "util/relation_name.h"
#include "util/rights.h"
#include "util/setting_lookup.h"
#include "util/setting_save.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_publication.h"
#include "commands/trigger.h"
#include "rewrite/rewriteHandler.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

/* OIDs of tables on a replica, in TopTransactionContext. */
static struct
{
	LocalTransactionId lxid;
	List *changed; /* by the last script */
	List *equal;   /* among those that are being shipped */
} replayed;

bool ddl_is_other_extension(Node *stmt)
{
	return ddl_is_extension(stmt) && strcmp(ddl_extension_name(stmt), "nodedb") != 0;
}

static void add_relid(List **relids, Oid relid, MemoryContext context)
{
	MemoryContext caller = MemoryContextSwitchTo(context);

	if (*relids == NIL || llast_oid(*relids) != relid)
		*relids = list_append_unique_oid(*relids, relid);
	MemoryContextSwitchTo(caller);
}

static void forget_replayed(void)
{
	replayed.lxid = pg_lxid(MyProc);
	replayed.changed = replayed.equal = NIL;
}

/* ---- while the script runs ---- */

bool extension_rows_note(Relation rel, bool changes)
{
	DdlCommand *c = apply_active ? NULL : ddl_running_command();

	if (apply_active && changes && replayed.lxid == pg_lxid(MyProc) &&
		RelationGetNamespace(rel) != nodedb_schema_oid())
		add_relid(&replayed.changed, RelationGetRelid(rel), TopTransactionContext);
	if (c == NULL || !ddl_is_other_extension(c->stmt))
		return false;
	if (RelationGetNamespace(rel) == nodedb_schema_oid())
		return strcmp(RelationGetRelationName(rel), "sequences") == 0;
	add_relid(changes ? &c->script_changed : &c->script_locked, RelationGetRelid(rel),
			  GetMemoryChunkContext(c));
	return false;
}

/* ---- after the script ---- */

/* Returns NULL if the relation was dropped, is node-local or has no rows of its own. */
static Relation open_replicated(Oid relid)
{
	char relkind = get_rel_relkind(relid);

	if ((relkind != RELKIND_RELATION && relkind != RELKIND_MATVIEW) ||
		ddl_relation_scope(relid) != DDL_CLUSTER)
		return NULL;
	return relation_open(relid, AccessShareLock);
}

/* Whether each node has computed the values of a column: in a rewrite, or for a new default. */
static bool has_computed_rows(const ObjectAddress *object)
{
	bool is_default = object->classId == AttrDefaultRelationId && object->objectSubId > 0;
	Relation rel = is_default || object->classId == RelationRelationId
					   ? open_replicated(object->objectId)
					   : NULL;
	bool result;

	if (rel == NULL)
		return false;
	if (is_default)
		result = TupleDescAttr(RelationGetDescr(rel), object->objectSubId - 1)->atthasmissing &&
				 !replayable_expression(build_column_default(rel, object->objectSubId));
	else
		result = rel->rd_firstRelfilelocatorSubid != InvalidSubTransactionId;
	relation_close(rel, NoLock);
	return result;
}

static List *find_changed(const DdlCommand *c)
{
	List *relids = c->script_changed;
	ListCell *cell;

	foreach (cell, list_concat_copy(c->altered, c->created))
		if (has_computed_rows(lfirst(cell)))
			relids = list_append_unique_oid(relids, ((ObjectAddress *) lfirst(cell))->objectId);
	return relids;
}

void extension_rows_check_group(Oid relid)
{
	if (nodedb_relid_is_distributed(relid) && placement_group(relid) != PLACEMENT_DEFAULT)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("an extension script cannot use table \"%s\"", get_rel_name(relid)),
				 errdetail("The script runs on every node, but only some nodes have the "
						   "table's rows."),
				 errhint("Move the table to data group 1 with nodedb.place_table() first.")));
}

static void exclude_writers(Oid relid)
{
	Relation rel = open_replicated(relid);

	if (rel == NULL)
		return;
	extension_rows_check_group(relid);
	relation_close(rel, NoLock);
	(void) table_locks_acquire(relid, ExclusiveLock, TABLE_LOCK_QUEUE);
	LockRelationOid(relid, ExclusiveLock);
	writeset_relation_lock(relid, ExclusiveLock);
}

typedef struct TableDigest
{
	ContentRow *content;
	uint64 sum;
	uint64 row_count;
	uint64 bytes;
} TableDigest;

static void digest_row(TupleTableSlot *row, void *arg)
{
	TableDigest *digest = arg;

	digest->sum += content_digest(digest->content, row, &digest->bytes);
	digest->row_count++;
}

static char *digest_table(Relation rel)
{
	int level = content_settings_begin();
	TableDigest digest = {content_begin(RelationGetDescr(rel))};

	locked_rows_read(rel, digest_row, &digest);
	content_end(digest.content);
	content_settings_end(level);
	return psprintf("%d " UINT64_FORMAT " " UINT64_FORMAT " " UINT64_FORMAT,
					RelationIsPopulated(rel), digest.row_count, digest.bytes, digest.sum);
}

/* Returns the tables of the record. */
static List *record_tables(const List *relids)
{
	List *tables = NIL;
	List *names = NIL;
	List *digests = NIL;
	const ListCell *cell;

	foreach (cell, relids)
	{
		Relation rel = open_replicated(lfirst_oid(cell));

		if (rel == NULL)
			continue;
		tables = lappend_oid(tables, RelationGetRelid(rel));
		names = lappend(names, relation_qualified_name(RelationGetRelid(rel)));
		digests = lappend(digests, digest_table(rel));
		relation_close(rel, NoLock);
	}
	ddl_record_names(DDL_RECORD_SCRIPT_TABLES, names, digests);
	return tables;
}

static void ship_table(Oid relid)
{
	Relation rel = relation_open(relid, NoLock);
	Rights caller;

	/* This looks into the owner's index functions, and may evaluate them. */
	caller = rights_of_role(rel->rd_rel->relowner, NULL);
	writeset_empty(rel, relid,
				   EMPTY_FIRST | EMPTY_REFRESH | EMPTY_CONCURRENTLY |
					   (RelationIsPopulated(rel) ? 0 : EMPTY_NO_DATA));
	rights_back(&caller);
	relation_close(rel, NoLock);
	ddl_ship_rows(relid);
}

void extension_rows_ship(DdlCommand *c)
{
	List *changed;
	ListCell *cell;

	if (!ddl_is_other_extension(c->stmt))
		return;
	CommandCounterIncrement();
	ddl_adopt_new_sequences(c);
	if (!results_contain(c->results, RESULT_SCRIPT))
		return;
	changed = find_changed(c);
	foreach (cell, list_concat_unique_oid(list_copy(changed), c->script_locked))
		exclude_writers(lfirst_oid(cell));
	changed = record_tables(changed);
	foreach (cell, changed)
		ship_table(lfirst_oid(cell));
	if (changed != NIL)
		(void) record_tables(NIL);
}

/* ---- on a replica ---- */

/* Returns NULL unless the script must run with the origin's session_replication_role. */
static const char *find_trigger_role(Node *stmt, const List *results)
{
	const ListCell *cell;

	/* To a branch, older tables look empty, so the foreign key checks of an update would fail. */
	if (!ddl_is_other_extension(stmt) || (ddl_in_branch && !IsA(stmt, CreateExtensionStmt)))
		return NULL;
	foreach (cell, results)
		if (((const DdlResult *) lfirst(cell))->kind == RESULT_SCRIPT)
			return ((const DdlResult *) lfirst(cell))->value;
	return NULL;
}

void extension_rows_replay(Node *stmt, const List *results, void (*run)(void *arg), void *arg)
{
	const char *role = find_trigger_role(stmt, results);
	struct config_enum *setting;
	int own_reset_value;

	if (role == NULL)
	{
		run(arg);
		return;
	}
	forget_replayed();
	setting = (struct config_enum *) setting_lookup("session_replication_role");
	own_reset_value = setting->reset_val;
	setting_save(setting->gen.name, role);
	PG_TRY();
	{
		setting->reset_val = SESSION_REPLICATION_ROLE_ORIGIN; /* for a RESET in the script */
		/* Invariant 5. These calls discard the queued events, and change nothing else. */
		AfterTriggerBeginSubXact();
		run(arg);
		AfterTriggerEndSubXact(false);
	}
	PG_FINALLY();
	{
		setting->reset_val = own_reset_value;
	}
	PG_END_TRY();
}

/* A subscriber gets the rows of this node's script, and must be able to delete them again. */
static void check_replaceable(Relation rel)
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
				 errdetail("A subscriber would get each row twice."),
				 errhint("Give the table a replica identity and publish its deletions, or remove "
						 "it from the publication.")));
}

static void check_unchanged(Oid relid)
{
	Relation rel = open_replicated(relid);

	if (rel == NULL)
		return;
	ddl_code_has_failed = true; /* after the commit, only a node copy helps */
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("an extension script has changed table \"%s\" on some nodes only",
					RelationGetRelationName(rel)),
			 errdetail("Every node runs the script, and this one depends on something that "
					   "differs between nodes, such as the rows of an unlogged table."),
			 errhint("Make that data equal on all nodes, or run the command on another node.")));
}

void extension_rows_compare(const DdlRecord *r)
{
	List *unlisted = replayed.lxid == pg_lxid(MyProc) ? replayed.changed : NIL;
	ListCell *cell;

	forget_replayed();
	for (int i = 0; i < r->n_pairs; i++)
	{
		RangeVar *name =
			makeRangeVarFromNameList(textToQualifiedNameList(cstring_to_text(r->keys[i])));
		Relation rel = relation_openrv(name, ExclusiveLock);

		unlisted = list_delete_oid(unlisted, RelationGetRelid(rel));
		if (strcmp(digest_table(rel), r->values[i]) == 0)
			add_relid(&replayed.equal, RelationGetRelid(rel), TopTransactionContext);
		else
			check_replaceable(rel);
		relation_close(rel, NoLock);
	}
	foreach (cell, unlisted)
		check_unchanged(lfirst_oid(cell));
}

bool extension_rows_are_here(Oid relid)
{
	return replayed.lxid == pg_lxid(MyProc) && list_member_oid(replayed.equal, relid);
}
