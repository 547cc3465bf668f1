/*
 * functions.c: SQL functions on top of shards.c: the argument forms of create_distributed_table(),
 * its dry run, and the shard of a value.
 *
 * Invariant: the dry run makes the checks of the real call, changes nothing and keeps no lock.
 */
#include "shards.h"

#include "overloads.h"
#include "session/session.h"
#include "util/hash_partitions.h"
#include "util/subtransaction.h"

#include "access/table.h"
#include "catalog/pg_inherits.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"

#define CREATE_ARGUMENTS 4

PG_FUNCTION_INFO_V1(nodedb_distribute_table);
PG_FUNCTION_INFO_V1(nodedb_shard_obstacle);
PG_FUNCTION_INFO_V1(nodedb_shard_of);

typedef struct DryRun
{
	FunctionCallInfo call;
	MemoryContext context;
	char *obstacle;
} DryRun;

static char *polymorphic_text(FunctionCallInfo fcinfo, int argument)
{
	Oid output;
	bool is_varlena;

	getTypeOutputInfo(get_fn_expr_argtype(fcinfo->flinfo, argument), &output, &is_varlena);
	return OidOutputFunctionCall(output, PG_GETARG_DATUM(argument));
}

/* A call of nodedb_create_distributed_table() with this call's table and column. */
static FunctionCallInfo make_create_call(FunctionCallInfo fcinfo)
{
	FunctionCallInfo call = palloc0(SizeForFunctionCallInfo(CREATE_ARGUMENTS));

	InitFunctionCallInfoData(*call, NULL, CREATE_ARGUMENTS, InvalidOid, NULL, NULL);
	call->args[0] = fcinfo->args[0];
	call->args[1] = fcinfo->args[1];
	call->args[2].isnull = call->args[3].isnull = true;
	return call;
}

/* create_distributed_table(relation, column_name cstring, shard_count) */
Datum nodedb_distribute_table(PG_FUNCTION_ARGS)
{
	FunctionCallInfo call = make_create_call(fcinfo);

	shard_overloads_check_call(fcinfo);
	if (!PG_ARGISNULL(1))
		call->args[1].value = DirectFunctionCall1(namein, PG_GETARG_DATUM(1));
	call->args[2] = fcinfo->args[2];
	return nodedb_create_distributed_table(call);
}

static void check_sharding(void *run)
{
	ddl_shards_check_create(((DryRun *) run)->call);
}

/* A passing condition, such as an index build or a lost majority, must not change the plan. */
static bool note_refusal(void *arg, const ErrorData *error)
{
	DryRun *run = arg;

	if (error->sqlerrcode != ERRCODE_FEATURE_NOT_SUPPORTED &&
		ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_SYNTAX_ERROR_OR_ACCESS_RULE_VIOLATION)
		return false;
	run->obstacle = MemoryContextStrdup(
		run->context, error->sqlerrcode == ERRCODE_FEATURE_NOT_SUPPORTED && error->detail != NULL
						  ? error->detail
						  : psprintf("Sharding would fail: %s.", error->message));
	return true;
}

static bool check_and_roll_back(void *run)
{
	(void) subtransaction_try(check_sharding, note_refusal, run);
	return false;
}

/* shard_obstacle(relation, column_name): why the table cannot be sharded, or NULL. */
Datum nodedb_shard_obstacle(PG_FUNCTION_ARGS)
{
	DryRun run = {.call = make_create_call(fcinfo), .context = CurrentMemoryContext};

	session_check_node();
	(void) subtransaction_keep_if(check_and_roll_back, &run);
	if (run.obstacle == NULL)
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(run.obstacle));
}

/* The table itself, or the first partition of a table whose partitions are sharded. */
static Relation open_hashed_table(Oid relid)
{
	Relation root = ddl_shards_open(relid);
	ListCell *cell;

	if (hash_partition_column(relid) > 0)
		return root;
	table_close(root, NoLock);
	foreach (cell, find_all_inheritors(relid, AccessShareLock, NULL))
		if (hash_partition_column(lfirst_oid(cell)) > 0)
			return table_open(lfirst_oid(cell), NoLock);
	ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
					errmsg("table \"%s\" is not sharded by a single column", get_rel_name(relid)),
					errhint("See nodedb.shards.")));
}

/* shard_of(relation, value): a null value has a shard too. */
Datum nodedb_shard_of(PG_FUNCTION_ARGS)
{
	bool isnull = PG_ARGISNULL(1);
	PartitionBoundInfo bounds;
	PartitionKey key;
	Relation rel;
	Datum value;
	uint64 hash;
	Oid input;
	Oid parameter;
	int shard = -1;

	if (PG_ARGISNULL(0))
		PG_RETURN_NULL();
	rel = open_hashed_table(PG_GETARG_OID(0));
	key = RelationGetPartitionKey(rel);
	getTypeInputInfo(key->parttypid[0], &input, &parameter);
	value = OidInputFunctionCall(input, isnull ? NULL : polymorphic_text(fcinfo, 1), parameter,
								 key->parttypmod[0]);
	hash = compute_partition_hash_value(1, key->partsupfunc, key->partcollation, &value, &isnull);
	bounds = RelationGetPartitionDesc(rel, true)->boundinfo;
	if (bounds != NULL && bounds->indexes[hash % bounds->nindexes] >= 0)
		shard = DatumGetInt32(bounds->datums[bounds->indexes[hash % bounds->nindexes]][1]);
	table_close(rel, NoLock);
	if (shard < 0)
		PG_RETURN_NULL();
	PG_RETURN_INT32(shard);
}
