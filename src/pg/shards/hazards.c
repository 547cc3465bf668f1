/*
 * hazards.c: checks a table's publications and triggers before it is sharded (hazards.h).
 */
#include "hazards.h"

#include "session/session.h"
#include "shard_tree.h"

#include "access/xlog.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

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

void shard_hazards_report_publications(Oid relid, int level)
{
	List *all = find_publications(relid);
	ListCell *cell;

	foreach (cell, all)
	{
		const Publication *publication = GetPublication(lfirst_oid(cell));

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

void shard_hazards_report(const Sharding *wanted, int level)
{
	shard_hazards_report_publications(wanted->relid, level);
	if (shard_tree_is_supported())
		session_internal(report_triggers, &(TriggerCheck){wanted, level});
}
