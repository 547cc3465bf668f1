/*
 * index_concurrent.c: CREATE INDEX CONCURRENTLY on a distributed table: built on each node concurrently with writes, then made a part of the schema by the log.
 *
 * An index that is not unique is only a way to rows: nodes may have it or not, no verdict depends on it, until 3 has named it (index_named.c). So building it needs no order:
 *   1. the session puts a row for every member into nodedb.index_builds, replicated, and waits without a transaction
 *   2. each node's builder, a background worker of its own, runs CREATE INDEX CONCURRENTLY there and notes in its row how it ended. Until then the row's
 *      `message` says for whom: names mean what they mean to that role
 *   3. when all have it, the session runs CREATE INDEX IF NOT EXISTS of the same definition through the log, as any schema change: nothing to do where it was
 *      built, but a node that joins later, or was away, makes it at that place; and removes the rows
 *
 * The builders use the session's settings, as a replay of step 3 does. Once all members run 0.7, an extra row with node_id 0 has them: `command` those of a record as an
 * array of names and values, and `message` the session's description (worker_session.h). They may hold secrets, so the row names no table, which hides it from the users of the table. It goes when the index is
 * adopted or unwanted.
 *
 * A unique one is built as one that is not, and becomes unique in 3: index_unique.c has the argument.
 *
 * A sharded table gets one such index for each shard. Step 3 adopts all of them in one transaction, and then creates the table's own index, which attaches them.
 * A global key becomes unique only afterwards (global_index_pending.c). Until then, a row with node_id 0 claims the name of the table's index.
 *
 * A node builds nothing for a remote table, because its sessions would use the index before the replicas have it. It creates its empty index in step 3.
 * If the session's node has got a replica by then, the session begins a new build.
 *
 * A build that calls user code leaves a digest of its keys, and step 3 compares those (index_digest.c).
 *
 * REINDEX CONCURRENTLY of an outdated index (index_maintenance.c) takes the same steps. Its builders run that command, its step 3 is a REINDEX that they have made
 * unnecessary, and an unwanted row drops only what the command has left behind.
 *
 * The rows identify the table by its name. If the table or its schema is renamed before 3, the session therefore discards the build and begins a new one.
 * It does the same if another command has taken the name of an index meanwhile.
 *
 * Where something fails, or the session goes away before 3, the rows become 'unwanted': each node's builder drops the index and removes its row.
 *
 * Nodes that are not connected are not waited for, nor those that are but have applied nothing for nodedb.commit_timeout though there was something (quarantined, or stuck
 * with an entry): they make the index at 3's place in the log. The session is warned of the latter.
 *
 * Invariants:
 * 1. Until 3 the index is each node's own: no verdict and no other command depends on it (index_unshared.c), and it goes with its table.
 * 2. Nobody waits for the builder: to the applier it is a reader, and is ended like one when it stands in the way of a schema change. It begins again.
 * 3. Behind 3 the index is there and valid on every node: a replica that meets one that is not valid, because its builder is not done, builds it again (replay.c),
 *    and a builder whose row is gone leaves the index alone.
 * 4. The session learns of every failure: a builder notes its errors in its row, and the lease worker notes there that a builder keeps exiting or cannot start.
 * 5. A builder runs no utility statement. Event triggers and the hooks of other modules see the command only in the client's session.
 */
#include "index_concurrent.h"

#include "ddl.h"
#include "ddl_internal.h"
#include "global_index.h"
#include "index_definition.h"
#include "index_digest.h"
#include "index_order.h"
#include "index_references.h"
#include "index_unshared.h"
#include "row_access.h"
#include "session_settings.h"
#include "shard_errors.h"
#include "sharded.h"
#include "table_locks.h"

#include "internal.h"
#include "state/commit/lock_sessions.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/latch_sleep.h"
#include "util/process_mode.h"
#include "util/restarts.h"
#include "util/rights.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"
#include "state/member/major_upgrade.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "session/read.h"
#include "session/session.h"
#include "capture/compressed.h"
#include "capture/index_values.h"
#include "capture/writeset.h"
#include "locks/shown.h"
#include "locks/waiting.h"
#include "locks/tables.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "wait.h"
#include "state/worker/background.h"
#include "state/worker/worker_session.h"
#include "shmem.h"
#include "stop_event.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_index.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_tablespace.h"
#include "catalog/pg_type_d.h"
#include "commands/defrem.h"
#include "commands/tablecmds.h"
#include "commands/tablespace.h"
#include "common/string.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_utilcmd.h"
#include "pgstat.h"
#include "storage/lmgr.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/portal.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define LOCK_CHECK_MS 100
#define POLL_MS 100
#define RETRY_PAUSE_MAX_MS 500
#define DEADLOCK_PAUSE_MS 1000 /* of a builder, times the number of its attempts */
#define INVALID_POLLS 10
#define TRIES 5 /* of one node, when its builder was ended or met something that can pass */
/* Ends the command of a session that uses lz4. Whether an entry fits in the index depends on the method, and older builders ignore a comment. */
#define LZ4_COMMENT "\n-- default_toast_compression = lz4"
#define REBUILD_PREFIX "REINDEX INDEX CONCURRENTLY "

/* The state of an index's name, which lasts across the attempts of one command. */
typedef enum Naming
{
	NAME_GIVEN,		/* the command has it */
	NAME_OPEN,		/* each attempt chooses one */
	NAME_ANNOUNCED, /* an attempt has put it into nodedb.index_builds, and later ones keep it */
	NAME_LOST /* another command has taken it or that of a part, so the next attempt starts over */
} Naming;

/* What another build means for one that is about to begin. look_for_rival() uses the numbers. */
typedef enum Rival
{
	RIVAL_NONE = 0,
	RIVAL_STALLED = 1, /* its rows wait for a node that is not connected */
	RIVAL_FAILED = 2,  /* its index is being dropped */
	RIVAL_RUNNING = 3
} Rival;

/* An index that is being made; strings live until the end of the command. */
typedef struct Build
{
	char *schema; /* of table and index */
	char *table;
	char *name;
	char *text;		   /* the command, from ddl_index_command() */
	char *search_path; /* under which its names were looked up */
	char *role;		   /* who asks; NULL: not known, for a node of version 0.1 does not tell */
	char *settings;	   /* an array literal of names and values; NULL: the node's own apply */
	char *session;	   /* its description; set if `settings` is */
	bool unique;	   /* it is to become unique */
	bool is_foreign;   /* in a builder: the session is on another node */
	/* of the session */
	char *tablespace; /* if the command names one */
	Oid relid;		  /* the table that the command has named; InvalidOid for a rebuild */
	bool sharded;
	bool was_remote; /* of a part: when the build began */
	PendingKey key;	 /* its table is InvalidOid unless this is a global key */
	Naming naming;
	List *parts;				 /* the Builds of the shards; for a plain table, this one */
	char *definition;			 /* of a part, once it is adopted */
	char *replayed;				 /* the same, as this session's settings read it */
	void (*conclude)(void *arg); /* step 3 of a rebuild; NULL for a new index */
	void *conclude_arg;
	/* answers of queries */
	MemoryContext context;
	int64 open;			 /* nodes that are not done */
	char *failed;		 /* "node: reason"; NULL: none */
	int code;			 /* in a builder, the SQLSTATE of `failed` */
	bool gone;			 /* the rows have been removed, or are unwanted */
	bool was_deadlocked; /* in the previous search */
	Rival rival;
	WaitHeadway headway;
	bool is_cleaning_up; /* after an error */
} Build;

static bool row_applied = false; /* in this transaction */

static bool is_valid_here(const Build *b);
static bool has_lost_name(const Build *b);

/* ---- waking the builders ---- */

void ddl_build_row_applied(Relation rel)
{
	if (!row_applied &&
		(strcmp(RelationGetRelationName(rel), "index_builds") == 0 ||
		 strcmp(RelationGetRelationName(rel), "shard_builds") == 0 ||
		 strcmp(RelationGetRelationName(rel), "slots") == 0) &&
		RelationGetNamespace(rel) == nodedb_schema_oid())
		row_applied = true;
}

void index_concurrent_at_xact(XactEvent event)
{
	if (row_applied && event == XACT_EVENT_COMMIT)
		database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		row_applied = false;
}

/* ---- the session that asks for it ---- */

static bool is_concurrent_build(Node *stmt)
{
	Oid relid;

	if (!IsA(stmt, IndexStmt) || !((IndexStmt *) stmt)->concurrent || !nodedb_replicate_ddl)
		return false;
	relid = RangeVarGetRelid(((IndexStmt *) stmt)->relation, NoLock, true);
	if (!OidIsValid(relid) || ddl_relation_scope(relid) != DDL_CLUSTER)
		return false;
	return get_rel_relkind(relid) == RELKIND_RELATION ||
		   get_rel_relkind(relid) == RELKIND_MATVIEW ||
		   (((IndexStmt *) stmt)->relation->inh && sharded_shards(relid) != NIL);
}

static void look_for_name(void *arg)
{
	Build *b = arg;

	b->open = internal_read("SELECT FROM nodedb.index_builds WHERE schema = $1 AND name = $2",
							ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name)), 1);
}

/* Choose as PostgreSQL does, but also avoid the names of builds. `stmt` is analyzed. */
static char *choose_name(IndexStmt *stmt, const char *table, Oid schema, const char *label)
{
	List *columns = list_concat_copy(stmt->indexParams, stmt->indexIncludingParams);
	Build b = {.schema = get_namespace_name(schema)};

	for (int n = 0;; n++)
	{
		b.name = makeObjectName(table, ddl_index_name_columns(columns),
								n == 0 ? label : psprintf("%s%d", label, n));
		session_internal(look_for_name, &b);
		if (b.open == 0 && !OidIsValid(get_relname_relid(b.name, schema)))
			return b.name;
	}
}

/* A builder gets the tablespace as its default, so it does not report PostgreSQL's errors about it. */
static void check_tablespace(const char *name)
{
	Oid space = get_tablespace_oid(name, false);
	Datum may_create = DirectFunctionCall2(has_tablespace_privilege_id, ObjectIdGetDatum(space),
										   CStringGetTextDatum("CREATE"));

	if (space != MyDatabaseTableSpace && !DatumGetBool(may_create))
		aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_TABLESPACE, name);
	if (space == GLOBALTABLESPACE_OID)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("only shared relations can be placed in pg_global tablespace")));
}

static void refuse(IndexStmt *stmt, Oid relid)
{
	AclResult create =
		object_aclcheck(NamespaceRelationId, get_rel_namespace(relid), GetUserId(), ACL_CREATE);

	if (create != ACLCHECK_OK)
		aclcheck_error(create, OBJECT_SCHEMA, get_namespace_name(get_rel_namespace(relid)));
	if (stmt->tableSpace != NULL)
		check_tablespace(stmt->tableSpace);
	if (stmt->unique)
		(void) get_index_am_oid(stmt->accessMethod, false);
	/* The builders would find nothing wrong with it. Others are PostgreSQL's to name: a btree is what index_unique.c knows. */
	if (stmt->unique && strcmp(stmt->accessMethod, "btree") != 0)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("access method \"%s\" does not support unique indexes",
							   stmt->accessMethod)));
}

/* Who asks: node.incarnation.pid */
static char *session_name(int pid)
{
	return psprintf("%u.%u.%d", nodedb_shared->self, nodedb_shared->incarnation, pid);
}

static char *print_settings(List *pairs)
{
	Datum *texts = palloc(list_length(pairs) * sizeof(Datum));
	ListCell *lc;

	foreach (lc, pairs)
		texts[foreach_current_index(lc)] = CStringGetTextDatum(lfirst(lc));
	return OidOutputFunctionCall(F_ARRAY_OUT,
								 PointerGetDatum(construct_array(texts, list_length(pairs), TEXTOID,
																 -1, false, TYPALIGN_INT)));
}

/* The expressions and the predicate of an analyzed command. */
static List *expressions_of(const IndexStmt *analyzed)
{
	List *expressions = analyzed->whereClause != NULL ? list_make1(analyzed->whereClause) : NIL;
	ListCell *lc;

	foreach (lc, analyzed->indexParams)
		if (lfirst_node(IndexElem, lc)->expr != NULL)
			expressions = lappend(expressions, lfirst_node(IndexElem, lc)->expr);
	return expressions;
}

/* Whether a temporary table of this name hides another relation in the search path. */
static bool hides_relation(const char *name)
{
	ListCell *lc;

	foreach (lc, fetch_search_path(true))
		if (!isTempNamespace(lfirst_oid(lc)) && OidIsValid(get_relname_relid(name, lfirst_oid(lc))))
			return isTempNamespace(get_rel_namespace(RelnameGetRelid(name)));
	return false;
}

/* Functions can call each other, so this searches the code of all that are not built in. */
static bool is_named_in_function(const char *name)
{
	SysScanDesc scan = catalog_scan_all(ProcedureRelationId);
	bool found = false;
	HeapTuple row;

	while (!found && (row = systable_getnext(scan)) != NULL)
	{
		bool is_null;
		Datum code =
			heap_getattr(row, Anum_pg_proc_prosrc, RelationGetDescr(scan->heap_rel), &is_null);

		found = ((Form_pg_proc) GETSTRUCT(row))->oid >= FirstNormalObjectId &&
				strcasestr(TextDatumGetCString(code), name) != NULL;
	}
	catalog_scan_end(scan);
	return found;
}

/* All builders would read the hidden table, so no comparison of their keys would notice it. */
static void refuse_hidden_tables(void)
{
	Oid schema;
	Oid toast_schema;
	SysScanDesc scan;
	HeapTuple row;

	GetTempNamespaceState(&schema, &toast_schema);
	scan = catalog_scan_dependents(NamespaceRelationId, schema);
	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_depend *object = (Form_pg_depend) GETSTRUCT(row);

		if (object->classid == RelationRelationId && hides_relation(get_rel_name(object->objid)) &&
			is_named_in_function(get_rel_name(object->objid)))
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot build this index concurrently while temporary table "
								   "\"%s\" hides another table",
								   get_rel_name(object->objid)),
							errdetail("The index calls a function that could read it, but the "
									  "build runs in other processes."),
							errhint("Drop the temporary table, or use a new session.")));
	}
	catalog_scan_end(scan);
}

static void use_named_tablespace(const Build *b)
{
	if (b->tablespace != NULL)
		setting_save("default_tablespace", b->tablespace);
}

static void describe_settings(Build *b, bool evaluates, bool calls_user_code)
{
	int level;

	if (!cluster_runs_0_7())
		return;
	if (calls_user_code)
		refuse_hidden_tables();
	b->settings = print_settings(evaluates ? ddl_record_settings() : NIL);
	level = NewGUCNestLevel();
	use_named_tablespace(b);
	b->session = pstrdup(worker_session_describe(calls_user_code));
	AtEOXact_GUC(true, level);
}

static void announce_settings(const Build *b)
{
	internal_run(
		"INSERT INTO nodedb.index_builds (schema, name, node_id, table_name, command, "
		"search_path, session, state, message) VALUES ($1, $2, 0, '', $3, '', $4, 'settings', "
		"$5)",
		ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name), ARGUMENT_TEXT(b->settings),
				  ARGUMENT_TEXT(session_name(MyProcPid)), ARGUMENT_TEXT(b->session)));
}

static void refuse_as_busy(const Build *b)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
					errmsg("index \"%s\" is being built or removed by another session", b->name),
					errhint("See nodedb.index_builds.")));
}

/* IF NOT EXISTS must not rely on the index of a failed build, which is about to be dropped. */
static void refuse_if_being_removed(void *arg)
{
	const Build *b = arg;

	internal_read("SELECT FROM nodedb.index_builds WHERE schema = $1 AND name = $2 AND node_id = $3"
				  " AND state IN ('unwanted', 'failed')",
				  ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name),
							ARGUMENT_INT4(nodedb_shared->self)),
				  1);
	if (SPI_processed > 0)
		refuse_as_busy(b);
}

static void announce(void *arg)
{
	Build *b = arg;
	const Argument *arguments =
		ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name), ARGUMENT_TEXT(b->table),
				  ARGUMENT_TEXT(b->text), ARGUMENT_TEXT(b->search_path),
				  ARGUMENT_TEXT(session_name(MyProcPid)), ARGUMENT_TEXT(b->role));

	/* An absent node has kept its row. What it has built is the same index, so it may keep that too. */
	if (b->naming == NAME_ANNOUNCED)
		internal_run("DELETE FROM nodedb.index_builds WHERE schema = $1 AND name = $2 AND "
					 "session = $6 AND state = 'unwanted'",
					 arguments);
	/* Unlike internal_read(), this sees the deletion. */
	internal_run("SELECT FROM nodedb.index_builds WHERE schema = $1 AND name = $2", arguments);
	if (SPI_processed > 0)
		refuse_as_busy(b);
	internal_run("INSERT INTO nodedb.index_builds (schema, name, node_id, table_name, command, "
				 "search_path, session, state, message)"
				 " SELECT $1, $2, node_id, $3, $4, $5, $6, 'waiting', $7 FROM nodedb.nodes",
				 arguments);
	if (b->settings != NULL)
		announce_settings(b);
	row_applied = true;
}

static void announce_parts(void *arg)
{
	Build *b = arg;
	ListCell *lc;

	if (b->sharded && b->settings != NULL)
		announce_settings(b); /* claims the name of the table's own index */
	foreach (lc, b->parts)
		announce(lfirst(lc));
	HOLD_INTERRUPTS();
	STOP_EVENT("index-announced");
	RESUME_INTERRUPTS();
}

static Datum names_of_parts(const Build *b)
{
	Datum *names = palloc(list_length(b->parts) * sizeof(Datum));
	ListCell *lc;

	foreach (lc, b->parts)
		names[foreach_current_index(lc)] = CStringGetTextDatum(((Build *) lfirst(lc))->name);
	return PointerGetDatum(
		construct_array(names, list_length(b->parts), TEXTOID, -1, false, TYPALIGN_INT));
}

static void look(void *arg)
{
	Build *b = arg;
	bool isnull;
	char *failed;

	internal_read(
		"SELECT pg_catalog.count(*) FILTER (WHERE b.state <> 'unwanted'), pg_catalog.count(*) "
		"FILTER (WHERE b.state IN ('waiting', 'building') AND (n.connected AND b.node_id <> "
		"ALL ($3) OR n.is_self)),"
		" pg_catalog.min(coalesce(n.name, b.node_id::pg_catalog.text) || ': ' || b.message) "
		"FILTER (WHERE b.state = 'failed')"
		" FROM nodedb.index_builds b LEFT JOIN nodedb.nodes n ON n.node_id = b.node_id WHERE "
		"b.schema = $1 AND b.name = ANY ($2) AND b.node_id <> 0",
		ARGUMENTS(ARGUMENT_TEXT(b->schema), {TEXTARRAYOID, names_of_parts(b)},
				  {INT4ARRAYOID, wait_headway_still(&b->headway)}),
		1);
	b->gone = DatumGetInt64(internal_value(0, 1, &isnull)) == 0;
	b->open = DatumGetInt64(internal_value(0, 2, &isnull));
	failed = internal_text(0, 3);
	b->failed = failed == NULL ? NULL : MemoryContextStrdup(b->context, failed);
}

static void remove_rows(void *arg)
{
	Build *b = arg;

	internal_run("DELETE FROM nodedb.index_builds WHERE schema = $1 AND name = ANY ($2)",
				 ARGUMENTS(ARGUMENT_TEXT(b->schema), {TEXTARRAYOID, names_of_parts(b)}));
	if (b->sharded && !OidIsValid(b->key.table))
		internal_run(
			"DELETE FROM nodedb.index_builds WHERE schema = $1 AND name = $2 AND node_id = 0",
			ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name)));
}

/* The session's default isolation level is not meant for nodedb's own rows. */
static void begin(void)
{
	StartTransactionCommand();
	XactIsoLevel = XACT_READ_COMMITTED;
	PushActiveSnapshot(GetTransactionSnapshot());
}

static void commit(void)
{
	if (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommitTransactionCommand();
}

/* The guard aborts a transaction by canceling its statement, so geterrcode() would give 57014. */
static int caught_code(const Build *b)
{
	ErrorData *error;

	MemoryContextSwitchTo(b->context);
	error = CopyErrorData();
	(void) session_take_kick(error);
	return error->sqlerrcode;
}

/* The rows of a failed build would otherwise remain until the session ends. */
static bool is_worth_retrying(const Build *b, int code)
{
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_TO_CATEGORY(ERRCODE_T_R_SERIALIZATION_FAILURE) ||
		   (b->is_cleaning_up &&
			(code == ERRCODE_QUERY_CANCELED || code == ERRCODE_LOCK_NOT_AVAILABLE));
}

/*
 * Runs a query in a transaction of its own, and retries after a conflict. Each attempt adds an entry
 * to the log, and on a node that is stuck all of them conflict, so the pause grows.
 */
static void in_own_transaction(void (*run)(void *arg), Build *b)
{
	for (volatile long pause_ms = 0;; pause_ms = Min(2 * pause_ms + 1, RETRY_PAUSE_MAX_MS))
	{
		volatile bool done = true;

		PG_TRY();
		{
			CHECK_FOR_INTERRUPTS();
			begin();
			session_internal(run, b);
			commit();
		}
		PG_CATCH();
		{
			if (!is_worth_retrying(b, caught_code(b)))
				PG_RE_THROW();
			FlushErrorState();
			AbortCurrentTransaction();
			done = false;
		}
		PG_END_TRY();
		MemoryContextSwitchTo(b->context);
		if (done)
			return;
		pg_usleep(pause_ms * 1000);
	}
}

static void make_unwanted(void *arg)
{
	Build *b = arg;
	const Argument *arguments =
		ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(session_name(MyProcPid)));

	internal_run("UPDATE nodedb.index_builds SET state = 'unwanted' WHERE schema = $1 "
				 "AND session = $2 AND state <> 'unwanted'",
				 arguments);
	internal_run("DELETE FROM nodedb.index_builds WHERE schema = $1 AND session = $2"
				 " AND node_id = 0",
				 arguments);
	row_applied = true;
}

/* The index as this node has it, valid or not; InvalidOid: none, or one of another table. */
static Oid index_here(const Build *b)
{
	Oid schema = get_namespace_oid(b->schema, true);
	Oid index = OidIsValid(schema) ? get_relname_relid(b->name, schema) : InvalidOid;

	if (!OidIsValid(index) || get_rel_relkind(index) != RELKIND_INDEX ||
		IndexGetRelation(index, true) != get_relname_relid(b->table, schema))
		return InvalidOid;
	return index;
}

/* How a builder's waits for older transactions show among the cluster's waits. */
static LockSpec builder_wait(const Build *b)
{
	return (LockSpec){.table = writeset_relation_hash(b->schema, b->table),
					  .key = writeset_relation_hash(b->schema, b->name),
					  .mode = lock_shared_key_mode(ShareUpdateExclusiveLock)};
}

static bool is_wait_of_builder(const Build *b, const ShownWait *shown)
{
	ListCell *lc;

	foreach (lc, b->parts)
	{
		LockSpec spec = builder_wait(lfirst(lc));

		if (shown->wait.table == spec.table && shown->wait.key == spec.key)
			return true;
	}
	return false;
}

/* The builders wait in the session's stead, so its lock_timeout applies to them. */
static void check_lock_timeout(const Build *b)
{
	uint32 count;
	ShownWait *shown = lock_shown_waits(&count);

	for (uint32 i = 0; i < count; i++)
		if (is_wait_of_builder(b, &shown[i]) && shown[i].wait.age_ms >= (uint32) LockTimeout)
			ereport(
				ERROR,
				(errcode(ERRCODE_LOCK_NOT_AVAILABLE),
				 errmsg("canceling statement due to lock timeout"),
				 errdetail(
					 "The index build on node %u was waiting for the transaction of process %u.",
					 shown[i].wait.node, shown[i].blocker_pid),
				 errhint("The unfinished index will be dropped when that transaction ends.")));
}

/*
 * The deadlock detector does not know that the session waits for the builders, which may be working
 * on other indexes first. The session holds nothing meanwhile except its advisory locks.
 */
static void look_for_deadlock(void *arg)
{
	Build *b = arg;
	uint32 count;
	ShownWait *shown = lock_shown_waits(&count);
	uint64 rows = internal_read(
		"SELECT schema, name, node_id FROM nodedb.index_builds WHERE node_id IN ("
		"SELECT node_id FROM nodedb.index_builds WHERE schema = $1 AND name = ANY ($2)"
		" AND state IN ('waiting', 'building'))",
		ARGUMENTS(ARGUMENT_TEXT(b->schema), {TEXTARRAYOID, names_of_parts(b)}), 0);
	bool found = false;
	bool isnull;

	for (uint64 row = 0; row < rows; row++)
	{
		uint64 key = writeset_relation_hash(internal_text(row, 1), internal_text(row, 2));
		NdNodeId node = (NdNodeId) DatumGetInt32(internal_value(row, 3, &isnull));

		for (uint32 i = 0; i < count && !found; i++)
			found = shown[i].wait.node == node && shown[i].wait.key == key &&
					lock_shown_leads_to_own_lock(shown, count, i);
	}
	/* One collection of the nodes' waits is not atomic. */
	if (found && b->was_deadlocked)
		ereport(ERROR, (errcode(ERRCODE_T_R_DEADLOCK_DETECTED), errmsg("deadlock detected"),
						errdetail("The build of index \"%s\" was waiting for a transaction that "
								  "waits for an advisory lock of this session.",
								  b->name),
						errhint("Let other sessions use pg_try_advisory_lock().")));
	b->was_deadlocked = found;
}

static void wait_for_all(Build *b)
{
	TimestampTz checked = GetCurrentTimestamp();
	TimestampTz searched = checked;

	do
	{
		wait_headway(&b->headway, nodedb_commit_timeout);
		wait_headway_warn(&b->headway, "The node will build the index when it resumes.");
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
		begin();
		session_internal(look, b);
		if (LockTimeout > 0 &&
			TimestampDifferenceExceeds(checked, GetCurrentTimestamp(), LOCK_CHECK_MS))
		{
			check_lock_timeout(b);
			checked = GetCurrentTimestamp();
		}
		if (lock_sessions_holds() &&
			TimestampDifferenceExceeds(searched, GetCurrentTimestamp(), DeadlockTimeout))
		{
			session_internal(look_for_deadlock, b);
			searched = GetCurrentTimestamp();
		}
		commit();
	} while (b->open > 0 && b->failed == NULL && !b->gone);
	if (b->failed != NULL)
		ereport(ERROR,
				(errcode(worker_session_take_sqlstate(b->failed)),
				 errmsg("index \"%s\" could not be built on every node", b->name),
				 errdetail("Node %s", b->failed),
				 b->conclude != NULL
					 ? errhint("Some nodes may have the new keys already. Fix the cause, and "
							   "run REINDEX again.")
					 : errhint("The index will be dropped on all nodes. Check that node's "
							   "server log, and try again.")));
	if (b->gone)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the build of index \"%s\" was canceled by another process", b->name)));
}

static void look_for_rest(void *arg)
{
	Build *b = arg;

	internal_read(
		"SELECT FROM nodedb.index_builds b JOIN nodedb.nodes n ON n.node_id = b.node_id"
		" WHERE b.schema = $1 AND b.name = ANY ($2) AND (n.connected AND b.node_id <> ALL ($3) "
		"OR n.is_self)",
		ARGUMENTS(ARGUMENT_TEXT(b->schema), {TEXTARRAYOID, names_of_parts(b)},
				  {INT4ARRAYOID, wait_headway_still(&b->headway)}),
		1);
	b->open = SPI_processed;
}

/* Behind the error: who hears of it finds no index left, and may try again at once. A builder may have to wait for old transactions: no longer than for a commit. */
static void wait_until_dropped(Build *b)
{
	TimestampTz began = GetCurrentTimestamp();

	for (;;)
	{
		in_own_transaction(look_for_rest, b);
		if (b->open == 0 || QueryCancelPending || ProcDiePending ||
			TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			return;
		latch_wait(POLL_MS, PG_WAIT_EXTENSION);
	}
}

/* The drop may have to wait for old transactions, but its first step makes the index invalid. */
static void wait_until_invalid(Build *b)
{
	for (int i = 0; i < INVALID_POLLS && !QueryCancelPending && !ProcDiePending; i++)
	{
		bool is_valid = false;
		ListCell *lc;

		begin();
		foreach (lc, b->parts)
			is_valid |= is_valid_here(lfirst(lc));
		commit();
		if (!is_valid)
			return;
		latch_wait(POLL_MS, PG_WAIT_EXTENSION);
	}
}

static Oid table_here(const Build *b)
{
	return get_relname_relid(b->table, get_namespace_oid(b->schema, true));
}

/* Keeps the index from being dropped. Returns InvalidOid if the table is gone. */
static Oid lock_table_here(const Build *b)
{
	return RangeVarGetRelid(makeRangeVar(b->schema, b->table, -1), AccessShareLock, true);
}

/*
 * Reports most duplicates early, concurrently with writes and with nothing reserved. It waits like a
 * strong read, because a lagging replica may still have a duplicate whose deletion was acknowledged.
 */
static void look_for_duplicates(Build *b)
{
	ListCell *lc;

	foreach (lc, b->parts)
	{
		Oid index;

		begin();
		if (OidIsValid(index_here(lfirst(lc))))
			read_know(placement_group(table_here(lfirst(lc))));
		(void) lock_table_here(lfirst(lc));
		index = index_here(lfirst(lc)); /* it may have been dropped during the wait */
		if (OidIsValid(index) && !has_lost_name(lfirst(lc)))
			ddl_unique_look(index);
		commit();
		MemoryContextSwitchTo(b->context);
	}
}

/* The command for one table, not yet analyzed. The caller has called ddl_index_prepare_parsing(). */
static IndexStmt *parse_command(const Build *b)
{
	IndexStmt *stmt = castNode(IndexStmt, linitial_node(RawStmt, pg_parse_query(b->text))->stmt);

	stmt->idxname = b->name;
	stmt->unique = false; /* not yet: index_unique.c */
	stmt->tableSpace = NULL;
	stmt->relation->schemaname = b->schema;
	stmt->relation->relname = b->table;
	return stmt;
}

static bool is_remote(Oid table)
{
	return replicas_are_partial() && nodedb_relid_is_distributed(table) &&
		   replicas_group_is_remote(placement_group(table));
}

/*
 * A node that builds the index in step 3 does so with the settings of that command, which must
 * therefore be the session's. The text is canonical except for the settings that affect parsing.
 */
static void print_definitions(Build *b, Oid index)
{
	char *monetary = pstrdup(GetConfigOption("lc_monetary", false, false));
	int level;

	b->replayed = b->definition = MemoryContextStrdup(b->context, ddl_index_definition(index));
	if (!databases_are_supported())
		return;
	level = NewGUCNestLevel();
	(void) value_settings_begin(TEXT_ALL);
	setting_save("lc_monetary", monetary);
	b->replayed = MemoryContextStrdup(b->context, ddl_index_replay_command(index));
	AtEOXact_GUC(true, level);
}

/* Define the index on the empty table, only to print it. */
static bool try_definition(void *arg)
{
	Build *b = arg;
	int level = NewGUCNestLevel();
	Oid table = table_here(b);
	IndexStmt *stmt;

	ddl_index_prepare_parsing(b->text);
	stmt = transformIndexStmt(table, parse_command(b), b->text);
	AtEOXact_GUC(true, level);
	stmt->concurrent = stmt->if_not_exists = false;
	(void) pg_define_index(table, stmt);
	CommandCounterIncrement();
	print_definitions(b, index_here(b));
	return false;
}

static void find_remote_definition(void *build)
{
	(void) subtransaction_keep_if(try_definition, build);
}

static Oid find_namesake(const Build *b)
{
	AcceptInvalidationMessages();
	return get_relname_relid(b->name, get_namespace_oid(b->schema, true));
}

/*
 * A command that was still uncommitted when the build began may have taken its name. The builders
 * then mistake that index for their own. Builders of 0.6 do not mark their indexes, so this needs
 * all members to run 0.7, which is when b->settings is set.
 */
static bool has_lost_name(const Build *b)
{
	Oid namesake = find_namesake(b);

	return b->settings != NULL && b->conclude == NULL && OidIsValid(namesake) &&
		   !index_unshared_is_build(namesake);
}

/* run_build() catches this error. */
pg_noreturn static void raise_lost_name(const Build *b)
{
	ereport(ERROR,
			(errcode(ERRCODE_DUPLICATE_TABLE), errmsg("relation \"%s\" already exists", b->name)));
}

/* Make one table's index a part of the schema, and set b->definition. */
static void adopt_part(Build *b)
{
	const char *prefix = "CREATE INDEX ";

	/* A DROP TABLE may have been waiting for the builders. */
	Oid table = lock_table_here(b);
	Oid index = index_here(b);
	RowAccess empty = {0};

	if (has_lost_name(b))
		raise_lost_name(b);
	if (!OidIsValid(table) || (!OidIsValid(index) && !is_remote(table)))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("index \"%s\" was dropped while other nodes were building it", b->name)));
	if (OidIsValid(index))
		print_definitions(b, index);
	else
		row_access_run(&empty, find_remote_definition, b);
	UnlockRelationOid(table, AccessShareLock);
	if (strncmp(b->definition, prefix, strlen(prefix)) != 0)
		elog(ERROR, "nodedb: unexpected definition of an index: %s", b->definition);
	if (b->unique)
		ddl_becoming_unique = (DdlBecomingUnique){index, b->definition,
												  OidIsValid(index) ? InvalidOid : table, b->name};
	ddl_adopting = index;
	ddl_adopting_remote = !OidIsValid(index);
	index_unshared_adopted_definition = b->definition;
	ddl_run(psprintf("CREATE %sINDEX IF NOT EXISTS %s", b->unique ? "UNIQUE " : "",
					 b->replayed + strlen(prefix)));
	/* The command may have waited for one that has taken the name. */
	if (OidIsValid(index) && index_here(b) != index)
		raise_lost_name(b);
}

/* What follows the table's name in a definition. */
static const char *method_and_columns(const char *definition)
{
	bool quoted = false;

	for (;
		 *definition != '\0' && (quoted || strncmp(definition, " USING ", strlen(" USING ")) != 0);
		 definition++)
		quoted ^= *definition == '"';
	return definition;
}

static bool is_renamed(const Build *b)
{
	return OidIsValid(b->relid) && get_rel_name(b->relid) != NULL && table_here(b) != b->relid;
}

/* run_build() catches this error. */
static void refuse_if_renamed(const Build *b)
{
	if (is_renamed(b))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("table \"%s\" was changed concurrently", b->table)));
}

static bool await_maintenance_and_release(void *table)
{
	session_before_utility();
	if (cluster_runs_0_7())
		(void) table_locks_acquire(*(Oid *) table, ShareUpdateExclusiveLock, TABLE_LOCK_POLITE);
	return false;
}

/* Waits without a snapshot, which a REINDEX CONCURRENTLY of the table would wait for in turn. */
static void prepare_table_for_adoption(const Build *b)
{
	Oid table = table_here(b);

	if (!OidIsValid(table))
		return;
	PopActiveSnapshot();
	if (b->sharded || is_remote(table))
		sharded_lock_politely(table, ShareLock);
	else
		(void) subtransaction_keep_if(await_maintenance_and_release, &table);
	PushActiveSnapshot(GetTransactionSnapshot());
}

/* PostgreSQL attaches the shards' indexes instead of building new ones. */
static void create_parent_index(void *arg)
{
	Build *b = arg;
	const char *columns = method_and_columns(((Build *) linitial(b->parts))->replayed);

	if (OidIsValid(b->key.table))
	{
		b->key.columns = columns;
		global_index_create_pending(&b->key, b->name);
	}
	else
		ddl_run(psprintf("CREATE %sINDEX %s ON %s%s", b->unique ? "UNIQUE " : "",
						 quote_identifier(b->name), quote_qualified_identifier(b->schema, b->table),
						 columns));
}

/* Now it is a part of the schema. */
static void adopt(Build *b)
{
	int level;
	ListCell *lc;

	begin();
	refuse_if_renamed(b);
	STOP_EVENT("index-adopting");
	prepare_table_for_adoption(b);
	session_internal(remove_rows, b);
	/* that it is there already is no news to the client */
	level = NewGUCNestLevel();
	setting_save("client_min_messages", "warning");
	setting_save("escape_string_warning", "off");
	use_named_tablespace(b);
	foreach (lc, b->parts)
		adopt_part(lfirst(lc));
	/* An equal index that only this node has must not be chosen. A replay does not see those. */
	if (b->sharded)
		index_order_postpone(sharded_shards(table_here(b)), index_is_unshared, create_parent_index,
							 b);
	AtEOXact_GUC(true, level);
	refuse_if_renamed(b); /* the command may have waited for the rename */
	commit();
}

static void forget_adoption(void)
{
	ddl_becoming_unique = (DdlBecomingUnique){0};
	ddl_adopting = InvalidOid;
	ddl_adopting_remote = false;
	lock_waiting_set_yielding(false);
}

/*
 * The builders hold no lock any more, so other commands can conflict with this step where they would
 * wait on one server. Returns false if that has happened, and tries are left.
 *
 * The first TRIES give way in every deadlock, because this step can be repeated. A REINDEX
 * CONCURRENTLY cannot, and waits for this transaction once it has seen its snapshot or a lock.
 */
static bool try_to_adopt(Build *b, int tries)
{
	bool may_retry = tries < 2 * TRIES;
	volatile bool is_adopted = true;

	lock_waiting_set_yielding(tries <= TRIES);
	PG_TRY();
	{
		adopt(b);
		lock_waiting_set_yielding(false);
	}
	PG_CATCH();
	{
		if (!may_retry || (caught_code(b) != ERRCODE_T_R_SERIALIZATION_FAILURE &&
						   geterrcode() != ERRCODE_T_R_DEADLOCK_DETECTED))
			PG_RE_THROW();
		FlushErrorState();
		AbortCurrentTransaction();
		forget_adoption();
		is_adopted = false;
	}
	PG_END_TRY();
	MemoryContextSwitchTo(b->context);
	return is_adopted;
}

static void conclude_rebuild(Build *b)
{
	begin();
	ddl_adopting = index_here(b);
	if (OidIsValid(ddl_adopting))
		b->conclude(b->conclude_arg);
	session_internal(remove_rows, b);
	commit();
}

static bool has_part_named(const Build *b, const char *name)
{
	ListCell *lc;

	foreach (lc, b->parts)
		if (strcmp(((Build *) lfirst(lc))->name, name) == 0)
			return true;
	return false;
}

/* A sharded table gets one index for each shard. */
static void list_parts(Build *b, Oid relid, IndexStmt *analyzed)
{
	ListCell *lc;

	b->sharded = get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE;
	if (!b->sharded)
	{
		b->was_remote = is_remote(relid);
		b->parts = list_make1(b);
		return;
	}
	if (b->unique && !cluster_runs_0_7())
		sharded_check_unique_index(relid, analyzed);
	if (b->unique && sharded_missing_column(relid, analyzed) != NULL)
		b->key.table = relid;
	foreach (lc, sharded_shards(relid))
	{
		Build *part = palloc(sizeof(Build));

		*part = *b;
		part->unique = b->unique && !OidIsValid(b->key.table);
		part->table = get_rel_name(lfirst_oid(lc));
		part->was_remote = is_remote(lfirst_oid(lc));
		part->name = choose_name(analyzed, part->table, get_rel_namespace(relid), "idx");
		/* Truncation can make the names of two shards' indexes equal. */
		for (int n = list_length(b->parts);
			 has_part_named(b, part->name) || strcmp(part->name, b->name) == 0; n++)
			part->name =
				choose_name(analyzed, part->table, get_rel_namespace(relid), psprintf("idx%d", n));
		b->parts = lappend(b->parts, part);
	}
	if (b->parts == NIL)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("table \"%s\" was changed concurrently", b->table),
						errhint("Run the command again.")));
}

/* Another session's whole build may have passed since this one looked at the names. */
static void refuse_taken_names(const Build *b)
{
	ListCell *lc;

	foreach (lc, lappend(list_copy(b->parts), unconstify(Build *, b)))
		if (OidIsValid(find_namesake(lfirst(lc))))
			refuse_as_busy(lfirst(lc));
}

/* The builder skips a remote table, so this node lacks the index if it has got a replica since. */
static bool has_gained_replica(const Build *b)
{
	ListCell *lc;

	foreach (lc, b->parts)
	{
		const Build *part = lfirst(lc);
		Oid table = table_here(part);

		if (part->was_remote && OidIsValid(table) && !is_remote(table))
			return true;
	}
	return false;
}

static bool has_lost_any_name(const Build *b)
{
	ListCell *lc;

	foreach (lc, b->parts)
		if (has_lost_name(lfirst(lc)))
			return true;
	return has_lost_name(b);
}

/* Whether a rename, a lost name or a replica's move explains the error. */
static bool is_worth_restarting(Build *b, const ErrorData *error)
{
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);
	bool found;

	if (error->sqlerrcode != ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE &&
		error->sqlerrcode != ERRCODE_UNIQUE_VIOLATION &&
		category != ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION &&
		category != ERRCODE_INVALID_SCHEMA_NAME)
		return false;
	begin();
	if (has_lost_any_name(b))
		b->naming = NAME_LOST;
	found =
		b->naming == NAME_LOST || is_renamed(b) ||
		(error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && has_gained_replica(b));
	commit();
	return found;
}

/* Call this in PG_CATCH. Other sessions would wait for the rows until this one ends. */
pg_noreturn static void give_up_rows_and_rethrow(Build *b)
{
	ErrorData *error;

	MemoryContextSwitchTo(b->context);
	error = CopyErrorData();
	FlushErrorState();
	AbortCurrentTransaction();
	b->is_cleaning_up = true;
	in_own_transaction(make_unwanted, b);
	StartTransactionCommand(); /* the code that catches the error expects one */
	ReThrowError(error);
}

/* Step 1, which commits. Returns false if another session may have taken a name meanwhile. */
static bool try_to_announce(Build *b)
{
	if (b->naming == NAME_ANNOUNCED || b->conclude != NULL)
	{
		session_internal(announce_parts, b);
		commit();
		b->naming = NAME_ANNOUNCED;
		return true;
	}
	commit(); /* the portal's own transaction must not be aborted */
	PG_TRY();
	{
		begin();
		session_internal(announce_parts, b);
		refuse_taken_names(b);
		commit();
		b->naming = NAME_ANNOUNCED;
	}
	PG_CATCH();
	{
		int code = caught_code(b);

		if (code == ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN)
			give_up_rows_and_rethrow(b);
		if (code != ERRCODE_OBJECT_IN_USE && code != ERRCODE_UNIQUE_VIOLATION &&
			!is_worth_retrying(b, code))
			PG_RE_THROW();
		FlushErrorState();
		AbortCurrentTransaction();
	}
	PG_END_TRY();
	return b->naming == NAME_ANNOUNCED;
}

static void finish_global_key(Build *b)
{
	PG_TRY();
	{
		global_index_finish_pending(&b->key, b->name);
	}
	PG_CATCH();
	{
		give_up_rows_and_rethrow(b);
	}
	PG_END_TRY();
	b->is_cleaning_up = true;
	in_own_transaction(make_unwanted, b); /* only the row that claims the name is left */
}

/*
 * Step 3 commits in here, so that an error from another node makes the rows unwanted too. Returns
 * false if the name was taken, or if the build must restart and the nodes have dropped the index.
 */
static bool run_build(Build *b)
{
	MemoryContext context = b->context;
	volatile bool must_restart = false;

	if (!try_to_announce(b))
	{
		StartTransactionCommand();
		return false;
	}
	PG_TRY();
	{
		MemoryContextSwitchTo(context);
		wait_for_all(b);
		MemoryContextSwitchTo(context);
		STOP_EVENT("index-built");
		if (b->unique)
			look_for_duplicates(b);
		STOP_EVENT("index-looked");
		if (b->conclude != NULL)
			conclude_rebuild(b);
		else
			for (int tries = 1; !try_to_adopt(b, tries); tries++)
				CHECK_FOR_INTERRUPTS();
	}
	PG_CATCH();
	{
		ErrorData *error;

		forget_adoption();
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		(void) session_take_kick(error);
		FlushErrorState();
		AbortCurrentTransaction();
		/* Interrupts stay enabled, because the applier may need a row that this session has locked. */
		b->is_cleaning_up = true;
		PG_TRY();
		{
			in_own_transaction(make_unwanted, b);
			b->is_cleaning_up = false;
			must_restart = is_worth_restarting(b, error);
			if (error->sqlerrcode != ERRCODE_QUERY_CANCELED &&
				error->sqlerrcode != ERRCODE_ADMIN_SHUTDOWN &&
				error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
				wait_until_dropped(b);
			else if (b->conclude == NULL)
				wait_until_invalid(b);
		}
		PG_CATCH();
		{
			ErrorData *second;

			/* The lease worker sees to the rows of sessions that are gone. The client hears of the first error alone. */
			MemoryContextSwitchTo(context);
			second = CopyErrorData();
			FlushErrorState();
			AbortCurrentTransaction();
			second->elevel = LOG;
			ThrowErrorData(second);
		}
		PG_END_TRY();
		if (!must_restart)
		{
			StartTransactionCommand(); /* the code that catches the error expects one */
			MemoryContextSwitchTo(context);
			if (error->constraint_name != NULL && has_part_named(b, error->constraint_name))
				shard_errors_rename(error, &error->constraint_name, b->name);
			ReThrowError(error);
		}
	}
	PG_END_TRY();
	while (must_restart && b->open > 0)
	{
		wait_headway(&b->headway, nodedb_commit_timeout);
		wait_until_dropped(b);
	}
	if (!must_restart && OidIsValid(b->key.table))
		finish_global_key(b);
	StartTransactionCommand(); /* as PostgreSQL's own command leaves it, without a snapshot */
	return !must_restart;
}

/* Any build on the same shards counts too, because step 3 could try to attach its indexes. */
static void look_for_rival(void *arg)
{
	Build *b = arg;
	const char *shard = b->sharded ? ((Build *) linitial(b->parts))->table : NULL;
	bool isnull;

	internal_run(
		"SELECT coalesce(pg_catalog.max(CASE WHEN n.node_id IS NULL THEN 1"
		" WHEN b.state = 'unwanted' OR b.session = $4 THEN 2 ELSE 3 END), 0)"
		" FROM nodedb.index_builds b LEFT JOIN nodedb.nodes n ON (n.connected OR n.is_self)"
		" AND n.node_id = CASE b.state WHEN 'unwanted' THEN b.node_id"
		" ELSE pg_catalog.split_part(b.session, '.', 1)::int END"
		" WHERE b.schema = $1 AND (b.name = $2 OR b.table_name = $3)",
		ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name), ARGUMENT_TEXT_OR_NULL(shard),
				  ARGUMENT_TEXT(session_name(MyProcPid))));
	b->rival = DatumGetInt32(internal_value(0, 1, &isnull));
}

/*
 * On one server, the table's lock orders two builds. This wait has no transaction, because the other
 * build would wait for it. Returns true if it has waited, and is in a new transaction.
 */
static bool wait_for_rival(Build *b)
{
	TimestampTz began = GetCurrentTimestamp();

	session_internal(look_for_rival, b);
	if (b->rival < RIVAL_FAILED || (b->rival == RIVAL_FAILED && b->sharded))
		return false;
	commit();
	for (TimestampTz running = began; b->rival >= RIVAL_FAILED;)
	{
		TimestampTz now = GetCurrentTimestamp();

		if (LockTimeout > 0 && TimestampDifferenceExceeds(began, now, LockTimeout))
			ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
							errmsg("canceling statement due to lock timeout"),
							errdetail("Index \"%s\" was waiting for another build.", b->name),
							errhint("See nodedb.index_builds.")));
		if (b->rival == RIVAL_RUNNING)
			running = now;
		else if (TimestampDifferenceExceeds(running, now, nodedb_commit_timeout))
			refuse_as_busy(b);
		latch_sleep(POLL_MS, PG_WAIT_LOCK | LOCKTAG_OBJECT);
		check_applying();
		in_own_transaction(look_for_rival, b);
	}
	StartTransactionCommand();
	return true;
}

/* Returns false if the build must begin again. */
static bool build_under_current_names(Oid relid, IndexStmt *analyzed, char *text,
									  bool calls_user_code, Naming *naming)
{
	Oid schema = get_rel_namespace(relid);
	Build b = {.context = CurrentMemoryContext, .relid = relid, .naming = *naming};
	Oid namesake;
	bool is_done;

	b.schema = get_namespace_name(schema);
	b.table = get_rel_name(relid);
	if (b.table == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE),
						errmsg("relation \"%s\" does not exist", analyzed->relation->relname)));
	if (b.naming == NAME_OPEN)
		analyzed->idxname = choose_name(analyzed, b.table, schema, "idx");
	b.name = analyzed->idxname;
	b.text = ddl_index_command(relid, analyzed, b.name, text);
	if (compressed_default_method() == WIRE_METHOD_LZ4)
		b.text = psprintf("%s" LZ4_COMMENT, b.text);
	b.unique = analyzed->unique;
	b.tablespace = analyzed->tableSpace;
	b.search_path = rights_search_path();
	b.role = GetUserNameFromId(GetUserId(), false);
	namesake = find_namesake(&b);
	if (b.naming == NAME_GIVEN && (wait_for_rival(&b) || namesake != find_namesake(&b)))
		return false;
	if (b.rival == RIVAL_STALLED && (!OidIsValid(namesake) || index_unshared_is_build(namesake)))
		refuse_as_busy(&b);
	if (b.naming != NAME_OPEN && OidIsValid(namesake))
	{
		session_internal(refuse_if_being_removed, &b);
		ereport(analyzed->if_not_exists ? NOTICE : ERROR,
				(errcode(ERRCODE_DUPLICATE_TABLE),
				 errmsg("relation \"%s\" already exists%s", b.name,
						analyzed->if_not_exists ? ", skipping" : "")));
		return true;
	}
	describe_settings(&b, expressions_of(analyzed) != NIL, calls_user_code);
	list_parts(&b, relid, analyzed);
	if (b.sharded && wait_for_rival(&b))
		return false;
	is_done = run_build(&b);
	*naming = b.naming;
	return is_done;
}

Oid ddl_lock_for_concurrent_build(Node *stmt, bool toplevel)
{
	Oid relid;

	if (!is_concurrent_build(stmt))
		return InvalidOid;
	PreventCommandIfReadOnly("CREATE INDEX");
	PreventInTransactionBlock(toplevel, "CREATE INDEX CONCURRENTLY");
	major_upgrade_refuse_schema_change();
	session_before_utility();
	read_know_schema(); /* a lagging node may still have a dropped index of this name */
	relid = RangeVarGetRelidExtended(((IndexStmt *) stmt)->relation, AccessShareLock, 0,
									 RangeVarCallbackOwnsRelation, NULL);
	/* After the wait, the name can mean another kind of relation. */
	return is_concurrent_build(stmt) ? relid : InvalidOid;
}

void ddl_build_concurrently(IndexStmt *stmt, Oid relid, char *text)
{
	MemoryContext context =
		AllocSetContextCreate(PortalContext, "nodedb concurrent index", ALLOCSET_SMALL_SIZES);
	Naming naming = stmt->idxname != NULL ? NAME_GIVEN : NAME_OPEN;
	IndexStmt *analyzed;
	bool calls_user_code;

	refuse(stmt, relid);
	MemoryContextSwitchTo(context);
	/* This raises PostgreSQL's own errors before any node has begun. */
	analyzed = transformIndexStmt(relid, copyObject(stmt), text);
	calls_user_code = session_settings_creates_user_index(stmt);
	while (!build_under_current_names(relid, analyzed, text, calls_user_code, &naming))
	{
		EnsurePortalSnapshotExists();
		session_before_utility();
		LockRelationOid(relid, AccessShareLock);
		MemoryContextSwitchTo(context);
		if (naming == NAME_LOST)
			naming = stmt->idxname != NULL ? NAME_GIVEN : NAME_OPEN;
	}
	MemoryContextSwitchTo(CurTransactionContext);
}

void index_concurrent_rebuild(Oid index, void (*conclude)(void *arg), void *arg)
{
	MemoryContext context =
		AllocSetContextCreate(PortalContext, "nodedb concurrent index", ALLOCSET_SMALL_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);
	Build b = {.context = context, .conclude = conclude, .conclude_arg = arg};
	Relation rel;

	session_before_utility();
	major_upgrade_refuse_schema_change();
	LockRelationOid(IndexGetRelation(index, false), AccessShareLock);
	rel = index_open(index, AccessShareLock);
	b.schema = get_namespace_name(RelationGetNamespace(rel));
	b.table = get_rel_name(rel->rd_index->indrelid);
	b.name = pstrdup(RelationGetRelationName(rel));
	b.text = psprintf(REBUILD_PREFIX "%s%s", quote_qualified_identifier(b.schema, b.name),
					  compressed_default_method() == WIRE_METHOD_LZ4 ? LZ4_COMMENT : "");
	b.search_path = rights_search_path();
	b.role = GetUserNameFromId(GetUserId(), false);
	b.parts = list_make1(&b);
	describe_settings(&b, true, index_values_call_user_code(rel));
	index_close(rel, NoLock);
	(void) run_build(&b);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

/* ---- on a replica ---- */

static void look_at_own_row(void *arg)
{
	Build *b = arg;

	internal_read("SELECT FROM nodedb.index_builds WHERE schema = $1 AND name = $2 AND "
				  "node_id = $3 AND state = 'valid'",
				  ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name),
							ARGUMENT_INT4(nodedb_shared->self)),
				  1);
	b->open = SPI_processed == 0;
}

bool index_concurrent_is_rebuilt(Oid index)
{
	Build b = {.schema = get_namespace_name(get_rel_namespace(index)), .name = get_rel_name(index)};

	session_internal(look_at_own_row, &b);
	return b.open == 0;
}

void ddl_drop_unfinished(IndexStmt *stmt)
{
	Oid table = RangeVarGetRelid(stmt->relation, ShareLock, true); /* the builder gives way */
	Oid index =
		OidIsValid(table) ? get_relname_relid(stmt->idxname, get_rel_namespace(table)) : InvalidOid;
	HeapTuple tuple =
		OidIsValid(index) ? SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index)) : NULL;
	ObjectAddress object;
	bool unfinished;

	if (!HeapTupleIsValid(tuple))
		return;
	/* A partitioned index has no builder, and is invalid at the origin too. */
	unfinished = get_rel_relkind(index) == RELKIND_INDEX &&
				 !((Form_pg_index) GETSTRUCT(tuple))->indisvalid &&
				 ((Form_pg_index) GETSTRUCT(tuple))->indrelid == table;
	ReleaseSysCache(tuple);
	if (!unfinished)
		return;
	ObjectAddressSet(object, RelationRelationId, index);
	performDeletion(&object, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
	CommandCounterIncrement();
}

/* ---- the builder ---- */

static bool is_valid_here(const Build *b)
{
	Oid index = index_here(b);
	HeapTuple tuple;
	bool valid;

	if (!OidIsValid(index))
		return false;
	tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
	if (!HeapTupleIsValid(tuple))
		return false;
	valid = ((Form_pg_index) GETSTRUCT(tuple))->indisvalid;
	ReleaseSysCache(tuple);
	return valid;
}

/* Waits without a snapshot, which a REINDEX CONCURRENTLY that holds the table would wait for. */
static void begin_with_table(const Build *b)
{
	Oid table;

	StartTransactionCommand();
	XactIsoLevel = XACT_READ_COMMITTED;
	table = table_here(b);
	InvalidateCatalogSnapshot();
	if (OidIsValid(table))
		LockRelationOid(table, ShareUpdateExclusiveLock);
	PushActiveSnapshot(GetTransactionSnapshot());
}

/*
 * Only when it is not valid, unless it is unwanted. The table's lock keeps the applier from making it meanwhile. CONCURRENTLY: a process that waits for ACCESS EXCLUSIVE
 * stands in the way of the applier, and waits for writers who wait for the applier.
 */
static void drop_here(const Build *b, bool unwanted)
{
	ObjectAddress index;

	begin_with_table(b);
	ObjectAddressSet(index, RelationRelationId, index_here(b));
	MemoryContextSwitchTo(b->context); /* the deletion commits and starts transactions */
	/* A replicated command may have taken the name. Builders of 0.6 leave no mark. */
	unwanted &= index_unshared_is_build(index.objectId) || !cluster_runs_0_7();
	if (OidIsValid(index.objectId) && (unwanted || !is_valid_here(b)))
	{
		ObjectAddresses *objects = new_object_addresses();

		/* Not performDeletion(), which takes ACCESS EXCLUSIVE whatever its flags say. */
		add_exact_object_address(&index, objects);
		performMultipleDeletions(objects, DROP_RESTRICT, PERFORM_DELETION_CONCURRENTLY);
	}
	commit();
}

static bool is_rebuild(const Build *b)
{
	return strncmp(b->text, REBUILD_PREFIX, strlen(REBUILD_PREFIX)) == 0;
}

/* Drop what an attempt has left. A rebuild leaves invalid indexes of other names, and keeps its own. */
static void clean_up(const Build *b, bool unwanted)
{
	const char *const suffixes[] = {"ccnew", "ccold"};

	if (!is_rebuild(b))
		drop_here(b, unwanted);
	for (int i = 0; is_rebuild(b) && i < lengthof(suffixes); i++)
	{
		Build leftover = *b;

		MemoryContextSwitchTo(b->context);
		leftover.name = makeObjectName(b->name, NULL, suffixes[i]);
		drop_here(&leftover, false);
	}
	MemoryContextSwitchTo(b->context);
}

static void look_whether_wanted(void *arg)
{
	Build *b = arg;

	b->gone = internal_read("SELECT FROM nodedb.index_builds WHERE schema = $1 AND name = $2 AND "
							"node_id = $3 AND state <> 'unwanted'",
							ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name),
									  ARGUMENT_INT4(nodedb_shared->self)),
							1) == 0;
}

/* Drop the unwanted indexes that their rows no longer identify, because something was renamed. */
static void drop_strays(MemoryContext context)
{
	List *strays = NIL;
	ListCell *lc;

	begin();
	MemoryContextSwitchTo(context);
	foreach (lc, index_unshared_builds())
	{
		Build *b = palloc0(sizeof(Build));

		b->context = context;
		b->schema = get_namespace_name(get_rel_namespace(lfirst_oid(lc)));
		b->table = get_rel_name(IndexGetRelation(lfirst_oid(lc), true));
		b->name = get_rel_name(lfirst_oid(lc));
		if (b->schema != NULL && b->table != NULL && b->name != NULL)
			session_internal(look_whether_wanted, b);
		MemoryContextSwitchTo(context);
		if (b->gone)
			strays = lappend(strays, b);
	}
	commit();
	foreach (lc, strays)
		drop_here(lfirst(lc), true);
	MemoryContextSwitchTo(context);
}

/* What names mean to the requesting role, and with its rights; what PostgreSQL evaluates behind that it evaluates as the table's owner. */
static IndexStmt *analyze(const Build *b, IndexStmt *stmt)
{
	Oid relid = RangeVarGetRelid(stmt->relation, ShareUpdateExclusiveLock, false);
	Oid role = b->role == NULL ? InvalidOid : get_role_oid(b->role, true);
	FormData_pg_class form;
	Rights builder;

	if (!nodedb_pg_class(relid, &form))
		elog(ERROR, "cache lookup failed for relation %u", relid);
	builder = rights_of_role(OidIsValid(role) ? role : form.relowner, NULL);
	MemoryContextSwitchTo(b->context);
	stmt = transformIndexStmt(relid, stmt, b->text);
	rights_back(&builder);
	return stmt;
}

/* These decide what the command means, so an invalid value is an error. */
static void use_settings(char *literal)
{
	Datum array = OidInputFunctionCall(F_ARRAY_IN, literal, TEXTOID, -1);
	Datum *texts;
	int count;

	deconstruct_array(DatumGetArrayTypeP(array), TEXTOID, -1, false, TYPALIGN_INT, &texts, NULL,
					  &count);
	for (int i = 0; i + 1 < count; i += 2)
	{
		char *name = TextDatumGetCString(texts[i]);

		/* build_here() sets these two for builds of all versions. */
		if (strcmp(name, "search_path") != 0 && strcmp(name, "default_toast_compression") != 0)
			SetConfigOption(name, TextDatumGetCString(texts[i + 1]), PGC_SUSET, PGC_S_SESSION);
	}
}

/* A digest needs a build that is not parallel (index_digest.c). */
static void digest_next_build(bool calls_user_code)
{
	index_digest_enable(true);
	SetConfigOption("max_parallel_maintenance_workers", calls_user_code ? "0" : NULL, PGC_SUSET,
					PGC_S_SESSION);
}

/* Both of these commit and start transactions. */
static void create_index(const Build *b)
{
	int level = NewGUCNestLevel();
	IndexStmt *stmt;

	ddl_index_prepare_parsing(b->text);
	stmt = analyze(b, parse_command(b));
	AtEOXact_GUC(true, level);
	digest_next_build(index_values_find_user_code((Node *) expressions_of(stmt), NULL));
	(void) pg_define_index(RangeVarGetRelid(stmt->relation, NoLock, false), stmt);
	/* This transaction makes the index valid, which must not happen after the command has failed. */
	PushActiveSnapshot(GetTransactionSnapshot());
	session_internal(refuse_if_being_removed, unconstify(Build *, b));
	PopActiveSnapshot();
}

static void rebuild_index(const Build *b)
{
	ReindexStmt *stmt =
		castNode(ReindexStmt, linitial_node(RawStmt, pg_parse_query(b->text))->stmt);
	Relation index = relation_openrv(stmt->relation, AccessShareLock);

	digest_next_build(index->rd_index != NULL && index_values_call_user_code(index));
	relation_close(index, AccessShareLock);
	index_references_lock(stmt);
	ExecReindex(make_parsestate(NULL), stmt, true);
	index_references_unlock();
}

static void build_here(const Build *b)
{
	SetConfigOption("search_path", b->search_path, PGC_SUSET, PGC_S_SESSION);
	SetConfigOption("default_toast_compression",
					compressed_has_lz4 && pg_str_endswith(b->text, LZ4_COMMENT) ? "lz4" : "pglz",
					PGC_SUSET, PGC_S_SESSION);
	if (is_rebuild(b))
		begin(); /* rebuild_index() has its own order of locks */
	else
		begin_with_table(b);
	MemoryContextSwitchTo(b->context);
	if (b->settings != NULL)
		use_settings(b->settings);
	/* As without CONCURRENTLY, the session chooses the tablespace for its own node only. */
	if (b->is_foreign)
		SetConfigOption("default_tablespace", NULL, PGC_SUSET, PGC_S_SESSION);
	if (is_rebuild(b))
		rebuild_index(b);
	else
		create_index(b);
	commit();
}

static char *column(const Build *b, int n)
{
	char *value = internal_text(0, n);

	return value == NULL ? NULL : MemoryContextStrdup(b->context, value);
}

#define OF_SETTINGS_ROW                                                                            \
	" FROM nodedb.index_builds s WHERE s.schema = b.schema AND s.name = b.name AND s.node_id = 0"

static void take_next(void *arg)
{
	Build *b = arg;

	b->name = NULL;
	internal_run(
		"UPDATE nodedb.index_builds b SET state = CASE state WHEN 'unwanted' THEN state ELSE "
		"'building' END"
		" WHERE (schema, name, node_id) IN (SELECT schema, name, node_id FROM "
		"nodedb.index_builds"
		" WHERE node_id = $1 AND state IN ('waiting', 'building', 'unwanted') ORDER BY state = "
		"'unwanted', schema, name LIMIT 1)"
		" RETURNING schema, name, table_name, command, search_path, state, message,"
		" (SELECT s.command" OF_SETTINGS_ROW "), (SELECT s.message" OF_SETTINGS_ROW "),"
		" session NOT LIKE node_id || '.%'",
		ARGUMENTS(ARGUMENT_INT4(nodedb_shared->self)));
	if (SPI_processed == 0)
		return;
	b->schema = column(b, 1);
	b->name = column(b, 2);
	b->table = column(b, 3);
	b->text = column(b, 4);
	b->search_path = column(b, 5);
	b->gone = strcmp(column(b, 6), "unwanted") == 0;
	b->role = column(b, 7);
	b->settings = column(b, 8);
	b->session = column(b, 9);
	b->is_foreign = strcmp(column(b, 10), "t") == 0;
}

static void note_end(void *arg)
{
	Build *b = arg;

	internal_run("UPDATE nodedb.index_builds SET state = CASE WHEN $4 IS NULL THEN "
				 "'valid' ELSE 'failed' END, message = $4"
				 " WHERE schema = $1 AND name = $2 AND node_id = $3 AND (state = "
				 "'building' OR state = 'waiting' AND $4 IS NOT NULL)",
				 ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name),
						   ARGUMENT_INT4(nodedb_shared->self), ARGUMENT_TEXT_OR_NULL(b->failed)));
}

static void remove_own_row(void *arg)
{
	Build *b = arg;

	internal_run("DELETE FROM nodedb.index_builds WHERE schema = $1 AND name = $2 AND "
				 "node_id = $3 AND state = 'unwanted'",
				 ARGUMENTS(ARGUMENT_TEXT(b->schema), ARGUMENT_TEXT(b->name),
						   ARGUMENT_INT4(nodedb_shared->self)));
}

/* Try once, and put any error into b->failed. The next try, or the row becoming unwanted, drops what a failure leaves. */
static void try_build(Build *b)
{
	LockSpec spec = builder_wait(b);

	lock_waiting_note_row(&spec);
	b->failed = NULL;
	PG_TRY();
	{
		bool done;

		begin();
		worker_session_adopt(b->session);
		done = (!is_rebuild(b) && is_valid_here(b)) || is_remote(table_here(b));
		commit();
		MemoryContextSwitchTo(b->context);
		if (!done)
		{
			clean_up(b, false);
			build_here(b);
		}
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(b->context);
		error = CopyErrorData();
		EmitErrorReport();
		FlushErrorState();
		AbortCurrentTransaction();
		MemoryContextSwitchTo(b->context);
		b->failed = worker_session_failure(error);
		b->code = error->sqlerrcode;
	}
	PG_END_TRY();
	worker_session_forget();
	MemoryContextSwitchTo(b->context);
}

/*
 * A process cannot forget a custom setting, so it builds with one set of settings only. Returns
 * false if this build needs a new builder.
 */
static bool claim_settings(const Build *b)
{
	static char *in_use = NULL;
	char *wanted = b->settings == NULL ? NULL : psprintf("%s%s", b->settings, b->session);

	if (in_use != NULL)
		return wanted != NULL && strcmp(wanted, in_use) == 0;
	if (wanted != NULL)
		in_use = MemoryContextStrdup(TopMemoryContext, wanted);
	return true;
}

void nodedb_index_builder_main(Oid database, MemoryContext context)
{
	Build b = {.context = context};

	index_unshared_in_builder = true;
	for (;;)
	{
		MemoryContextReset(b.context);
		MemoryContextSwitchTo(b.context);
		in_own_transaction(take_next, &b);
		if (b.name == NULL)
			break;
		pgstat_report_activity(STATE_RUNNING, b.text);
		if (b.gone)
		{
			clean_up(&b, true);
			drop_strays(b.context);
			in_own_transaction(remove_own_row, &b);
			continue;
		}
		if (!claim_settings(&b))
			break;
		for (int tries = 0;
			 tries == 0 || (b.failed != NULL && tries < TRIES &&
							!WORKER_SESSION_HIT_LIMIT(b.code) && b.code != ERRCODE_OBJECT_IN_USE);
			 tries++)
		{
			/* Leave the other command time to get the table, which it may only poll for. */
			if (tries > 0 && b.code == ERRCODE_T_R_DEADLOCK_DETECTED)
				background_sleep(tries * DEADLOCK_PAUSE_MS);
			try_build(&b);
		}
		in_own_transaction(note_end, &b);
	}
}

/* ---- starting it: the lease worker ---- */

#define DROP_AGAIN_MS 60000

/* The row that the builder takes next. */
typedef struct Work
{
	char *job; /* identifies the row and its purpose; NULL: there is no work */
	bool is_drop;
	bool has_rows; /* of any node */
	Build build;
} Work;

static void look_for_work(void *arg)
{
	Work *work = arg;
	const Argument *arguments = ARGUMENTS(
		ARGUMENT_INT4(nodedb_shared->self),
		ARGUMENT_TEXT(psprintf("%u.%u.", nodedb_shared->self, nodedb_shared->incarnation)));

	internal_read("SELECT FROM nodedb.index_builds", NULL, 1);
	work->has_rows = SPI_processed > 0;
	/* Sessions of this node that are gone, of this life or an earlier one; and those of nodes that left the cluster. And rows that nobody will see to. */
	internal_run(
		psprintf("UPDATE nodedb.index_builds SET state = 'unwanted' WHERE state <> 'unwanted' AND"
				 " (%s OR pg_catalog.split_part(session, '.', 1)::int = $1 AND"
				 " session NOT IN (SELECT $2 || pid FROM pg_catalog.pg_stat_activity))",
				 nodedb_sql_has_left("pg_catalog.split_part(session, '.', 1)::int")),
		arguments);
	internal_run(psprintf("DELETE FROM nodedb.index_builds WHERE CASE node_id WHEN 0 "
						  "THEN state = 'unwanted' ELSE %s END",
						  nodedb_sql_has_left("node_id")),
				 NULL);
	internal_run(
		"SELECT schema, name, state = 'unwanted', ROW(schema, name, session, command, state = "
		"'unwanted') FROM nodedb.index_builds"
		" WHERE node_id = $1 AND state IN ('waiting', 'building', 'unwanted') ORDER BY 3, 1, 2 "
		"LIMIT 1",
		arguments);
	if (SPI_processed == 0)
		return;
	work->build.schema = column(&work->build, 1);
	work->build.name = column(&work->build, 2);
	work->is_drop = column(&work->build, 3)[0] == 't';
	work->job = column(&work->build, 4);
}

/* Report a failure for a builder that cannot do so itself. */
static void fail_build(Build *b, char *message)
{
	b->failed = message;
	session_internal(note_end, b);
}

static void disown_builds(void *arg)
{
	internal_run("DELETE FROM nodedb.index_builds b WHERE node_id = 0 OR node_id > (SELECT"
				 " min(node_id) FROM nodedb.index_builds o"
				 " WHERE o.schema = b.schema AND o.name = b.name AND o.node_id > 0)",
				 NULL);
	internal_run("UPDATE nodedb.index_builds SET node_id = 1, state = 'unwanted'", NULL);
}

void ddl_abandon_builds(void *unused)
{
	if (!OidIsValid(nodedb_am_oid()))
		return;
	apply_active = true;
	session_internal(disown_builds, NULL);
	ForceSyncCommit();
}

/* In a transaction. True: there is no work left for a builder. */
bool ddl_start_builder(void)
{
	static BackgroundWorkerHandle *running = NULL;
	static Restarts restarts;
	static TimestampTz started = 0;
	static TimestampTz no_worker_since = 0;
	Work work = {.build.context = CurrentMemoryContext};
	TimestampTz now = GetCurrentTimestamp();
	char *exhausted;

	session_internal(look_for_work, &work);
	if (work.job == NULL)
	{
		restarts = (Restarts){0};
		no_worker_since = 0;
		/* Other builds wait for the rows of a session that is gone, so keep looking. */
		return !work.has_rows;
	}
	if (worker_is_running(&running) || worker_is_connected(WORKER_INDEX_BUILDER))
		return false; /* it may have looked before this row came: look again */
	exhausted = restarts_exhausted(&restarts, work.job, worker_rows[WORKER_INDEX_BUILDER].name);
	if (exhausted != NULL && !work.is_drop)
		fail_build(&work.build, exhausted);
	/* No client waits for a drop, and the index must go, so a drop is only slowed down. */
	if (exhausted != NULL &&
		(!work.is_drop || !TimestampDifferenceExceeds(started, now, DROP_AGAIN_MS)))
		return false;
	if (worker_start(WORKER_INDEX_BUILDER, databases_current_id(), &running))
	{
		restarts_count(&restarts, work.job);
		started = now;
		no_worker_since = 0;
	}
	else if (no_worker_since == 0)
	{
		no_worker_since = now;
		ereport(LOG, (errmsg("nodedb: no background worker is free to build an index"),
					  errhint("Increase max_worker_processes.")));
	}
	else if (!work.is_drop &&
			 TimestampDifferenceExceeds(no_worker_since, now, nodedb_commit_timeout))
		fail_build(&work.build, "no background worker is free (max_worker_processes)");
	return false;
}
