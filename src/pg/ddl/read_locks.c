/*
 * read_locks.c: locks the relations that a schema change only reads or refers to (read_locks.h).
 *
 * These are in the queries of views, SQL functions, rules and policies, and in clauses such as LIKE.
 * They have no reserved keys. reserve.c locks them early only so that the command does not wait for
 * them while it holds the schema lock.
 *
 * Invariant: a relation that is missed here is still locked by the command itself. That can cause a
 * deadlock, but no wrong result.
 */
#include "read_locks.h"

#include "grant_locks.h"

#include "util/subtransaction.h"

#include "access/relation.h"
#include "catalog/namespace.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_type.h"
#include "rewrite/rewriteHandler.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/rel.h"

/* ---- names ---- */

typedef struct QueryNames
{
	List *relations; /* RangeVar * */
	List *ctes;		 /* String * */
} QueryNames;

static bool collect_names(Node *node, QueryNames *names)
{
	if (node == NULL || IsA(node, LockingClause) || IsA(node, IntoClause))
		return false;
	if (IsA(node, RangeVar))
		names->relations = lappend(names->relations, node);
	else if (IsA(node, CommonTableExpr))
		names->ctes = lappend(names->ctes, makeString(((CommonTableExpr *) node)->ctename));
	return raw_expression_tree_walker(node, collect_names, names);
}

/* For a raw query or expression. */
static void add_query(ReadLocks *locks, Node *query)
{
	QueryNames names = {0};
	ListCell *cell;

	(void) collect_names(query, &names);
	foreach (cell, names.relations)
	{
		RangeVar *name = lfirst(cell);

		if (name->schemaname != NULL || !list_member(names.ctes, makeString(name->relname)))
			locks->names = lappend(locks->names, name);
	}
}

/* For the statements of a function or a rule. Utility commands there lock nothing yet. */
static void add_body(ReadLocks *locks, Node *body)
{
	ListCell *cell;

	if (body == NULL)
		return;
	if (IsA(body, List))
		foreach (cell, (List *) body)
			add_body(locks, lfirst(cell));
	else if (IsA(body, RawStmt))
		add_body(locks, ((RawStmt *) body)->stmt);
	else if (IsA(body, ReturnStmt))
		add_query(locks, ((ReturnStmt *) body)->returnval);
	else if (IsA(body, SelectStmt) || IsA(body, InsertStmt) || IsA(body, UpdateStmt) ||
			 IsA(body, DeleteStmt) || IsA(body, MergeStmt))
		add_query(locks, body);
}

static DefElem *find_option(List *options, const char *name)
{
	ListCell *cell;

	foreach (cell, options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, name) == 0)
			return lfirst(cell);
	return NULL;
}

typedef struct BodyText
{
	const char *text;
	List *statements;
} BodyText;

static void parse_body(void *arg)
{
	BodyText *body = arg;

	body->statements = pg_parse_query(body->text);
}

/* The command reports such an error itself, with the right position. */
static bool is_parse_error(void *arg, const ErrorData *error)
{
	return error->cursorpos > 0;
}

static bool is_polymorphic(const CreateFunctionStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->parameters)
	{
		const TypeName *name = lfirst_node(FunctionParameter, cell)->argType;
		Oid type = name->pct_type ? InvalidOid : LookupTypeNameOid(NULL, name, true);

		if (IsPolymorphicType(type))
			return true;
	}
	return false;
}

/* PostgreSQL analyzes and rewrites a body to check it, unless the argument types are unknown. */
static void add_function(ReadLocks *locks, const CreateFunctionStmt *stmt)
{
	DefElem *language = find_option(stmt->options, "language");
	DefElem *text = find_option(stmt->options, "as");
	BodyText body = {0};

	locks->expands_views = check_function_bodies;
	add_body(locks, stmt->sql_body);
	if (!check_function_bodies || text == NULL || language == NULL ||
		strcmp(defGetString(language), "sql") != 0 || is_polymorphic(stmt))
		return;
	body.text = strVal(linitial((List *) text->arg));
	if (subtransaction_try(parse_body, is_parse_error, &body))
		add_body(locks, (Node *) body.statements);
}

static void add_sequence_owner(ReadLocks *locks, List *options)
{
	DefElem *owner = find_option(options, "owned_by");
	int length = owner != NULL ? list_length((List *) owner->arg) : 0;

	if (length > 1)
		locks->names = lappend(locks->names, makeRangeVarFromNameList(list_truncate(
												 list_copy((List *) owner->arg), length - 1)));
}

static void add_node(ReadLocks *locks, Node *node)
{
	ListCell *cell;

	switch (node != NULL ? nodeTag(node) : T_Invalid)
	{
		case T_List:
			foreach (cell, (List *) node)
				add_node(locks, lfirst(cell));
			break;
		case T_CreateForeignTableStmt:
		case T_CreateStmt:
			add_node(locks, (Node *) ((CreateStmt *) node)->tableElts);
			break;
		case T_TableLikeClause:
			locks->names = lappend(locks->names, ((TableLikeClause *) node)->relation);
			break;
		case T_CreateTableAsStmt:
			if (!((CreateTableAsStmt *) node)->into->skipData)
				locks->query = ((CreateTableAsStmt *) node)->query;
			break;
		case T_ViewStmt:
			add_query(locks, ((ViewStmt *) node)->query);
			break;
		case T_CreateFunctionStmt:
			add_function(locks, (CreateFunctionStmt *) node);
			break;
		case T_RuleStmt:
			add_query(locks, ((RuleStmt *) node)->whereClause);
			add_body(locks, (Node *) ((RuleStmt *) node)->actions);
			break;
		case T_CreatePolicyStmt:
			add_query(locks, ((CreatePolicyStmt *) node)->qual);
			add_query(locks, ((CreatePolicyStmt *) node)->with_check);
			break;
		case T_AlterPolicyStmt:
			add_query(locks, ((AlterPolicyStmt *) node)->qual);
			add_query(locks, ((AlterPolicyStmt *) node)->with_check);
			break;
		case T_CreateSeqStmt:
			add_sequence_owner(locks, ((CreateSeqStmt *) node)->options);
			break;
		case T_AlterSeqStmt:
			add_sequence_owner(locks, ((AlterSeqStmt *) node)->options);
			break;
		case T_CreatePublicationStmt:
			add_node(locks, (Node *) ((CreatePublicationStmt *) node)->pubobjects);
			break;
		case T_AlterPublicationStmt:
			add_node(locks, (Node *) ((AlterPublicationStmt *) node)->pubobjects);
			break;
		case T_PublicationObjSpec:
			if (((PublicationObjSpec *) node)->pubtable != NULL)
				locks->names =
					lappend(locks->names, ((PublicationObjSpec *) node)->pubtable->relation);
			break;
		default:
			break;
	}
}

ReadLocks read_locks_find(Node *stmt)
{
	ReadLocks locks = {.grant = grant_locks_are_needed(stmt) ? stmt : NULL};

	add_node(&locks, stmt);
	return locks;
}

bool read_locks_any(const ReadLocks *locks)
{
	return locks->names != NIL || locks->query != NULL || locks->grant != NULL;
}

/* ---- locks ---- */

static bool lock_in_query(Node *node, List **locked);

static void lock_with_sources(Oid relid, List **locked)
{
	Relation rel;

	if (list_member_oid(*locked, relid) ||
		(rel = try_relation_open(relid, AccessShareLock)) == NULL)
		return;
	*locked = lappend_oid(*locked, relid);
	if (rel->rd_rel->relkind == RELKIND_VIEW)
		(void) lock_in_query(copyObject((Node *) get_view_query(rel)), locked);
	relation_close(rel, NoLock);
}

static bool lock_in_query(Node *node, List **locked)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
		return query_tree_walker((Query *) node, lock_in_query, locked, QTW_EXAMINE_RTES_BEFORE);
	if (!IsA(node, RangeTblEntry))
		return expression_tree_walker(node, lock_in_query, locked);
	if (((RangeTblEntry *) node)->rtekind == RTE_RELATION)
		lock_with_sources(((RangeTblEntry *) node)->relid, locked);
	return false;
}

/* A missing privilege must not be reported yet, because this node may not have applied a GRANT. */
bool read_locks_may_look_up(const RangeVar *name)
{
	Oid schema;

	if (name->schemaname == NULL)
		return true;
	schema = get_namespace_oid(name->schemaname, true);
	return OidIsValid(schema) &&
		   object_aclcheck(NamespaceRelationId, schema, GetUserId(), ACL_USAGE) == ACLCHECK_OK;
}

void read_locks_take(const ReadLocks *locks)
{
	List *locked = NIL;
	ListCell *cell;

	foreach (cell, locks->names)
	{
		RangeVar *name = lfirst_node(RangeVar, cell);
		Oid relid = read_locks_may_look_up(name) ? RangeVarGetRelid(name, AccessShareLock, true)
												 : InvalidOid;

		if (OidIsValid(relid) && locks->expands_views)
			lock_with_sources(relid, &locked);
	}
	(void) lock_in_query(locks->query, &locked);
	if (locks->grant != NULL)
		grant_locks_take(locks->grant);
}
