/*
 * shards.c: nodedb.create_distributed_table() and its like: a table's rows are spread over data groups, as PostgreSQL's own partitions by hash.
 *
 * The command that travels is CALL nodedb.shard_table('schema.table', 'column', '{groups, one a shard}'); with nulls the table is one again. Where the key is not one column,
 * the command is shard_array(), with the key's text (arrays/arrays.h). It goes through the log as any schema change, and each node runs it on its own rows, at the same place of
 * the log:
 *   1. checks: what partitions cannot keep is refused
 *   2. is it partitioned already: its rows are gathered in a table, the partitions are dropped, the catalogs say that it is a plain table again
 *   3. the catalogs say that it is partitioned (catalog.c); PostgreSQL makes the partitions, with indexes, constraints and triggers
 *   4. the rows are spread over them (rows.c)
 * The table keeps its oid, and all that hangs on it. Where this node has prepared the files of the result (online.h), these are taken instead, and no row moves.
 *
 * That rows move on each node instead of travelling from the origin costs the log nothing, and needs no more than what all replication rests on: that the nodes have
 * the same rows at one place of the log, and that PostgreSQL's hash functions give the same everywhere (as they do for the certification keys).
 *
 * Nothing is written down about shards but PostgreSQL's partitions and the groups of these (placement.h): a table that is partitioned by hash by other means is
 * as good, and a dump restores it.
 *
 * A transaction whose snapshot is older gets 40001 (state/replica/resharded.h).
 */
#include "ddl/shard_lock.h"
#include "ddl/branches.h"
#include "ddl/constraint_order.h"
#include "ddl/ddl.h"
#include "ddl/gather.h"
#include "ddl/hidden_keys.h"
#include "ddl/index_unshared.h"
#include "ddl/sharded.h"
#include "ddl/type_oids.h"
#include "arrays/enum_key.h"
#include "as_table.h"
#include "hazards.h"
#include "overloads.h"
#include "estimates.h"
#include "partitioned.h"
#include "ddl/restore_local.h"
#include "shard_tree.h"
#include "shards.h"
#include "layout.h"
#include "online.h"
#include "queue.h"

#include "state/member/damage.h"
#include "placement.h"
#include "state/replica/regroup.h"
#include "state/replica/replicas.h"
#include "util/hash_partitions.h"
#include "state/replica/resharded.h"
#include "util/catalog_scan.h"
#include "util/rights.h"
#include "session/session.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/process_mode.h"
#include "capture/global_keys.h"
#include "state/member/cluster_version.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/reloptions.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/heap.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_am.h"
#include "catalog/pg_class.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "catalog/toasting.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "commands/seclabel.h"
#include "commands/tablecmds.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parse_utilcmd.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "tcop/dest.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/attoptcache.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/typcache.h"
#include "utils/varlena.h"

#define SHARDS_MAX 1024
#define SHARDS_A_GROUP 4		/* by default: groups that come later get some, too */
#define SHARDS_DEFAULT_MIN 8
#define PARTITIONING_LIMITS \
	"The table is now partitioned, so %s cannot be dropped or given another type. " \
	"See docs/differences.md, \"Sharded tables\"."

PG_FUNCTION_INFO_V1(nodedb_create_distributed_table);
PG_FUNCTION_INFO_V1(nodedb_undistribute_table);
PG_FUNCTION_INFO_V1(nodedb_change_shard_count);
PG_FUNCTION_INFO_V1(nodedb_shard_table);
PG_FUNCTION_INFO_V1(nodedb_shard_array);

/* ---- the shards that a table has ---- */

pg_noreturn static void
raise_missing(Oid relid, const char *name)
{
	ereport(ERROR,
			(errcode(ERRCODE_UNDEFINED_TABLE),
			 name != NULL ? errmsg("relation \"%s\" does not exist", name) : errmsg("relation with OID %u does not exist", relid)));
}

Relation
ddl_shards_open(Oid relid)
{
	const char *name = get_rel_name(relid);
	Relation	rel = try_table_open(relid, AccessShareLock);

	if (rel == NULL)
		raise_missing(relid, name);
	return rel;
}

Oid *
ddl_shards_of(Oid relid, int *n, char **key_text)
{
	Relation	rel = ddl_shards_open(relid);
	PartitionKey key;
	PartitionDesc desc;
	Oid		   *shards = NULL;

	if (rel->rd_rel->relkind == RELKIND_PARTITIONED_TABLE)
	{
		key = RelationGetPartitionKey(rel);
		desc = RelationGetPartitionDesc(rel, true);
		*n = desc->nparts;
		*key_text = dimensions_of_partitions(key, RelationGetDescr(rel));
		if (*key_text != NULL && layout_modulus_of_table(rel) > 0)
		{
			shards = palloc(desc->nparts * sizeof(Oid));
			for (int i = 0; shards != NULL && i < desc->nparts; i++)
			{
				shards[i] = desc->oids[desc->boundinfo->indexes[i]];
				if (!nodedb_relid_is_distributed(shards[i]))
					shards = NULL;
			}
		}
	}
	table_close(rel, NoLock);
	return shards;
}

Oid *
ddl_shards_required(Oid relid, int *n, char **key)
{
	Oid		   *shards = ddl_shards_of(relid, n, key);

	if (shards == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("table \"%s\" is not sharded", get_rel_name(relid)),
				 errdetail("A sharded table is partitioned by hash, and its partitions are replicated tables with the same modulus."),
				 errhint("See nodedb.shards and nodedb.create_distributed_table().")));
	return shards;
}

/* ---- what partitions cannot keep ---- */

pg_noreturn static void
refuse(Oid relid, const char *detail, const char *hint)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot shard table \"%s\"", get_rel_name(relid)),
			 errdetail_internal("%s", detail),
			 hint == NULL ? 0 : errhint("%s", hint)));
}

static void
check_relation(const Sharding *p)
{
	FormData_pg_class form;

	if (!nodedb_pg_class(p->relid, &form))
		raise_missing(p->relid, NULL);
	if (!object_ownercheck(RelationRelationId, p->relid, GetUserId()))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, NameStr(form.relname));
	if ((form.relkind != RELKIND_RELATION && form.relkind != RELKIND_PARTITIONED_TABLE) || ddl_relation_scope(p->relid) != DDL_CLUSTER)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("\"%s\" is not a table that uses access method nodedb", NameStr(form.relname)),
				 errhint("Create a new table with CREATE TABLE ... USING nodedb AS TABLE ...")));
	if (form.relnamespace == nodedb_schema_oid() || OidIsValid(getExtensionOfObject(RelationRelationId, p->relid)))
		refuse(p->relid, "The table belongs to an extension.", NULL);
	if ((form.relispartition || partitioned_by_application(p->relid)) && !shard_tree_is_supported())
		refuse(p->relid, "The table is partitioned or a partition.", "Update extension nodedb to version 0.7.");
	if (shard_tree_is_shard(p->relid))
		refuse(p->relid, "The table is a shard.", "Call nodedb.change_shard_count() for its parent table.");
	if (form.relkind == RELKIND_RELATION && !form.relispartition && (has_superclass(p->relid) || find_inheritance_children(p->relid, NoLock) != NIL))
		refuse(p->relid, "The table has inheritance parents or children.", "Remove the inheritance first, because shards are partitions.");
}

static void
check_column(const Sharding *p, const Dimension *d)
{
	HeapTuple	tuple = SearchSysCache2(ATTNUM, ObjectIdGetDatum(p->relid), Int16GetDatum(d->column));
	FormData_pg_attribute att = *(Form_pg_attribute) GETSTRUCT(tuple);

	ReleaseSysCache(tuple);
	if (att.attgenerated != '\0')
		refuse(p->relid, psprintf("Column \"%s\" is a generated column.", NameStr(att.attname)), NULL);
	if (d->tiled)
		return;
	/* Release 0.6 has logged commands for types such as json[], whose elements have no hash function. */
	if (!OidIsValid(GetDefaultOpClass(att.atttypid, HASH_AM_OID)) ||
		(!apply_active && !OidIsValid(lookup_type_cache(getBaseType(att.atttypid), TYPECACHE_HASH_EXTENDED_PROC)->hash_extended_proc)))
		refuse(p->relid, psprintf("Type %s of column \"%s\" has no hash function.", format_type_be(att.atttypid), NameStr(att.attname)), NULL);
	if (value_holds_oids(getBaseType(att.atttypid)) && !OidIsValid(enum_key_class(att.atttypid)))
		refuse(p->relid, psprintf("The hash of type %s, used by column \"%s\", differs from node to node.", format_type_be(att.atttypid), NameStr(att.attname)),
			   "Use a column of another type, such as text.");
	if (OidIsValid(att.attcollation) && !get_collation_isdeterministic(att.attcollation))
		refuse(p->relid, psprintf("The collation of column \"%s\" is not deterministic.", NameStr(att.attname)), NULL);
}

static void
check_key(Sharding *p)
{
	Relation	rel = ddl_shards_open(p->relid);
	const char *missing = dimensions_read(p->column, RelationGetDescr(rel), &p->key);

	table_close(rel, NoLock);
	if (missing != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_COLUMN),
				 errmsg("column \"%s\" of table \"%s\" does not exist", missing, get_rel_name(p->relid))));
	for (int i = 0; i < p->key.n; i++)
		check_column(p, &p->key.at[i]);
}

static bool
index_has_column(Form_pg_index index, AttrNumber column)
{
	for (int i = 0; i < index->indnkeyatts; i++)
		if (index->indkey.values[i] == column)
			return true;
	return false;
}

static void
check_indexes(const Sharding *p)
{
	Relation	rel = table_open(p->relid, AccessShareLock);
	ListCell   *lc;

	foreach(lc, RelationGetIndexList(rel))
	{
		HeapTuple	tuple = SearchSysCache1(INDEXRELID, lfirst_oid(lc));
		Form_pg_index index = (Form_pg_index) GETSTRUCT(tuple);
		char	   *name = get_rel_name(lfirst_oid(lc));

		for (int i = 0; index->indisexclusion && i < p->key.n; i++)
			if (!shard_tree_is_supported() || !shard_constraints_compare_column(lfirst_oid(lc), p->key.at[i].column))
				refuse(p->relid, psprintf("Exclusion constraint \"%s\" could not be enforced across shards.", name),
					   shard_tree_is_supported() ? "Add the distribution column WITH = to the constraint." : "Update extension nodedb to version 0.7.");
		for (int i = 0; index->indisunique && i < p->key.n; i++)
		{
			if (index_has_column(index, p->key.at[i].column) || apply_active)
				continue;
			if (!cluster_runs_0_7())
				refuse(p->relid, psprintf("Unique index \"%s\" does not contain column \"%s\", so it could not enforce uniqueness across shards.", name,
										  get_attname(p->relid, p->key.at[i].column, false)),
					   "Upgrade nodedb on all nodes, or add the column to the index.");
			global_keys_check_index(lfirst_oid(lc));
		}
		if (!index->indisvalid)
			refuse(p->relid, psprintf("Index \"%s\" is not valid.", name), "Drop the index, and create it again.");
		index_unshared_refuse(lfirst_oid(lc));
		ReleaseSysCache(tuple);
	}
	table_close(rel, NoLock);
}

static void
check_constraints(const Sharding *p)
{
	Relation	catalog = table_open(ConstraintRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;

	ScanKeyInit(&key, Anum_pg_constraint_conrelid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(p->relid));
	scan = systable_beginscan(catalog, ConstraintRelidTypidNameIndexId, true, NULL, 1, &key);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(tuple);

		if (form->contype == CONSTRAINT_CHECK && form->connoinherit)
			refuse(p->relid, psprintf("Constraint \"%s\" is marked NO INHERIT.", NameStr(form->conname)), "Drop it and add it again without NO INHERIT.");
		if (form->contype == CONSTRAINT_FOREIGN && !form->convalidated && !apply_active && !not_valid_is_supported())
			refuse(p->relid, psprintf("Foreign key \"%s\" is not valid.", NameStr(form->conname)), "Run ALTER TABLE ... VALIDATE CONSTRAINT first, or upgrade nodedb on all nodes.");
		if (form->contype != CONSTRAINT_FOREIGN && !form->convalidated && !apply_active && !shard_tree_is_supported())
			refuse(p->relid, psprintf("Constraint \"%s\" is not valid.", NameStr(form->conname)), "Run ALTER TABLE ... VALIDATE CONSTRAINT first, or update extension nodedb to version 0.7.");
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

static void
check_triggers(const Sharding *p)
{
	Relation	rel = table_open(p->relid, AccessShareLock);

	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
	{
		Trigger    *trigger = &rel->trigdesc->triggers[i];

		if (TRIGGER_FOR_ROW(trigger->tgtype) && (trigger->tgoldtable != NULL || trigger->tgnewtable != NULL))
			refuse(p->relid, psprintf("Trigger \"%s\" is a row trigger with a transition table.", trigger->tgname), "Make it a statement trigger.");
	}
	table_close(rel, NoLock);
}

static void
check_system_columns(const Sharding *p)
{
	const char *problem = shard_system_columns_find_misuse(p->relid, false);

	if (problem != NULL && !apply_active && !nodedb_show_shards && !restore_is_running() && !shard_tree_is_sharded(p->relid))
		refuse(p->relid, problem, "Compare a key instead, or move the test into a trigger function.");
}

/* A node may have the index, as one of its own, and others not yet. */
static void
check_builds(void *arg)
{
	const Sharding *p = arg;
	Oid			types[] = {TEXTOID, OIDOID};
	Datum		values[] = {CStringGetTextDatum(get_namespace_name(get_rel_namespace(p->relid))), ObjectIdGetDatum(p->relid)};

	if (SPI_execute_with_args("SELECT FROM nodedb.index_builds WHERE schema = $1 AND table_name IN"
							  " (SELECT c.relname FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_inherits i ON i.inhrelid = c.oid WHERE $2 IN (c.oid, i.inhparent))", 2, types, values, NULL, false, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not read nodedb.index_builds");
	if (SPI_processed > 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("an index of table \"%s\" is being built or removed", get_rel_name(p->relid)),
				 errhint("See nodedb.index_builds.")));
}

/* Shards keep their names when their table is renamed. Only replicated tables count, so that all nodes choose the same name. */
static char *
shard_name(Oid relid, int shard)
{
	for (int version = 1;; version++)
	{
		char	   *name = makeObjectName(get_rel_name(relid), version > 1 ? psprintf("v%d_%d", version, shard) : psprintf("%d", shard), NULL);
		Oid			there = get_relname_relid(name, get_rel_namespace(relid));
		Oid			parent = shard_tree_parent(there);

		if (parent == relid || hash_partition_column(parent) < 0 || !nodedb_relid_is_distributed(there) || !shard_tree_is_supported())
			return name;
	}
}

/* But for those that the table has now. */
static void
check_names(const Sharding *p)
{
	Oid			schema = get_rel_namespace(p->relid);

	for (int i = 0; i < p->n_shards; i++)
	{
		char	   *name = shard_name(p->relid, i);
		Oid			there = get_relname_relid(name, schema);

		if (OidIsValid(there) && shard_tree_parent(there) != p->relid)
			ereport(ERROR,
					(errcode(ERRCODE_DUPLICATE_TABLE),
					 errmsg("relation \"%s\" already exists", name),
					 errdetail("A shard of table \"%s\" would have this name.", get_rel_name(p->relid)),
					 shard_tree_is_shard(there) ? errhint("Rename this shard of table \"%s\", and keep the number at its end.", shard_tree_application_name(there)) :
					 errhint("Rename that relation first.")));
	}
}

void
ddl_shards_check(Sharding *p)
{
	char	   *key;
	int			n;

	check_relation(p);
	if (p->column == NULL || get_rel_relkind(p->relid) == RELKIND_PARTITIONED_TABLE)
		(void) ddl_shards_required(p->relid, &n, &key);
	if (p->column == NULL)
		return;
	ddl_shards_check_count(p->n_shards);
	if (layout_base_modulus(p) < p->n_shards && !apply_active && !shard_queue_is_supported())
		refuse(p->relid, "Shards with two moduli need nodedb 0.7 on all nodes.", "Finish the upgrade.");
	for (int i = 0; i < p->n_shards && !apply_active; i++)
		if (p->groups[i] < 1 || p->groups[i] > placement_groups())
			ereport(ERROR,
					(errcode(ERRCODE_UNDEFINED_OBJECT),
					 errmsg("there is no data group %u in this cluster", p->groups[i]),
					 errhint("See nodedb.groups.")));
	check_key(p);
	/* An index that is still being built is not valid either, but should not be dropped. */
	if (!apply_active)
		session_internal(check_builds, p);
	check_indexes(p);
	check_constraints(p);
	check_triggers(p);
	check_system_columns(p);
	check_names(p);
}

/* ---- making the partitions ---- */

/* A command of this one's own, that nobody sees as one. */
static void
run_part(const char *text)
{
	List	   *queries = pg_analyze_and_rewrite_fixedparams(linitial_node(RawStmt, pg_parse_query(text)), text, NULL, 0, NULL);
	PlannedStmt *pstmt = linitial_node(PlannedStmt, pg_plan_queries(queries, text, 0, NULL));

	ProcessUtility(pstmt, text, false, PROCESS_UTILITY_SUBCOMMAND, NULL, NULL, None_Receiver, NULL);
	CommandCounterIncrement();
}

static const char *
qualified(Oid relid)
{
	return quote_qualified_identifier(get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid));
}

static void
append_options(StringInfo out, const char *namespace, Datum options)
{
	ListCell   *lc;

	if (options == (Datum) 0)
		return;
	foreach(lc, untransformRelOptions(options))
	{
		DefElem    *option = lfirst_node(DefElem, lc);

		appendStringInfo(out, "%s%s%s", out->len > 0 ? ", " : "", namespace, quote_identifier(option->defname));
		if (option->arg != NULL)
			appendStringInfo(out, " = %s", quote_literal_cstr(defGetString(option)));
	}
}

/* WITH of the partitions: a partitioned table has no options itself. */
static char *
options_of(Oid relid)
{
	Relation	rel = table_open(relid, NoLock);
	Oid			toast = rel->rd_rel->reltoastrelid;
	StringInfoData out;

	table_close(rel, NoLock);
	initStringInfo(&out);
	append_options(&out, "", ddl_shards_options(relid));
	if (OidIsValid(toast))
		append_options(&out, "toast.", ddl_shards_options(toast));
	return out.len == 0 ? "" : psprintf(" WITH (%s)", out.data);
}

/* Partitions do not take over what tells the planner how much to look at: PostgreSQL hands it down when it is set. */
static void
hand_statistics_down(Oid relid)
{
	Relation	rel = table_open(relid, NoLock);
	TupleDesc	desc = CreateTupleDescCopy(RelationGetDescr(rel));

	table_close(rel, NoLock);
	for (int i = 0; i < desc->natts; i++)
	{
		HeapTuple	att = SearchSysCacheCopyAttNum(relid, i + 1);	/* none when it is dropped */
		int			target = HeapTupleIsValid(att) ? pg_statistics_target(att) : -1;

		if (target >= 0)
			run_part(psprintf("ALTER TABLE %s ALTER COLUMN %s SET STATISTICS %d", qualified(relid), quote_identifier(NameStr(TupleDescAttr(desc, i)->attname)),
							  target));
	}
}

/* PostgreSQL never passes these on: a column's n_distinct, and the statistics target of an index's expression. */
static void
pass_planner_hints_down(Oid relid, const Oid *shards, int n_shards)
{
	ListCell   *index;
	ListCell   *part;

	for (AttrNumber column = 1; get_attname(relid, column, true) != NULL; column++)
	{
		const AttributeOpts *options = SearchSysCacheCopyAttNum(relid, column) == NULL ? NULL : get_attribute_options(relid, column);	/* a dropped one keeps them */

		for (int i = 0; options != NULL && options->n_distinct != 0 && i < n_shards; i++)
			run_part(psprintf("ALTER TABLE %s ALTER COLUMN %s SET (n_distinct = %.15g)", qualified(shards[i]),
							  quote_identifier(get_attname(relid, column, false)), options->n_distinct));
	}
	foreach(index, ddl_shards_indexes(relid))
	{
		HeapTuple	att;

		for (AttrNumber column = 1; (att = SearchSysCacheCopyAttNum(lfirst_oid(index), column)) != NULL; column++)
			foreach(part, pg_statistics_target(att) >= 0 ? find_inheritance_children(lfirst_oid(index), NoLock) : NIL)
				run_part(psprintf("ALTER INDEX %s ALTER COLUMN %d SET STATISTICS %d", qualified(lfirst_oid(part)), column, pg_statistics_target(att)));
	}
}

/* PostgreSQL takes a new partition's constraints for valid, because it expects no rows. The planner would then skip the rows that violate a check. */
static void
hand_validity_down(Oid relid, const Oid *shards, int n_shards)
{
	SysScanDesc scan = catalog_scan_by_oid(ConstraintRelationId, ConstraintRelidTypidNameIndexId, Anum_pg_constraint_conrelid, relid);
	/* The update to 0.7 repairs older shards, but a new node has run it before it replays their commands. */
	bool		is_updated = OidIsValid(shard_tree_function("shard_parent_name"));
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(tuple);

		if (form->contype == CONSTRAINT_FOREIGN)
			not_valid_propagate(form->oid);
		else if (!form->convalidated && is_updated)
			for (int i = 0; i < n_shards; i++)
				not_valid_mark(get_relation_constraint_oid(shards[i], NameStr(form->conname), false), false);
	}
	catalog_scan_end(scan);
	CommandCounterIncrement();
}

/* By which its rows are found, when it has no primary key. */
static void
hand_identity_down(Oid relid, Oid shard)
{
	Relation	rel = table_open(relid, NoLock);
	Relation	part;
	Oid			index = rel->rd_rel->relreplident == REPLICA_IDENTITY_INDEX ? RelationGetReplicaIndex(rel) : InvalidOid;
	bool		is_full = rel->rd_rel->relreplident == REPLICA_IDENTITY_FULL;

	table_close(rel, NoLock);
	if (is_full && shard_tree_is_supported())
		run_part(psprintf("ALTER TABLE %s REPLICA IDENTITY FULL", qualified(shard)));
	if (!OidIsValid(index))
		return;
	part = table_open(shard, NoLock);
	index = index_get_partition(part, index);
	table_close(part, NoLock);
	run_part(psprintf("ALTER TABLE %s REPLICA IDENTITY USING INDEX %s", qualified(shard), quote_identifier(get_rel_name(index))));
}

/* The trigger that checks a deferrable key has no parent, so it is found through its index. */
static Oid
parent_of_trigger(const FormData_pg_trigger *trigger)
{
	Oid			index = trigger->tgfoid == F_UNIQUE_KEY_RECHECK ? shard_tree_parent(trigger->tgconstrindid) : InvalidOid;
	Oid			parent = trigger->tgparentid;
	Relation	rel;

	if (!OidIsValid(index))
		return parent;
	rel = table_open(shard_tree_parent(trigger->tgrelid), NoLock);
	for (int i = 0; rel->trigdesc != NULL && i < rel->trigdesc->numtriggers; i++)
		if (rel->trigdesc->triggers[i].tgfoid == F_UNIQUE_KEY_RECHECK && rel->trigdesc->triggers[i].tgconstrindid == index)
			parent = rel->trigdesc->triggers[i].tgoid;
	table_close(rel, NoLock);
	return parent;
}

/* PostgreSQL enables the triggers of a new partition's foreign keys, even if the table's are disabled. */
void
ddl_shards_follow_triggers(Oid shard, bool only_of_keys)
{
	Relation	catalog = table_open(TriggerRelationId, RowExclusiveLock);
	SysScanDesc scan = catalog_scan_by_oid(TriggerRelationId, TriggerRelidNameIndexId, Anum_pg_trigger_tgrelid, shard);
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		HeapTuple	copy = heap_copytuple(tuple);
		Form_pg_trigger trigger = (Form_pg_trigger) GETSTRUCT(copy);
		HeapTuple	parent = get_catalog_object_by_oid(catalog, Anum_pg_trigger_oid, parent_of_trigger(trigger));

		if (only_of_keys && trigger->tgfoid != F_UNIQUE_KEY_RECHECK)
			continue;
		if (parent == NULL || ((Form_pg_trigger) GETSTRUCT(parent))->tgenabled == trigger->tgenabled)
			continue;
		trigger->tgenabled = ((Form_pg_trigger) GETSTRUCT(parent))->tgenabled;
		CatalogTupleUpdate(catalog, &copy->t_self, copy);
		CacheInvalidateRelcacheByRelid(shard);
	}
	catalog_scan_end(scan);
	table_close(catalog, RowExclusiveLock);
}

typedef struct NewPartition
{
	CreateStmt *stmt;
	const char *text;
	Oid			owner;
	Oid			relid;
} NewPartition;

static void
define_partition(void *arg)
{
	NewPartition *partition = arg;

	partition->relid = DefineRelation(partition->stmt, RELKIND_RELATION, partition->owner, NULL, partition->text).objectId;
}

/* As ProcessUtility() does it; but the table is its owner's from the beginning, for whom PostgreSQL looks into the expressions of its new indexes. */
static Oid
make_partition(const char *text, Oid owner, bool is_prepared)
{
	static char *namespaces[] = HEAP_RELOPT_NAMESPACES;
	CreateStmt *stmt = linitial_node(CreateStmt, transformCreateStmt(castNode(CreateStmt, linitial_node(RawStmt, pg_parse_query(text))->stmt), text));
	NewPartition partition = {.stmt = stmt, .text = text, .owner = owner};
	Datum		toast_options = transformRelOptions((Datum) 0, stmt->options, "toast", (void *) namespaces, true, false);

	type_oids_run_statement((Node *) stmt, define_partition, &partition);
	CommandCounterIncrement();
	/* A prepared shard gets the builder's TOAST table, so its own would only hold the options. */
	if (!is_prepared || toast_options != (Datum) 0)
		NewRelationCreateToastTable(partition.relid, toast_options);
	CommandCounterIncrement();
	return partition.relid;
}

static Oid *
make_partitions(const Sharding *p, const char *options, bool are_prepared)
{
	Oid			schema = get_rel_namespace(p->relid);
	Oid		   *shards = palloc(p->n_shards * sizeof(Oid));
	FormData_pg_class form;

	if (!nodedb_pg_class(p->relid, &form))
		elog(ERROR, "cache lookup failed for relation %u", p->relid);
	constraint_order_before_partition(p->relid);
	for (int i = 0; i < p->n_shards; i++)
	{
		char	   *name = shard_name(p->relid, i);

		CHECK_FOR_INTERRUPTS();
		shards[i] = make_partition(psprintf("CREATE TABLE %s PARTITION OF %s FOR VALUES WITH (MODULUS %d, REMAINDER %d) USING nodedb%s",
											quote_qualified_identifier(get_namespace_name(schema), name), qualified(p->relid),
											layout_shard_modulus(p->n_shards, layout_base_modulus(p), i), i, options), form.relowner, are_prepared);
		gather_keep(shards[i]);
		shard_tree_label(shards[i], p->groups[i]);
		if (shard_tree_is_supported())
			ddl_shards_follow_triggers(shards[i], false);
		CacheInvalidateRelcacheByRelid(shards[i]);
		CommandCounterIncrement();
		hand_identity_down(p->relid, shards[i]);
	}
	return shards;
}

static void
drop(Oid relid)
{
	ObjectAddress object;

	ObjectAddressSet(object, RelationRelationId, relid);
	performDeletion(&object, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
	CommandCounterIncrement();
}

/* Where the rows are taken from. */
typedef enum Rows
{
	ROWS_HERE,					/* the table has them */
	ROWS_PREPARED,				/* the builder's tables do */
	ROWS_LEFT					/* nowhere: the next step takes those of the builder, or this is a branch */
} Rows;

static void
distribute(const Sharding *p, Rows rows)
{
	char	   *options = options_of(p->relid);
	Oid			heap;
	Oid		   *shards;
	Relation	rel;
	ListCell   *lc;

	foreach(lc, dimensions_commands(&p->key))
		run_part(lfirst(lc));
	heap = ddl_shards_to_partitioned(p->relid, &p->key);
	shards = make_partitions(p, options, rows == ROWS_PREPARED);
	hand_validity_down(p->relid, shards, p->n_shards);
	shard_privileges_pass_down(p->relid);
	if (rows == ROWS_PREPARED)
		ddl_shards_take(p->relid, shards, p->n_shards);
	else if (rows == ROWS_HERE)
		ddl_shards_spread(p->relid, heap, shards, p->n_shards);
	/* ALTER TABLE adds a missing TOAST table, which fails under this subcommand's lock. A prepared shard has one only now. */
	hand_statistics_down(p->relid);
	if (shard_tree_is_supported())
		pass_planner_hints_down(p->relid, shards, p->n_shards);
	drop(heap);
	RemoveStatistics(p->relid, 0);
	rel = table_open(p->relid, NoLock);
	RelationClearMissing(rel);
	table_close(rel, NoLock);
	CommandCounterIncrement();
}

/* A foreign key to the table has a part for each shard. DETACH PARTITION would drop it too, but would search the referencing table first. */
static void
drop_references(Oid shard)
{
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, shard);
	ObjectAddresses *objects = new_object_addresses();
	List	   *constraints = NIL;
	HeapTuple	tuple;
	ListCell   *lc;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (((Form_pg_depend) GETSTRUCT(tuple))->classid == ConstraintRelationId)
			constraints = list_append_unique_oid(constraints, ((Form_pg_depend) GETSTRUCT(tuple))->objid);
	catalog_scan_end(scan);
	foreach(lc, constraints)
	{
		ObjectAddress object;
		Form_pg_constraint form;

		tuple = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(lfirst_oid(lc)));
		form = HeapTupleIsValid(tuple) ? (Form_pg_constraint) GETSTRUCT(tuple) : NULL;
		ObjectAddressSet(object, ConstraintRelationId, lfirst_oid(lc));
		if (form != NULL && form->confrelid == shard &&
			deleteDependencyRecordsForClass(ConstraintRelationId, form->oid, ConstraintRelationId, DEPENDENCY_INTERNAL) > 0)
			add_exact_object_address(&object, objects);
	}
	CommandCounterIncrement();
	performMultipleDeletions(objects, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
	CommandCounterIncrement();
}

static void
undistribute(Oid relid, Rows rows)
{
	int			n;
	char	   *key;
	Oid		   *shards = ddl_shards_required(relid, &n, &key);
	Oid			heap = ddl_shards_make_heap(relid, shards[0]);

	if (rows == ROWS_HERE)
		ddl_shards_gather(relid, shards, n, heap);
	for (int i = 0; i < n; i++)
	{
		drop_references(shards[i]);
		drop(shards[i]);
	}
	ddl_shards_to_plain(relid, heap);
	gather_keep(relid);			/* it returns to its former group, which may be remote */
	drop(heap);
	if (rows == ROWS_PREPARED)
		ddl_shards_take(relid, &relid, 1);
	else if (rows == ROWS_HERE || ddl_in_branch)
		ddl_shards_build_indexes(relid);
	RemoveStatistics(relid, 0);
	CommandCounterIncrement();
}

/* ---- the command that travels ---- */

static void
read_groups(Sharding *p, ArrayType *array)
{
	Datum	   *groups;
	bool	   *nulls;

	deconstruct_array(array, INT4OID, sizeof(int32), true, TYPALIGN_INT, &groups, &nulls, &p->n_shards);
	p->groups = palloc(Max(p->n_shards, 1) * sizeof(NdGroupId));
	for (int i = 0; i < p->n_shards; i++)
		p->groups[i] = nulls[i] || DatumGetInt32(groups[i]) < 0 ? 0 : (NdGroupId) DatumGetInt32(groups[i]);
}

void
ddl_shards_raise_changed(Oid relid)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("another command has changed the shards of table \"%s\"", get_rel_name(relid)),
			 errhint("Check nodedb.shards, and repeat the call.")));
}

/* Here, on this node; the hook sees to the others. */
static void
shard(text *table, char *column, ArrayType *groups, int modulus)
{
	Sharding	p = {.column = column, .modulus = modulus};
	RangeVar   *name = makeRangeVarFromNameList(textToQualifiedNameList(table));
	Relation	rel;
	Rights		caller;
	bool		prepared;
	bool		damaged;
	Rows		rows;
	TimestampTz locked;
	Estimates  *estimates;
	bool		is_new_and_empty;

	if (column != NULL)
		read_groups(&p, groups);
	if (modulus != 0 && (modulus > p.n_shards || modulus <= p.n_shards / 2))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("modulus %d does not fit %d shards", modulus, p.n_shards)));
	p.relid = RangeVarGetRelidExtended(name, NoLock, 0, RangeVarCallbackOwnsRelation, NULL);
	STOP_EVENT("shards-cluster-locked");
	/* The origin keeps the new shards until it commits, so a branch needs only the catalogs. */
	prepared = !ddl_in_branch && ddl_shards_yield(&p);
	ddl_shards_lock(p.relid);
	p.relid = RangeVarGetRelidExtended(name, AccessExclusiveLock, 0, RangeVarCallbackOwnsRelation, NULL);
	locked = GetCurrentTimestamp();
	if (!apply_active && !ddl_is_running())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("shards can be changed only in a replicated database of a cluster, and only on all nodes at once")));
	if (apply_active && p.column != NULL)
		index_unshared_drop_all(p.relid);
	ddl_shards_check(&p);
	if (p.relid == regroup_table && !layout_is_in_place(&p))
		ddl_shards_raise_changed(p.relid);
	rel = table_open(p.relid, NoLock);
	CheckTableNotInUse(rel, "nodedb.shard_table()");
	is_new_and_empty = rel->rd_createSubid != InvalidSubTransactionId && rel->rd_rel->relkind == RELKIND_RELATION &&
		RelationGetNumberOfBlocks(rel) == 0;
	table_close(rel, NoLock);
	damaged = damage_any_listed(find_all_inheritors(p.relid, AccessExclusiveLock, NULL));
	prepared = prepared && ddl_shards_finish();
	rows = prepared ? ROWS_PREPARED : ddl_in_branch ? ROWS_LEFT : ROWS_HERE;
	STOP_EVENT("shards-taken");
	if (!is_new_and_empty)
		resharded_note();
	estimates = prepared ? estimates_save(p.relid) : NULL;

	caller = rights_of_nodedb(rights_search_path());	/* who has the table may lack rights to its schema */
	(void) set_config_option("default_tablespace", "", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	if (get_rel_relkind(p.relid) == RELKIND_PARTITIONED_TABLE)
		undistribute(p.relid, prepared && p.column != NULL ? ROWS_LEFT : rows);
	if (p.column != NULL)
	{
		distribute(&p, rows);
		hidden_keys_after_sharding(p.relid);
	}
	gather_drop_remote_rows(p.relid);
	resharded_note_done(p.relid, apply_active || !is_new_and_empty);
	if (estimates != NULL)
		estimates_restore(estimates, &p);
	rights_back(&caller);
	if (ddl_in_branch)
		return;
	if (damaged)
		damage_inherit(find_all_inheritors(p.relid, NoLock, NULL));
	ereport(LOG,
			(errmsg("nodedb: table \"%s\" %s, %ld ms after it was locked", get_rel_name(p.relid),
					prepared ? "switched to the prepared files" : "was copied under its lock", TimestampDifferenceMilliseconds(locked, GetCurrentTimestamp())),
			 errhidestmt(true)));
}

/* CALL nodedb.shard_table(table, column, groups) */
Datum
nodedb_shard_table(PG_FUNCTION_ARGS)
{
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) != PG_ARGISNULL(2))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("table, column and groups must not be null")));
	shard(PG_GETARG_TEXT_PP(0), PG_ARGISNULL(1) ? NULL : NameStr(*PG_GETARG_NAME(1)), PG_ARGISNULL(2) ? NULL : PG_GETARG_ARRAYTYPE_P(2), 0);
	PG_RETURN_NULL();
}

/* CALL nodedb.shard_array(table, key, groups), or shard_table(table, key, groups, modulus) */
Datum
nodedb_shard_array(PG_FUNCTION_ARGS)
{
	if (!apply_active)
		shard_overloads_check_call(fcinfo);
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) || PG_ARGISNULL(2))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("table, key and groups must not be null")));
	shard(PG_GETARG_TEXT_PP(0), text_to_cstring(PG_GETARG_TEXT_PP(1)), PG_GETARG_ARRAYTYPE_P(2), PG_NARGS() > 3 && !PG_ARGISNULL(3) ? PG_GETARG_INT32(3) : 0);
	PG_RETURN_NULL();
}

/* ---- what users call ---- */

/* A table with a shard outside group 1 is analyzed automatically (remote/statistics.h). */
static int
hint_at_analyze(const Sharding *p)
{
	for (int i = 0; i < p->n_shards; i++)
		if (p->groups[i] != PLACEMENT_DEFAULT)
			return 0;
	return errhint("Run ANALYZE on the table, because autovacuum analyzes only the shards.");
}

void
ddl_shards_issue(const Sharding *p)
{
	bool		one_column = p->key.n == 1 && !p->key.at[0].tiled;
	bool		two_moduli = layout_base_modulus(p) < p->n_shards;
	StringInfoData text;
	const char *name;

	AcceptInvalidationMessages();	/* it may have been dropped or renamed */
	check_relation(p);
	if (partitioned_by_application(p->relid))
	{
		partitioned_finish(p);
		return;
	}
	name = qualified(p->relid);
	initStringInfo(&text);
	appendStringInfo(&text, "CALL nodedb.%s(%s, ", p->column == NULL || one_column || two_moduli ? "shard_table" : "shard_array", quote_literal_cstr(name));
	if (p->column == NULL)
		appendStringInfoString(&text, "NULL, NULL)");
	else
	{
		appendStringInfo(&text, "%s, '{", quote_literal_cstr(p->column));
		for (int i = 0; i < p->n_shards; i++)
			appendStringInfo(&text, "%s%u", i > 0 ? "," : "", p->groups[i]);
		appendStringInfoString(&text, two_moduli ? psprintf("}', %d)", p->modulus) : "}')");
	}
	ddl_run(text.data);
	/* If another table took the name during the wait for the locks, the command has changed that one. */
	if (get_rel_name(p->relid) == NULL || strcmp(qualified(p->relid), name) != 0)
		raise_missing(p->relid, name);
}

void
ddl_shards_report(const Sharding *p)
{
	bool		one_column = p->key.n == 1 && !p->key.at[0].tiled;

	AcceptInvalidationMessages();
	if (get_rel_name(p->relid) == NULL)
		return;
	if (p->column != NULL && !one_column)
		ereport(NOTICE,
				(errmsg("table \"%s\" is distributed over %d shards", get_rel_name(p->relid), p->n_shards),
				 errdetail(PARTITIONING_LIMITS, "the dimensions"),
				 hint_at_analyze(p)));
	else if (p->column != NULL)
		ereport(NOTICE,
				(errmsg("table \"%s\" is distributed over %d shards by column \"%s\"", get_rel_name(p->relid), p->n_shards, p->column),
				 errdetail(PARTITIONING_LIMITS, "that column"),
				 hint_at_analyze(p)));
}

/* One after another, from the first group on: tables of as many shards, by columns of one type, have equal values in one group.
 * With a replication factor group 1 is left out, because every node stores it. */
void
ddl_shards_choose_groups(Sharding *p, int n_shards)
{
	NdGroupId	first = replicas_are_partial() && placement_groups() > 1 ? 2 : 1;
	uint32		groups = Max(placement_groups(), 1) - first + 1;

	p->n_shards = n_shards > 0 ? n_shards : Min(Max(SHARDS_A_GROUP * (int) groups, SHARDS_DEFAULT_MIN), SHARDS_MAX);
	p->groups = palloc(Max(p->n_shards, 1) * sizeof(NdGroupId));
	for (int i = 0; i < p->n_shards; i++)
		p->groups[i] = first + i % groups;
	p->modulus = 0;
	p->groups_are_default = true;
}

void
ddl_shards_read_layout(Oid relid, Sharding *layout)
{
	Oid		   *shards;

	if (partitioned_read_layout(relid, layout))
		return;
	shards = ddl_shards_required(relid, &layout->n_shards, &layout->column);
	layout->groups = palloc(layout->n_shards * sizeof(NdGroupId));
	for (int i = 0; i < layout->n_shards; i++)
		layout->groups[i] = placement_group(shards[i]);
	layout->modulus = layout_of_table(relid).modulus;
}

/* As another table has them. */
static void
copy_groups(Sharding *p, Oid other, bool given, int n_shards)
{
	char	   *column = p->column;
	AttrNumber	attnum;
	AttrNumber	own = get_attnum(p->relid, p->column);
	Oid			type;
	int32		typmod;
	Oid			collation;
	Oid			own_collation;

	ddl_shards_read_layout(other, p);
	attnum = get_attnum(other, p->column);
	p->column = column;
	if (attnum == InvalidAttrNumber)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("table \"%s\" is not sharded by the value of a single column", get_rel_name(other)),
				 errhint("Use nodedb.create_array(). Arrays with the same dimensions, tiles and number of shards are colocated.")));
	if (given && n_shards != p->n_shards)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("table \"%s\" has %d shards, and a colocated table must have the same number", get_rel_name(other), p->n_shards)));
	get_atttypetypmodcoll(other, attnum, &type, &typmod, &collation);
	if (own > 0)
	{
		Oid			own_type;

		get_atttypetypmodcoll(p->relid, own, &own_type, &typmod, &own_collation);
		if (getBaseType(own_type) != getBaseType(type) || own_collation != collation)
			ereport(ERROR,
					(errcode(ERRCODE_DATATYPE_MISMATCH),
					 errmsg("table \"%s\" is sharded by a column of type %s and cannot be colocated with a column of type %s", get_rel_name(other),
							format_type_be(type), format_type_be(own_type))));
	}
}

void
ddl_shards_check_count(int n_shards)
{
	if (n_shards < 1 || n_shards > SHARDS_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("the number of shards must be between 1 and %d", SHARDS_MAX)));
}

static void
check_asked(ShardsAsked *asked)
{
	Sharding   *p = &asked->p;

	if (!partitioned_by_application(p->relid))
	{
		ddl_shards_check(p);
		return;
	}
	check_relation(p);
	table_close(ddl_shards_open(p->relid), NoLock);
	if (p->column != NULL)
	{
		check_key(p);
		check_indexes(p);
	}
	asked->tables = partitioned_find_pending(p);
}

static void
ask_create(void *arg)
{
	Sharding   *p = &((ShardsAsked *) arg)->p;
	FunctionCallInfo fcinfo = ((ShardsAsked *) arg)->fcinfo;

	p->relid = PG_GETARG_OID(0);
	/* Another call shards the partitions that were left out. */
	if (partitioned_read_layout(p->relid, p) && strcmp(p->column, NameStr(*PG_GETARG_NAME(1))) == 0)
	{
		check_asked(arg);
		if (((ShardsAsked *) arg)->tables != NIL)
			return;
	}
	if (p->column != NULL || hash_partition_column(p->relid) >= 0)
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE),
				 errmsg("table \"%s\" is already partitioned", get_rel_name(p->relid)),
				 errhint("Use nodedb.place_table() to place its partitions in a data group, or nodedb.change_shard_count() to change the number of shards of a sharded table.")));
	if (get_rel_relispartition(p->relid))
		refuse(p->relid, "The table is a partition.", "Shard its parent table, or detach the partition.");
	p->column = NameStr(*PG_GETARG_NAME(1));
	if (!PG_ARGISNULL(2))
		ddl_shards_check_count(PG_GETARG_INT32(2));
	if (PG_ARGISNULL(3))
		ddl_shards_choose_groups(p, PG_ARGISNULL(2) ? 0 : PG_GETARG_INT32(2));
	else
		copy_groups(p, PG_GETARG_OID(3), !PG_ARGISNULL(2), PG_ARGISNULL(2) ? 0 : PG_GETARG_INT32(2));
	check_asked(arg);
}

/* These are no errors, because release 0.6 allows them. */
static void
ask_create_and_warn(void *arg)
{
	ask_create(arg);
	shard_hazards_report(&((ShardsAsked *) arg)->p, WARNING);
}

static void
ask_undistribute(void *arg)
{
	Sharding   *p = &((ShardsAsked *) arg)->p;
	FunctionCallInfo fcinfo = ((ShardsAsked *) arg)->fcinfo;

	p->relid = PG_GETARG_OID(0);
	check_asked(arg);
	if (((ShardsAsked *) arg)->tables == NIL)
		ddl_shards_read_layout(p->relid, &(Sharding) {0});	/* raises an error unless it is sharded */
}

static void
ask_change(void *arg)
{
	Sharding   *p = &((ShardsAsked *) arg)->p;
	FunctionCallInfo fcinfo = ((ShardsAsked *) arg)->fcinfo;

	p->relid = PG_GETARG_OID(0);
	check_relation(p);
	ddl_shards_read_layout(p->relid, p);
	ddl_shards_check_count(PG_GETARG_INT32(1));
	ddl_shards_choose_groups(p, PG_GETARG_INT32(1));
	((ShardsAsked *) arg)->keeps_keys = true;
	((ShardsAsked *) arg)->with_colocated = PG_NARGS() < 3 || PG_GETARG_BOOL(2);
	check_asked(arg);
	shard_hazards_report_publications(p->relid, WARNING);
	((ShardsAsked *) arg)->tables = shard_tree_leaves(p->relid);
}

Datum
nodedb_create_distributed_table(PG_FUNCTION_ARGS)
{
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("table and column must not be null")));
	ddl_shards_ask(fcinfo, ask_create_and_warn);
	PG_RETURN_VOID();
}

void
ddl_shards_check_create(FunctionCallInfo fcinfo)
{
	ShardsAsked asked = {.fcinfo = fcinfo};

	ask_create(&asked);
	shard_hazards_report(&asked.p, ERROR);
}

Datum
nodedb_undistribute_table(PG_FUNCTION_ARGS)
{
	ddl_shards_ask(fcinfo, ask_undistribute);
	PG_RETURN_VOID();
}

Datum
nodedb_change_shard_count(PG_FUNCTION_ARGS)
{
	shard_overloads_check_call(fcinfo);
	ddl_shards_ask(fcinfo, ask_change);
	PG_RETURN_VOID();
}
