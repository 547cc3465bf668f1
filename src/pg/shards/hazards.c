/*
 * hazards.c: checks a table's publications and triggers before it is sharded (hazards.h).
 */
#include "hazards.h"

#include "internal.h"
#include "session/session.h"
#include "shard_tree.h"

#include "access/htup_details.h"
#include "access/xlog.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_language.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_publication_rel.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

typedef struct TriggerCheck
{
	const Sharding *wanted;
	int level;
} TriggerCheck;

static List *find_publications(Oid relid)
{
	List *all = GetAllTablesPublications();
	ListCell *cell;

	foreach (cell, shard_tree_leaves(relid))
		for (Oid table = lfirst_oid(cell); OidIsValid(table); table = shard_tree_parent(table))
			all = list_concat_unique_oid(
				all, list_concat(GetRelationPublications(table),
								 GetSchemaPublications(get_rel_namespace(table))));
	return all;
}

static void refuse_published_shards(Oid relid, const Publication *publication)
{
	ereport(ERROR, (errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
					errmsg("cannot drop the shards of table \"%s\" because they are published",
						   get_rel_name(relid)),
					errdetail("The subscribers of publication \"%s\" would miss all later changes.",
							  publication->name),
					errhint("While nothing writes to the table, publish the table itself with "
							"publish_via_partition_root, and refresh the subscriptions with "
							"copy_data = false.")));
}

/* A subscriber reports no error for a table that it has but has not subscribed to. */
void shard_hazards_protect_subscribers(const Sharding *wanted)
{
	List *shards = XLogLogicalInfoActive() ? find_inheritance_children(wanted->relid, NoLock) : NIL;
	List *publications = shards != NIL ? find_publications(wanted->relid) : NIL;
	ListCell *cell;

	foreach (cell, shards)
	{
		List *own = list_difference_oid(GetRelationPublications(lfirst_oid(cell)), publications);

		if (own != NIL)
			refuse_published_shards(wanted->relid, GetPublication(linitial_oid(own)));
	}
	foreach (cell, publications)
		if (wanted->column == NULL && !GetPublication(lfirst_oid(cell))->pubviaroot)
			refuse_published_shards(wanted->relid, GetPublication(lfirst_oid(cell)));
}

/* Such a publication would lose its restrictions, which may keep data from its subscribers. */
static bool restricts_table(const Publication *publication, Oid relid)
{
	HeapTuple row = SearchSysCacheCopy2(PUBLICATIONRELMAP, ObjectIdGetDatum(relid),
										ObjectIdGetDatum(publication->oid));

	return row != NULL && (!heap_attisnull(row, Anum_pg_publication_rel_prqual, NULL) ||
						   !heap_attisnull(row, Anum_pg_publication_rel_prattrs, NULL));
}

static bool restricts_leaf(const Publication *publication, Oid relid)
{
	ListCell *cell;

	foreach (cell, shard_tree_leaves(relid))
		if (restricts_table(publication, lfirst_oid(cell)))
			return true;
	return false;
}

void shard_hazards_report_publications(Oid relid, int level)
{
	List *all = find_publications(relid);
	ListCell *cell;

	foreach (cell, all)
	{
		const Publication *publication = GetPublication(lfirst_oid(cell));

		if (!publication->pubviaroot && restricts_leaf(publication, relid))
			ereport(
				ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("the shards of table \"%s\" would be published with all rows and columns",
						get_rel_name(relid)),
				 errdetail("Publication \"%s\" has a row filter or a column list, but lacks "
						   "publish_via_partition_root.",
						   publication->name),
				 errhint("Set that option with ALTER PUBLICATION.")));
		if (!publication->pubviaroot)
			ereport(
				level,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg(
					 "the changes of table \"%s\" will be published under the names of its shards",
					 get_rel_name(relid)),
				 errdetail("Publication \"%s\" lacks publish_via_partition_root, so its "
						   "subscribers would stop or miss rows.",
						   publication->name),
				 errhint("Set that option with ALTER PUBLICATION.")));
	}
}

static void report_triggers(void *arg)
{
	const TriggerCheck *check = arg;
	Datum values[] = {ObjectIdGetDatum(check->wanted->relid),
					  CStringGetTextDatum(check->wanted->column)};

	if (SPI_execute_with_args("SELECT nodedb.key_triggers($1, $2)", 2,
							  (Oid[]){REGCLASSOID, TEXTOID}, values, NULL, false,
							  1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not list the triggers");
	if (SPI_processed > 0)
		ereport(check->level,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("inserts into table \"%s\" will fail if a trigger changes their shard",
						get_rel_name(check->wanted->relid)),
				 errdetail("Trigger \"%s\" may assign column \"%s\".",
						   SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1),
						   check->wanted->column),
				 errhint("Assign the column with a default instead.")));
}

/* Most such functions work all the same, so this is never an error. */
static void report_compiled_trigger(void *arg)
{
	Oid relid = *(Oid *) arg;

	if (internal_run(
			"SELECT tgname FROM pg_catalog.pg_trigger JOIN pg_catalog.pg_proc p ON p.oid = tgfoid"
			" WHERE tgrelid = $1 AND tgtype & $2 <> 0 AND prolang = $3 LIMIT 1",
			ARGUMENTS(ARGUMENT_OID(relid), ARGUMENT_INT4(TRIGGER_TYPE_ROW),
					  ARGUMENT_OID(ClanguageId))) > 0)
		ereport(
			WARNING,
			(errmsg("trigger \"%s\" will see the shards of table \"%s\"", internal_text(0, 1),
					get_rel_name(relid)),
			 errdetail("Its function is written in C, so it gets the name and OID of a shard "
					   "instead of the table's."),
			 errhint(
				 "If it does not support partitioned tables, call nodedb.undistribute_table().")));
}

static void report_own_objects(void *arg)
{
	static const char query[] =
		"SELECT pg_catalog.pg_describe_object(class, object, 0) FROM ("
		"SELECT tableoid, oid, conrelid FROM pg_catalog.pg_constraint"
		" WHERE conislocal AND conparentid = 0 AND contype IN ('c', 'f')"
		" UNION ALL SELECT tableoid, oid, tgrelid FROM pg_catalog.pg_trigger"
		" WHERE tgparentid = 0 AND NOT tgisinternal"
		" UNION ALL SELECT c.tableoid, c.oid, indrelid FROM pg_catalog.pg_index"
		" JOIN pg_catalog.pg_class c ON c.oid = indexrelid WHERE indisunique AND NOT relispartition"
		") o (class, object, relid) JOIN pg_catalog.pg_inherits ON inhrelid = relid"
		" WHERE inhparent = $1 LIMIT 1";
	Oid relid = *(Oid *) arg;

	if (internal_run(query, ARGUMENTS(ARGUMENT_OID(relid))) > 0)
		ereport(
			WARNING,
			(errmsg("the constraints and triggers of single shards of table \"%s\" will be dropped",
					get_rel_name(relid)),
			 errdetail("One of them is %s.", internal_text(0, 1)),
			 errhint("Create them again on the table itself.")));
}

void shard_hazards_report_dropped_objects(Oid relid)
{
	if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE)
		session_internal(report_own_objects, &relid);
}

void shard_hazards_report(const Sharding *wanted, int level)
{
	shard_hazards_report_publications(wanted->relid, level);
	if (shard_tree_is_supported())
		session_internal(report_triggers, &(TriggerCheck){wanted, level});
	if (level == WARNING)
		session_internal(report_compiled_trigger, (void *) &wanted->relid);
}
