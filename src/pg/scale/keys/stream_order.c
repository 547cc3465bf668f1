/*
 * stream_order.c: remembers in which groups a transaction has removed values (stream_order.h).
 */
#include "stream_order.h"

#include "capture/writeset.h"
#include "util/hash_table.h"

#include "access/xlog.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

/* They take about 25 MB. Each further removal counts as one of any value. */
#define REMOVALS_MAX 500000

typedef struct RemovedValue
{
	uint64 hash;
	Oid index;
	uint32 is_any; /* as wide as the padding would be */
} RemovedValue;

typedef struct Removal
{
	RemovedValue value;
	NdGroupId group; /* 0 stands for several */
} Removal;

static HTAB *removals; /* in TopTransactionContext, or NULL */

void stream_order_note_removal(Relation shard, const GlobalKey *key, const uint64 *hash)
{
	RemovedValue value = {.index = key->index, .is_any = true};
	NdGroupId group = writeset_group(RelationGetRelid(shard));
	Removal *removal;
	bool found;

	if (!XLogLogicalInfoActive())
		return;
	if (removals == NULL)
		removals = hash_table_create("nodedb removed values", 16, sizeof(value), sizeof(Removal),
									 TopTransactionContext);
	if (hash != NULL && hash_get_num_entries(removals) < REMOVALS_MAX)
		value = (RemovedValue){*hash, key->index, false};
	removal = hash_search(removals, &value, HASH_ENTER, &found);
	removal->group = found && removal->group != group ? 0 : group;
}

static bool was_removed_elsewhere(Relation shard, RemovedValue value)
{
	const Removal *removal = hash_search(removals, &value, HASH_FIND, NULL);

	return removal != NULL && removal->group != writeset_group(RelationGetRelid(shard));
}

void stream_order_check_addition(Relation shard, const GlobalKey *key, uint64 hash)
{
	if (removals != NULL &&
		(was_removed_elsewhere(shard, (RemovedValue){hash, key->index, false}) ||
		 was_removed_elsewhere(shard, (RemovedValue){0, key->index, true})))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot move a value of unique index \"%s\" to another data group",
							   get_rel_name(key->index)),
						errdetail("\"wal_level\" is \"logical\", and a change stream could show "
								  "the new row before the removal of the old one."),
						errhint("Remove the value in one transaction, and add it in the next.")));
}

void stream_order_forget(void)
{
	removals = NULL;
}
