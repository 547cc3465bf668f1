/*
 * bounds.c: replicates partition bounds as constants (bounds.h).
 *
 * A bound can be any expression, even a volatile one. PostgreSQL evaluates it once and stores only
 * its value. The origin does that before the command, and all nodes run the command with the value.
 *
 * Invariant: a bound that PostgreSQL would reject without evaluating it is left as it is, so that
 * the client gets PostgreSQL's error.
 */
#include "bounds.h"

#include "replayable.h"
#include "results.h"

#include "util/rights.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_coerce.h"
#include "parser/parse_collate.h"
#include "parser/parse_expr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/partcache.h"

typedef struct Bound
{
	Node **raw;
	const PartitionBoundSpec *spec;
	const RangeVar *parent; /* NULL in CREATE SCHEMA, which may create the parent too */
	LOCKMODE lock_mode;		/* what the command takes on the parent */
	int key_column;
} Bound;

static List *add_datums(List *bounds, List *datums, Bound bound, bool is_range)
{
	ListCell *cell;

	foreach (cell, datums)
	{
		bound.raw = (Node **) &lfirst(cell);
		bound.key_column = is_range ? foreach_current_index(cell) : 0;
		bounds = lappend(bounds, memcpy(palloc(sizeof(Bound)), &bound, sizeof(Bound)));
	}
	return bounds;
}

static List *add_specification(List *bounds, PartitionBoundSpec *spec, const RangeVar *parent,
							   LOCKMODE lock_mode)
{
	Bound bound = {.spec = spec, .parent = parent, .lock_mode = lock_mode};

	if (spec == NULL)
		return bounds;
	bounds = add_datums(bounds, spec->listdatums, bound, false);
	bounds = add_datums(bounds, spec->lowerdatums, bound, true);
	return add_datums(bounds, spec->upperdatums, bound, true);
}

/* The order is part of the record format. */
static List *find_bounds(Node *stmt)
{
	List *bounds = NIL;
	ListCell *cell;

	if ((IsA(stmt, CreateStmt) || IsA(stmt, CreateForeignTableStmt)) &&
		((CreateStmt *) stmt)->partbound != NULL)
		return add_specification(NIL, ((CreateStmt *) stmt)->partbound,
								 linitial(((CreateStmt *) stmt)->inhRelations),
								 AccessExclusiveLock);
	if (IsA(stmt, AlterTableStmt))
		foreach (cell, ((AlterTableStmt *) stmt)->cmds)
			if (lfirst_node(AlterTableCmd, cell)->subtype == AT_AttachPartition)
				bounds = add_specification(
					bounds, ((PartitionCmd *) lfirst_node(AlterTableCmd, cell)->def)->bound,
					((AlterTableStmt *) stmt)->relation, ShareUpdateExclusiveLock);
	if (IsA(stmt, CreateSchemaStmt))
		foreach (cell, ((CreateSchemaStmt *) stmt)->schemaElts)
			if (IsA(lfirst(cell), CreateStmt))
				bounds = add_specification(bounds, lfirst_node(CreateStmt, cell)->partbound, NULL,
										   NoLock);
	return bounds;
}

static bool fits_key(const PartitionBoundSpec *spec, const PartitionKeyData *key)
{
	return spec->strategy == (char) key->strategy &&
		   (spec->strategy != PARTITION_STRATEGY_RANGE ||
			(list_length(spec->lowerdatums) == key->partnatts &&
			 list_length(spec->upperdatums) == key->partnatts));
}

/* Returns false if the command is going to fail because of its parent. */
static bool find_key_type(const Bound *bound, Oid *type, int32 *typmod)
{
	Oid relid = RangeVarGetRelid(bound->parent, NoLock, true);
	PartitionKey key;
	Relation parent;
	bool found;

	if (get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE ||
		!object_ownercheck(RelationRelationId, relid, GetUserId()))
		return false;
	parent = table_open(relid, bound->lock_mode);
	key = RelationGetPartitionKey(parent);
	found = fits_key(bound->spec, key);
	if (found)
	{
		*type = get_partition_col_typid(key, bound->key_column);
		*typmod = get_partition_col_typmod(key, bound->key_column);
	}
	table_close(parent, NoLock);
	return found;
}

/* Returns NULL if there is nothing to evaluate. */
static Node *analyze_bound(const Bound *bound, const char *source)
{
	ParseState *pstate = make_parsestate(NULL);
	Node *raw = copyObject(*bound->raw);
	Oid type = InvalidOid;
	int32 typmod = -1;
	Node *value;

	/* A column reference is MINVALUE, MAXVALUE or an error. */
	if (IsA(raw, ColumnRef) || (bound->parent != NULL && !find_key_type(bound, &type, &typmod)))
		return NULL;
	pstate->p_sourcetext = source;
	value = transformExpr(pstate, raw, EXPR_KIND_PARTITION_BOUND);
	if (OidIsValid(type))
		value = coerce_to_target_type(pstate, value, exprType(value), type, typmod,
									  COERCION_ASSIGNMENT, COERCE_IMPLICIT_CAST, -1);
	assign_expr_collations(pstate, value);
	return value;
}

static char *print_bound(const Bound *bound, Const *value)
{
	char *literal = replayable_literal(value->consttype, value->constvalue, value->constisnull);

	if (literal == NULL || get_typtype(value->consttype) == TYPTYPE_PSEUDO)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot replicate a computed partition bound of type %s",
						format_type_be(value->consttype)),
				 errdetail("The value cannot be read back from its text in this command."),
				 errhint("Reset array_nulls and xmloption, or write the bound as a literal.")));
	if (bound->parent != NULL)
		return literal;
	return psprintf("%s::%s", literal,
					format_type_extended(value->consttype, -1,
										 FORMAT_TYPE_TYPEMOD_GIVEN | FORMAT_TYPE_FORCE_QUALIFY));
}

static void evaluate_bounds(DdlCommand *c, const List *bounds)
{
	ListCell *cell;

	foreach (cell, bounds)
	{
		Node *expression = analyze_bound(lfirst(cell), c->source);
		Const *value;

		if (replayable_expression(expression))
			continue;
		value = results_evaluate(expression);
		ddl_refuse_local_objects((Node *) value);
		results_add_constant(c, RESULT_BOUND, psprintf("%d", foreach_current_index(cell)),
							 print_bound(lfirst(cell), value));
	}
}

/*
 * The elements of CREATE SCHEMA run as the schema's owner, and with the schema first in the search
 * path. An empty schema stands in for it here.
 */
static void evaluate_in_new_schema(DdlCommand *c, const List *bounds)
{
	const CreateSchemaStmt *stmt = castNode(CreateSchemaStmt, c->stmt);
	Oid owner = stmt->authrole != NULL ? get_rolespec_oid(stmt->authrole, false) : GetUserId();
	char *name = stmt->schemaname != NULL ? stmt->schemaname : GetUserNameFromId(owner, false);
	ObjectAddress schema = {NamespaceRelationId};
	Rights caller;

	if (!member_can_set_role(GetUserId(), owner) || OidIsValid(get_namespace_oid(name, true)))
		return; /* the command is going to fail */
	schema.objectId = NamespaceCreate(name, owner, false);
	CommandCounterIncrement();
	caller =
		rights_of_role(owner, psprintf("%s, %s", quote_identifier(name), namespace_search_path));
	evaluate_bounds(c, bounds);
	rights_back(&caller);
	performDeletion(&schema, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
	CommandCounterIncrement();
}

static bool has_computed_bound(const List *bounds)
{
	const ListCell *cell;

	foreach (cell, bounds)
		if (!IsA(*((const Bound *) lfirst(cell))->raw, A_Const))
			return true;
	return false;
}

void bounds_evaluate(DdlCommand *c)
{
	List *bounds = find_bounds(c->stmt);

	if (IsA(c->stmt, CreateSchemaStmt) && has_computed_bound(bounds))
		evaluate_in_new_schema(c, bounds);
	else
		evaluate_bounds(c, bounds);
}

void bounds_substitute(Node *stmt, const List *results)
{
	List *bounds = results != NIL ? find_bounds(stmt) : NIL;
	const ListCell *cell;

	foreach (cell, results)
	{
		const DdlResult *result = lfirst(cell);
		int position;

		if (result->kind != RESULT_BOUND)
			continue;
		position = pg_strtoint32(result->key);
		if (position < 0 || position >= list_length(bounds))
			ereport(ERROR,
					(errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is malformed")));
		*((Bound *) list_nth(bounds, position))->raw = results_parse(result->value);
	}
}
