/*
 * probe.c: the coordinator's side of probes (probe.h).
 *
 * Invariant: a probe counts as a change of its group, so the group's place can then move only by a
 * failover. A tuple ID that it has returned is therefore never sent to another replica untranslated.
 */
#include "probe.h"

#include "row_cache.h"

#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"

#include "access/genam.h"
#include "access/table.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "parser/parse_relation.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "utils/partcache.h"

#define REPLY_KB_MAX 1024

/* The lookups in one index, or by tuple ID in one table. */
typedef struct Probe
{
	Oid relid;
	Oid index;
	NdGroupId group;
	StringInfoData names;
	StringInfoData keys;
	const struct RowFormat *format;
	TupleTableSlot *key;
	List *answers;
} Probe;

bool probe_is_possible(void)
{
	return !remote_is_empty() && cluster_runs_0_7();
}

bool probe_table_is_remote(Oid relid)
{
	return OidIsValid(relid) && nodedb_relid_is_distributed(relid) &&
		   replicas_group_is_remote(writeset_group(relid));
}

/* ---- keys ---- */

List *probe_unique_indexes(Relation rel)
{
	const RelationInfo *info = relation_entry_full(rel)->info;
	List *indexes = info->identity != NULL ? list_make1(info->identity) : NIL;

	for (int i = 0; i < info->n_uniques; i++)
		indexes = lappend(indexes, info->uniques[i]);
	return indexes;
}

AttrNumber probe_table_column(Relation table, Relation shard, AttrNumber column)
{
	return (AttrNumber) attnameAttNum(table, NameStr(*attnumAttName(shard, column)), false);
}

TupleDesc probe_key_descriptor(Relation rel, Relation index)
{
	TupleDesc desc = CreateTemplateTupleDesc(IndexRelationGetNumberOfKeyAttributes(index));

	for (int i = 0; i < desc->natts; i++)
	{
		if (index->rd_index->indkey.values[i] == InvalidAttrNumber)
			row_codec_raise_mismatch();
		TupleDescCopyEntry(desc, (AttrNumber) (i + 1), RelationGetDescr(rel),
						   index->rd_index->indkey.values[i]);
	}
	return desc;
}

Oid probe_shard_of(Relation table, const Datum *values, const bool *nulls)
{
	PartitionKey key = RelationGetPartitionKey(table);
	Datum key_values[PARTITION_MAX_KEYS];
	bool key_nulls[PARTITION_MAX_KEYS];
	PartitionDesc shards;
	uint64 hash;
	int position;

	if (key == NULL)
		return RelationGetRelid(table);
	if (key->strategy != PARTITION_STRATEGY_HASH || key->partexprs != NIL)
		return InvalidOid;
	for (int i = 0; i < key->partnatts; i++)
	{
		key_values[i] = values[key->partattrs[i] - 1];
		key_nulls[i] = nulls[key->partattrs[i] - 1];
	}
	hash = compute_partition_hash_value(key->partnatts, key->partsupfunc, key->partcollation,
										key_values, key_nulls);
	/* Whether a partition that is being detached counts depends on the query's snapshot. */
	shards = RelationGetPartitionDesc(table, false);
	if (shards->nparts == 0 || shards->detached_exist)
		return InvalidOid;
	position = shards->boundinfo->indexes[hash % shards->boundinfo->nindexes];
	return position >= 0 && shards->is_leaf[position] ? shards->oids[position] : InvalidOid;
}

/* ---- collecting ---- */

static Probe *create_probe(Relation rel, Oid index_oid)
{
	Probe *probe = palloc(sizeof(Probe));
	Relation index;

	*probe = (Probe){RelationGetRelid(rel), index_oid, replicas_table_group(rel)};
	initStringInfo(&probe->names);
	initStringInfo(&probe->keys);
	protocol_put_table(&probe->names, rel);
	if (!OidIsValid(index_oid))
	{
		protocol_put_string(&probe->names, "");
		return probe;
	}
	index = index_open(index_oid, AccessShareLock);
	protocol_put_string(&probe->names, RelationGetRelationName(index));
	probe->key = MakeSingleTupleTableSlot(probe_key_descriptor(rel, index), &TTSOpsVirtual);
	probe->format = row_codec_describe(probe->key->tts_tupleDescriptor, CurrentMemoryContext);
	index_close(index, NoLock);
	return probe;
}

static Probe *add_lookup(List **probes, Relation rel, Oid index, ProbeAnswer *answer)
{
	Probe *probe = NULL;

	for (int i = 0; probe == NULL && i < list_length(*probes); i++)
	{
		Probe *other = list_nth(*probes, i);

		if (other->relid == RelationGetRelid(rel) && other->index == index)
			probe = other;
	}
	if (probe == NULL)
	{
		probe = create_probe(rel, index);
		*probes = lappend(*probes, probe);
	}
	*answer = (ProbeAnswer){.mark = PROBE_END};
	probe->answers = lappend(probe->answers, answer);
	return probe;
}

void probe_add_key(List **probes, Relation rel, const KeyIndex *index, const Datum *values,
				   ProbeAnswer *answer)
{
	Probe *probe = add_lookup(probes, rel, index->indexoid, answer);
	TupleTableSlot *key = ExecClearTuple(probe->key);
	RowCodec codec = row_codec_begin_format(probe->format, key->tts_tupleDescriptor);

	memcpy(key->tts_values, values, index->n_columns * sizeof(Datum));
	memset(key->tts_isnull, false, index->n_columns * sizeof(bool));
	row_codec_put(&codec, &probe->keys, ExecStoreVirtualTuple(key));
	row_codec_end(&codec);
}

void probe_add_tid(List **probes, Relation rel, ItemPointer tid, ProbeAnswer *answer)
{
	protocol_put_tid(&add_lookup(probes, rel, InvalidOid, answer)->keys, tid);
}

/* ---- requests ---- */

static Bitmapset *groups_of(List *probes)
{
	Bitmapset *groups = NULL;
	ListCell *cell;

	foreach (cell, probes)
		groups = bms_add_member(groups, (int) ((const Probe *) lfirst(cell))->group);
	return groups;
}

void probe_put(Request *request, List *probes, Snapshot snapshot)
{
	Bitmapset *groups = groups_of(probes);
	ListCell *cell;

	if (!bms_is_member((int) request->group, groups))
		return;
	request_put_snapshot(request, snapshot);
	/* The rows of all replies must fit into the row cache together. */
	pq_sendint32(&request->bytes, Min(work_mem / 8, REPLY_KB_MAX) * 1024 / bms_num_members(groups));
	foreach (cell, probes)
	{
		const Probe *probe = lfirst(cell);

		if (probe->group != request->group)
			continue;
		appendBinaryStringInfo(&request->bytes, probe->names.data, probe->names.len);
		pq_sendint32(&request->bytes, probe->keys.len);
		appendBinaryStringInfo(&request->bytes, probe->keys.data, probe->keys.len);
	}
}

static void get_answers(const Probe *probe, StringInfo reply)
{
	Relation rel = table_open(probe->relid, NoLock);
	RowCodec codec = row_codec_begin(rel);
	uint64 applied = pq_getmsgint64(reply);
	ProbeMark mark;

	for (int i = 0; (mark = (ProbeMark) pq_getmsgbyte(reply)) != PROBE_END; i++)
	{
		ProbeAnswer answer = {.mark = mark, .applied = applied, .epoch = remote_tid_epoch()};

		if (i == list_length(probe->answers))
			elog(ERROR, "a branch has answered more keys than it was asked for");
		if (mark == PROBE_FOUND)
		{
			answer.tid = reply_get_row(reply, rel, &codec, CurrentMemoryContext)->t_self;
			remote_count_rows(1);
		}
		*(ProbeAnswer *) list_nth(probe->answers, i) = answer;
	}
	row_codec_end(&codec);
	table_close(rel, NoLock);
}

void probe_get(const Request *request, List *probes, StringInfo reply)
{
	ListCell *cell;

	foreach (cell, probes)
		if (((const Probe *) lfirst(cell))->group == request->group)
			get_answers(lfirst(cell), reply);
}

void probe_send(List *probes, Snapshot snapshot)
{
	Bitmapset *asked = NULL;
	ListCell *cell;

	foreach (cell, probes)
	{
		const Probe *probe = lfirst(cell);
		Request request;

		if (bms_is_member((int) probe->group, asked))
			continue;
		asked = bms_add_member(asked, (int) probe->group);
		request_begin(&request, STORAGE_PROBE, table_open(probe->relid, NoLock));
		probe_put(&request, probes, snapshot);
		probe_get(&request, probes, request_send(&request, true));
		request.is_unrecorded = false; /* a failover has nothing to repeat */
		request_end(&request);
		table_close(request.rel, NoLock);
	}
}

HeapTuple probe_found_row(Relation rel, ProbeAnswer *answer)
{
	if (answer->mark != PROBE_FOUND || answer->epoch != remote_tid_epoch() ||
		row_cache_replaced_by(rel, &answer->tid) != InvalidCommandId)
		return NULL;
	return row_cache_find(rel, &answer->tid);
}
