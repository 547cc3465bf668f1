/*
 * ddl_internal.h: what the files of ddl/ share: one command on its way from the hook to the log, and back on a replica.
 */
#ifndef NODEDB_DDL_INTERNAL_H
#define NODEDB_DDL_INTERNAL_H

#include "nodedb.h"
#include "scope.h"

#include "catalog/objectaddress.h"
#include "core/wire/entry.h"
#include "lib/stringinfo.h"
#include "nodes/parsenodes.h"
#include "nodes/pg_list.h"
#include "executor/execdesc.h"
#include "storage/lock.h"
#include "tcop/utility.h"

typedef struct DdlCommand
{
	Node	   *stmt;
	const char *source;			/* query string that holds it */
	const struct UtilityCall *call;	/* that runs it */
	bool		fresh;			/* the catalogs are as new as the reservation */
	bool		confined;		/* it runs without the schema lock (confined.h) */
	bool		in_block;		/* it has begun in a transaction block or a subtransaction */

	/* classify.c */
	DdlScope	scope;
	bool		retry_fresh;	/* the answer may be due to catalogs that lag behind: reserve, then ask again */
	List	   *relations;		/* oids of replicated relations that it locks: reserved before it runs */
	List	   *as_named;		/* the same in the order in which the command locks them; may repeat one */
	List	   *named;			/* ObjectAddress *: existing objects that it names */
	List	   *named_indexes;	/* oids of indexes that it names, for which `named` may have only the table */
	List	   *checked;		/* those among `relations` on which PostgreSQL requires a privilege */
	List	   *only_referenced;	/* those among them that it locks only for the sake of a foreign key */
	List	   *only_parents;	/* parents that it locks only in SHARE UPDATE EXCLUSIVE mode, to add or remove a child */
	List	   *dependents;		/* while it is classified: those that lose something with a dropped object */
	List	   *partners;		/* likewise: the other tables of a parent's foreign keys */
	bool		polite;			/* it locks tables that PostgreSQL may not lock, so clients pass while it waits */
	bool		concurrently;	/* DROP INDEX CONCURRENTLY */
	bool		fills;			/* CREATE MATERIALIZED VIEW ... WITH DATA */
	TupleDesc	columns;		/* of CREATE TABLE AS or CREATE MATERIALIZED VIEW, before planning */
	bool		found_node;
	bool		found_cluster;
	char	   *text;			/* what travels instead of the command's own text; NULL = its own */

	Oid			adopted;		/* index_named.c: an index that was there */
	bool		adopts_remote;	/* it creates an index that the table's replicas have already built */

	/* touched.c, while it runs */
	List	   *created;		/* ObjectAddress * */
	List	   *altered;		/* likewise, of what was there before */
	List	   *dropped;		/* ObjectAddress * */

	/* rewrite.c */
	List	   *rewritten;		/* oids of tables whose rows travel behind the command */
	List	   *changed_tables; /* oids of tables that it may rewrite, including partitioned ones */
	List	   *changed_columns;	/* names of their columns that may get new values */
	List	   *added_columns;	/* names of the new ones */

	/* results.c */
	List	   *results;		/* DdlResult *: they are part of its record */
	List	   *constants;		/* those among them that the origin uses too */
} DdlCommand;

/* The key that every schema change has. schema_keys.h defines its modes. */
extern uint64 ddl_global_key(void);

/* ---- queue.c: before a reservation ---- */
/* Wait for this node's earlier writers of these tables, and for its other schema changes in this database; until the transaction's end those wait for us. */
extern void ddl_queue(DdlCommand *c, List *relids);
/* The same without waiting for other schema changes. Returns false if one is open. */
extern bool ddl_try_queue(DdlCommand *c, List *relids);
/* Until sessions of this node that hold a lock on it that this mode conflicts with have ended their transactions; nothing is locked. */
extern void ddl_wait_for_holders(Oid relid, LOCKMODE mode);
/*
 * False: the user has no right to any of its tables, so that it will be refused, and nobody has to wait or lose for it before. One right to one of them is
 * enough: rights to a parent hold for its partitions.
 */
extern bool ddl_may_reserve(DdlCommand *c);
/* Whether the user may drop the object, and so lock what depends on it. */
extern bool ddl_owns_object(const ObjectAddress *object);
/* An upper bound for its locks. ddl_relation_lock_mode() refines it. */
extern LOCKMODE ddl_lock_mode(Node *stmt);

/* ---- hook.c ---- */
/* A schema change of our own, one statement, in the transaction at hand, through the log. */
extern void ddl_run(const char *text);
/* The same for a part of another command. It fires no event triggers. */
extern void ddl_run_unreported(const char *text);

/* ---- subscription.c ---- */
/* After a command of this node, whatever it was. */
extern void ddl_subscription_changed(Node *stmt);

/* ---- place.c: data groups of tables ---- */
/* Is it a label that gives a table its group? */
extern bool ddl_is_placement(SecLabelStmt *stmt);
/* Does this command give a table its group, or a new one? At the origin. */
extern bool ddl_places(Node *stmt);
/* Before it runs, at the origin and on replicas. */
extern void ddl_placement_lock(SecLabelStmt *stmt);
/* After CREATE TABLE, at the origin: new tables get their group, if it is not the first, by a record of its own. */
extern void ddl_placement_of_new(DdlCommand *c);
extern void ddl_labels_register(const SecLabelStmt *stmt);

/* ---- shard_call.c: CALL nodedb.shard_table(), the command of shards/ ---- */
/* Oids of the tables that it locks; NIL: it is not here (yet). */
extern List *ddl_sharding_tables(CallStmt *stmt);
/* Whether the transaction's lock on that one of those tables is strong enough to shard `relid`. */
extern bool ddl_sharding_keeps_lock(Oid relid, Oid table);
/* The table that it shards, or InvalidOid. */
extern Oid	ddl_sharded_table(CallStmt *stmt);
/* The table, and what foreign keys of its partitions lock: both tables of each; those that refer to it before it, as their writers lock them. */
extern List *ddl_sharding_locks(Oid relid);

/* ---- classify.c: whom a command concerns, and what it locks ---- */
extern void ddl_classify(DdlCommand *c);
extern bool ddl_is_relation_kind(ObjectType type);
/* Would CREATE TABLE of this name with this access method (NULL: the default) make a replicated table? */
extern DdlScope ddl_create_scope(RangeVar *rel, const char *access_method);

/* ---- publication.c ---- */
/* CREATE and ALTER PUBLICATION; whom the one concerns that is altered. */
extern void ddl_classify_publication(DdlCommand *c, DdlScope publication);

/* ---- extension.c: CREATE and ALTER EXTENSION ---- */
extern const char *ddl_extension_name(Node *stmt);
/* What travels: the version that this node takes, said by name; NULL: the command's own text. */
extern char *ddl_extension_text(Node *stmt);
/* Is it, and what it requires, installed on every node? ereports, naming the node that lacks it. */
extern void ddl_extension_check(Node *stmt);
/* Is it an update of nodedb to a version that this node has left behind? */
extern bool ddl_extension_is_newer(AlterExtensionStmt *stmt);
/* Whether the extension has the wanted version already, so that no script will run. */
extern bool ddl_extension_is_current(AlterExtensionStmt *stmt, Oid extension);
extern bool ddl_attaches_partition(const Node *stmt);
extern bool ddl_is_extension(Node *stmt);
/* The same, for an extension other than nodedb. */
extern bool ddl_is_other_extension(Node *stmt);

/* ---- extension_tables.c: the tables of an extension are distributed on all nodes, or on none ---- */
/* The access method of what ALTER EXTENSION makes; NULL: that of the session. */
extern const char *ddl_extension_method(Node *stmt);
/* The OIDs of the extension's permanent relations of this kind. */
extern List *ddl_extension_relations(Oid extension, char relkind);
/* After its script ran, on every node. */
extern void ddl_extension_made(Node *stmt);
/* Before CREATE EXTENSION IF NOT EXISTS, on every node: one that was made by hand, with local tables, goes; ereports if these were used. */
extern void ddl_extension_make_room(const char *name);

/* ---- index_concurrent.c: CREATE INDEX CONCURRENTLY ---- */
/* Returns the locked table if the command is CREATE INDEX CONCURRENTLY on a replicated one, or else InvalidOid. */
extern Oid	ddl_lock_for_concurrent_build(Node *stmt, bool toplevel);
/* Returns in a transaction of its own; text lives in the portal's context. */
extern void ddl_build_concurrently(IndexStmt *stmt, Oid relid, char *text);
/* On a replica, before CREATE INDEX IF NOT EXISTS: an index of that name that this node's builder is not done with goes. */
extern void ddl_drop_unfinished(IndexStmt *stmt);

/* ---- index_unique.c: the index that CREATE UNIQUE INDEX CONCURRENTLY has built becomes unique ---- */
/* 23505 when two live rows have one value. */
extern void ddl_unique_look(Oid index);
/* Whose CREATE UNIQUE INDEX IF NOT EXISTS the session is about to run. */
typedef struct DdlBecomingUnique
{
	Oid			index;			/* InvalidOid: none */
	const char *definition;		/* that the command's text was made of */
	Oid			remote_table;	/* instead of `index`, if only the table's replicas have built it */
	const char *name;			/* of that index */
} DdlBecomingUnique;

extern DdlBecomingUnique ddl_becoming_unique;
/* For that one, with the table reserved, before the command's record: looks, records, marks. */
extern void ddl_unique_begin(void);
struct DdlRecord;
extern void ddl_unique_apply(const struct DdlRecord *r);

/* ---- index_named.c: indexes whose values all writers name ---- */
/* The index that the nodes have built, whose CREATE INDEX IF NOT EXISTS the session is about to run; InvalidOid: none. */
extern Oid	ddl_adopting;
/* The same for a remote table, whose index this node has not built. */
extern bool ddl_adopting_remote;
/* After it ran, at the origin: those that the command made, or adopted. */
extern void ddl_name_values(DdlCommand *c);
extern void ddl_named_apply(const struct DdlRecord *r);

/* ---- refuse.c: what is not replicated, or must not be done by one node ---- */
extern void ddl_refuse_alter_table(DdlCommand *c, AlterTableStmt *stmt, Oid relid);
/* replicate_ddl is off: what one node alone must not do to distributed tables. */
extern void ddl_refuse_alone(DdlCommand *c);
pg_noreturn extern void ddl_refuse_mixed(const char *what);

/* ---- rewrite.c: ALTER TABLE whose values differ from node to node ---- */
/* Just before it runs, with everything reserved: adds its results, and finds the tables whose rows must travel (c->rewritten). */
extern void ddl_rewrite_look(DdlCommand *c);
/* Raise an error if an analyzed expression uses a node-local object. */
extern void ddl_refuse_local_objects(Node *expression);
/* After it ran: the cluster continues the new sequences with which PostgreSQL has filled a column. */
extern void ddl_adopt_new_sequences(DdlCommand *c);
/* For a command with c->rewritten, after it ran. */
extern void ddl_rewrite_finish(DdlCommand *c);
/* Record that replicas empty these tables, and gather their remote rows. Call this before the command's record. */
extern void ddl_rewrite_announce(List *relids);
/* Ship the rows of these tables after the command. */
extern void ddl_rewrite_ship(List *relids);
/* All rows of a relation that is empty on replicas at this place of the body. */
extern void ddl_ship_rows(Oid relid);
/* On a replica: the record before the command. */
extern void ddl_rewrite_empty(const struct DdlRecord *r);
/* New files for the table and its indexes: no trigger, no look at foreign keys. */
extern void ddl_empty_table(Oid relid);

/* ---- trust.c: on a replica, what the origin has checked is not checked again ---- */
typedef struct DdlTrust
{
	Oid			relid;			/* whose constraints these are: a table, or */
	Oid			domain;
	List	   *names;			/* char *: valid behind the statement */
	List	   *suspended;		/* checks that are NOT VALID while the statement runs */
} DdlTrust;

/* The next command's tables are empty here, and the origin ships their rows. */
extern void ddl_trust_rows_are_shipped(void);
extern bool ddl_trust_has_shipped_rows(void);
/* Takes the looks at rows out of the statement; is something left to run? `results` are those of its record. */
extern bool ddl_trust_begin(Node *stmt, const List *results, DdlTrust *t);
extern void ddl_trust_finish(const DdlTrust *t);

/* ---- schemas.c: on a replica, schemas that hold objects of this node alone ---- */
extern void ddl_schemas_drop(DropStmt *stmt);	/* those stay: they are taken out of the statement */
extern bool ddl_schemas_create(CreateSchemaStmt *stmt); /* false: it was there, and is replicated from now on */

/* ---- protect.c: what a member needs stays ---- */
/* This server is a node of a cluster, and no extension's script runs. */
extern bool ddl_is_member(void);
/* ereports if the command would take from the node what nodedb keeps there; in any database. */
extern void ddl_keep(Node *stmt);

/* ---- matview.c: rows of materialized views travel ---- */
extern void ddl_matview_rows(DdlCommand *c);
/* On a replica, before and behind the command; true: rows follow, so call the second. */
extern bool ddl_matview_begin(Node *stmt);
extern void ddl_matview_finish(Node *stmt);

/* ---- touched.c: what a running command touches ---- */
extern DdlCommand *ddl_touched_begin(DdlCommand *c);	/* returns the outer one, for ddl_touched_end() */
extern void ddl_touched_end(DdlCommand *outer);
/* The replicated command that runs at its origin, or NULL. */
extern DdlCommand *ddl_running_command(void);
/* After it ran: keys of new names, refusal of what depends on local objects, the record of generated names, labels. */
extern void ddl_touched_finish(DdlCommand *c);
/* After a command that was not replicated because it had nothing to do. Raises 40001 if it has done something. */
extern void ddl_touched_expect_nothing(DdlCommand *c);

/* ---- record.c: the bytes of an 'X' record ---- */
typedef enum DdlRecordKind
{
	DDL_RECORD_COMMAND = 1,
	DDL_RECORD_NAMES = 2,		/* relations that the command before made: they must have come out alike */
	DDL_RECORD_EMPTIED = 3,		/* tables that the next command finds empty: their rows follow */
	DDL_RECORD_UNIQUE = 4,		/* the index that the next command makes is unique from here on, where it is there: its name, its table's, its definition */
	DDL_RECORD_NAMED = 5,		/* from here on all writers name the values of these indexes: for each its name, and { "", its definition } */
	DDL_RECORD_CHOSEN = 6,		/* the names of the objects that the command before made: for each its description and its name (names.c) */
	DDL_RECORD_DIGESTS = 7,		/* indexes that it built: for each its qualified name and the digest of its keys (index_digest.c) */
	DDL_RECORD_SCRIPT_END = 8,	/* the last command with RESULT_SCRIPT has ended (extension_script.c); the pairs are its sequence values */
	DDL_RECORD_SCRIPT_TABLES = 9	/* what that script has done, and the tables whose rows follow (extension_effects.c) */
} DdlRecordKind;

typedef struct DdlRecord
{
	DdlRecordKind kind;
	char	   *role;			/* "": the superuser that initdb made, whatever its name */
	char	   *session_role;
	TimestampTz xact_time;
	TimestampTz statement_time;
	int			n_pairs;		/* COMMAND: settings and values; else schemas and names */
	char	  **keys;
	char	  **values;
	char	   *text;
	Oid			type_oids;		/* COMMAND: the first OID of the block for its types, or InvalidOid */
	List	   *results;		/* COMMAND: DdlResult * */
} DdlRecord;

/* The command as it stands here and now: role, settings, time. */
extern void ddl_record_command(const char *text);
/* The same with the result of type_oids_choose_block() and the command's results. Returns the record's bytes. */
extern StringInfoData ddl_record_command_with_oids(const char *text, Oid type_oids, const List *results);
/* Encode such a record without adding it to the write set. It has one more setting, unless that is NULL. */
extern void ddl_record_encode(StringInfo out, const char *text, const char *setting, const char *value, const List *results);
/* The resource limits that this session has set for itself, as a name and a value for each. */
extern List *ddl_record_limits(void);
/* Likewise all settings of a record, including those limits. */
extern List *ddl_record_settings(void);
extern uint64 ddl_record_settings_checksum(void);
extern void ddl_record_names(DdlRecordKind kind, List *schemas, List *names);
extern void ddl_record_decode(const char *data, Size len, DdlRecord *out);
/* Whether the record has the format that introduced results. Raises no error. */
extern bool ddl_record_has_results_format(const char *data, Size len);
/* Parse a command under the current settings. */
extern RawStmt *ddl_record_parse(const DdlRecord *r);
/* Look up a record's role or session_role. */
extern Oid	ddl_record_role(const char *name);
/* Raise an error that the applier retries if a role of the record does not exist. */
extern void ddl_record_need_roles(const DdlRecord *r);

/* ---- replay.c ---- */
/* Run a COMMAND record as ddl_apply() does, but raise its errors unchanged and leave node-local objects alone. */
extern void ddl_apply_in_branch(const char *data, Size len, bool rows_are_shipped);

/* ---- settings.c ---- */
/* ereports when the command stores a setting that some node would not know. */
extern void ddl_settings_check(Node *stmt);

/* ---- local_conflicts.c: on a replica, objects of this node alone that a command collides with ---- */
typedef struct DdlLocalConflicts
{
	List	   *holdings;		/* opaque */
	List	   *retyped;		/* columns whose type the command changes */
} DdlLocalConflicts;

/* A command that PostgreSQL has refused here. */
typedef struct DdlRefused
{
	uint64		command;
	int			times;
	bool		by_name;		/* a name was taken */
	bool		by_overload;	/* a function or operator name was ambiguous; implies by_name */
	List	   *names;			/* char *: of relations that were to come out of it, and did not */
	List	   *objects;		/* ObjectAddress *: what needs something that it drops or changes */
} DdlRefused;

/* Before a record is run. Not NULL: what has refused this very command before has to give way. */
extern const DdlRefused *ddl_local_conflicts_begin(DdlLocalConflicts *t, const DdlRecord *r, uint64 checksum);
/* For the error that is about to be raised: this object is why. */
extern void ddl_refused_by(const ObjectAddress *object);
/* In its error, with its locks held: the last process that was told to end; 0: no session is in the way, as far as is known. */
extern int	ddl_local_conflicts_refused(const DdlLocalConflicts *t, const DdlRecord *r, int code);

/* ---- local_resolve.c: ... and how permanent ones give way ---- */
/* Before the command: other names for those that it may want. Behind it: their own again, where they are free. */
extern List *ddl_local_rename(Node *stmt, const char *text, const DdlRefused *refused);
extern void ddl_local_rename_back(List *renamed);
extern void ddl_local_resolve(const DdlRefused *refused);
/* A table or column is about to be dropped; ereports if rows of this node alone would go. */
extern void ddl_keep_rows(Oid relid, int column, int flags);
/* Around DROP OWNED: tables of this node alone are not the role's. */
extern List *ddl_shelter_owned(DropOwnedStmt *stmt);
extern void ddl_shelter_ends(List *sheltered);

/* ---- text.c: the text that travels ---- */
extern char *ddl_source_text(PlannedStmt *pstmt, const char *source);
/* The same without parsing it, which would repeat the parser's notices. */
extern char *ddl_source_part(const PlannedStmt *pstmt, const char *source);
/* CREATE TABLE with the columns that this CREATE TABLE AS will have: its rows travel as rows. */
extern TupleDesc ddl_ctas_columns(CreateTableAsStmt *stmt);
extern char *ddl_ctas_text(CreateTableAsStmt *stmt, TupleDesc columns);
/* Call this before a query runs. If it fills the running command's new relation, that gets the columns of the record. */
extern void ddl_ctas_keep_columns(QueryDesc *query);
/* Replace a clear password by its hash, in the statement and in the text: one secret on every node, none in the log. */
extern char *ddl_hash_password(Node *stmt, char *text);

#endif
