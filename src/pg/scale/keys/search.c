/*
 * search.c: divides a search among this node and the branches (search.h).
 *
 * Invariants:
 * 1. A node applies all its parts of a transaction at once. Its watermark of group 1 therefore tells
 *    which changes of global keys its shards show, and a search needs no ReadIndex round.
 * 2. A branch locks only shards. A schema change may already hold their table on its node, and be
 *    waiting for the coordinator.
 */
#include "search.h"

#include "placement.h"
#include "scale/remote/bundle.h"
#include "scale/remote/protocol.h"
#include "scale/remote/row_codec.h"
#include "scale/remote/view.h"
#include "session/read_view.h"
#include "shmem.h"
#include "state/applier/index_aside.h"
#include "state/replica/replicas.h"
#include "wait.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/partition.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define ATTEMPTS_MAX 4

/* The shards of one search that are in one remote group. */
typedef struct RemotePart
{
	KeySearch *search;
	NdGroupId group;
	StringInfoData shards;
} RemotePart;

void key_search_encode(StringInfo out, GlobalKey *key, const Datum *values, const bool *nulls)
{
	RowCodec codec;

	if (key->format == NULL)
		key->format = row_codec_describe(key->columns, GetMemoryChunkContext(key));
	codec = row_codec_begin_format(key->format, key->columns);
	row_codec_put_values(&codec, out, values, nulls);
	row_codec_end(&codec);
}

KeySearch *key_search_create(GlobalKey *key)
{
	KeySearch *search = palloc0(sizeof(KeySearch));

	search->key = key;
	initStringInfo(&search->values);
	return search;
}

KeySearch *key_search_create_one(GlobalKey *key, const Datum *values, const bool *nulls)
{
	KeySearch *search = key_search_create(key);

	key_search_encode(&search->values, key, values, nulls);
	search->count = 1;
	return search;
}

static void read_pairs(KeySearch *search, StringInfo pairs)
{
	while (pairs->cursor < pairs->len)
	{
		uint32 value = pq_getmsgint(pairs, 4);
		uint32 position = pq_getmsgint(pairs, 4);
		KeyHit *hit;

		if (value >= (uint32) search->count || position >= (uint32) search->key->shard_count)
		{
			search->is_complete = false;
			continue;
		}
		hit = &search->hits[value];
		if (hit->count == 0 ||
			(hit->count == 1 && (hit->shards[0] != (int) position || search->key->is_pending)))
			hit->shards[hit->count++] = (int) position;
	}
}

/* ---- local shards ---- */

static bool snapshot_shows_group(Snapshot snapshot, NdGroupId group, bool is_remote)
{
	const ReadView *view = read_view_of(snapshot);

	if (snapshot == NULL)
		return true;
	if (view == NULL)
		return !is_remote && replicas_changed_at(group) <= read_view_changes_seen();
	if (group >= view->group_count || !read_view_includes(view, group))
		return false;
	if (!is_remote)
		return bms_is_member((int) group, view->local) &&
			   replicas_changed_at(group) <= view->change_count;
	return view->cluster != NULL ? cluster_snapshot_covers(view->cluster, group) : view->node != 0;
}

/* Returns NULL for a remote one. A schema change or TRUNCATE may have gathered its rows here. */
static Relation open_local_shard(Oid relid)
{
	Relation shard;

	if (replicas_group_is_remote(writeset_group(relid)) && !writeset_has_utility() &&
		!writeset_has_emptied())
		return NULL;
	shard = table_open(relid, AccessShareLock);
	if (!replicas_table_is_remote(shard))
		return shard;
	table_close(shard, AccessShareLock);
	return NULL;
}

static void search_local_shard(const GlobalKey *key, int position, Relation shard,
							   SoughtValues *sought, Snapshot snapshot, StringInfo pairs)
{
	/* REINDEX CONCURRENTLY may have replaced the index before the shard was locked. */
	Relation index = index_open(key->is_outdated ? index_get_partition(shard, key->index)
												 : key->shard_indexes[position],
								AccessShareLock);

	if (snapshot == NULL)
		index_aside_check_read(index);
	if (snapshot == NULL || (!index_is_set_aside(index) &&
							 snapshot_shows_group(snapshot, replicas_table_group(shard), false)))
		shard_scan(sought, shard, index, snapshot, position, pairs);
	else
		shard_scan_put_pair(pairs, KEY_SEARCH_SKIPPED, position);
	index_close(index, AccessShareLock);
}

/* ---- remote shards ---- */

static List *add_remote_shard(List *parts, KeySearch *search, int position, Snapshot snapshot)
{
	Oid shard = search->key->shards[position];
	NdGroupId group = writeset_group(shard);
	const char *index = get_rel_name(search->key->shard_indexes[position]);
	RemotePart *part = NULL;

	if (index == NULL || !snapshot_shows_group(snapshot, group, true))
	{
		search->is_complete = false;
		return parts;
	}
	for (int i = 0; part == NULL && i < list_length(parts); i++)
		if (((RemotePart *) list_nth(parts, i))->group == group)
			part = list_nth(parts, i);
	if (part == NULL)
	{
		part = palloc(sizeof(RemotePart));
		*part = (RemotePart){search, group};
		initStringInfo(&part->shards);
		parts = lappend(parts, part);
	}
	pq_sendint32(&part->shards, position);
	protocol_put_string(&part->shards, get_namespace_name(get_rel_namespace(shard)));
	protocol_put_string(&part->shards, get_rel_name(shard));
	protocol_put_string(&part->shards, index);
	return parts;
}

/* Returns the lowest of the nodes' watermarks. */
static uint64 search_remote_parts(List *parts, Snapshot snapshot)
{
	RemoteCall *calls = palloc(list_length(parts) * sizeof(RemoteCall));
	uint64 applied = PG_UINT64_MAX;

	for (int i = 0; i < list_length(parts); i++)
	{
		const RemotePart *part = list_nth(parts, i);
		StringInfo request = makeStringInfo();

		remote_view_put_snapshot(request, part->group, snapshot);
		pq_sendint32(request, part->search->count);
		bundle_put_bytes(request, &part->search->values);
		appendBinaryStringInfo(request, part->shards.data, part->shards.len);
		calls[i] = (RemoteCall){part->group, request};
	}
	if (parts != NIL)
		remote_call_many(REMOTE_SERVICE_KEY_SEARCH, calls, list_length(parts));
	for (int i = 0; i < list_length(parts); i++)
	{
		uint64 watermark = pq_getmsgint64(calls[i].reply);

		applied = Min(applied, watermark);
		read_pairs(((RemotePart *) list_nth(parts, i))->search, calls[i].reply);
	}
	return applied;
}

/* ---- all shards ---- */

/* Returns the RemoteParts that are left. */
static List *search_here(KeySearch *search, Snapshot snapshot, bool stops_early)
{
	const GlobalKey *key = search->key;
	SoughtValues sought = {search->values, search->count};
	StringInfo pairs = makeStringInfo();
	List *parts = NIL;

	search->hits = palloc0(search->count * sizeof(KeyHit));
	search->is_complete = true;
	for (int i = 0; i < key->shard_count; i++)
	{
		Relation shard;

		if (!OidIsValid(key->shard_indexes[i]) ||
			(OidIsValid(search->only_shard) && key->shards[i] != search->only_shard))
			continue;
		shard = open_local_shard(key->shards[i]);
		if (shard == NULL)
		{
			parts = add_remote_shard(parts, search, i, snapshot);
			continue;
		}
		search_local_shard(key, i, shard, &sought, snapshot, pairs);
		table_close(shard, AccessShareLock);
		read_pairs(search, pairs);
		if (stops_early && search->hits[0].count > 0)
			return NIL;
	}
	return parts;
}

void key_search_snapshot(KeySearch *search, Snapshot snapshot, bool stops_early)
{
	(void) search_remote_parts(search_here(search, snapshot, stops_early), snapshot);
}

pg_noreturn static void raise_schema_change(void)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access due to a concurrent schema change"),
					errdetail("Shards were changed while a unique constraint was checked."),
					errhint("Retry the transaction.")));
}

/* A shard that is not locked can get another name or another group, so this may take two attempts. */
uint64 key_search_newest(List *searches, uint64 required)
{
	wait_watermark(PLACEMENT_DEFAULT, required, nodedb_commit_timeout);
	remote_require(PLACEMENT_DEFAULT, required);
	for (int attempt = 0; attempt < ATTEMPTS_MAX; attempt++)
	{
		uint64 here = nodedb_watermark(PLACEMENT_DEFAULT);
		uint64 there;
		List *parts = NIL;
		bool is_complete = true;
		ListCell *cell;

		AcceptInvalidationMessages();
		foreach (cell, searches)
		{
			KeySearch *search = lfirst(cell);

			if (search->key->is_outdated)
				search->key = global_keys_find(search->key->index);
			if (search->key == NULL)
				raise_schema_change();
			parts = list_concat(parts, search_here(search, NULL, false));
		}
		there = search_remote_parts(parts, NULL);
		foreach (cell, searches)
			is_complete &= ((KeySearch *) lfirst(cell))->is_complete;
		if (is_complete)
			return Min(here, there);
	}
	raise_schema_change();
}
