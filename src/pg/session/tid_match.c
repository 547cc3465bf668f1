/*
 * tid_match.c: proves that a statement compares ctids only within one shard (tid_match.h).
 */
#include "tid_match.h"

#include "util/hash_partitions.h"
#include "util/var_query.h"

#include "access/sysattr.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "utils/lsyscache.h"

typedef struct Search
{
	List *queries; /* the current query, then those around it */
	List *rows;	   /* the range table entries of sharded tables whose ctid is named */
	List *pairs;   /* lists of two entries whose distribution columns are equal */
} Search;

/* Like hash_partition_column(), but also for a table whose partitions are sharded. */
static int find_distribution_column(Oid relid)
{
	int column = hash_partition_column(relid);
	const ListCell *cell;

	if (column >= 0 || get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE)
		return column;
	foreach (cell, find_inheritance_children(relid, NoLock))
	{
		int found = find_distribution_column(lfirst_oid(cell));
		const char *name =
			found > 0 ? get_attname(lfirst_oid(cell), (AttrNumber) found, true) : NULL;

		if (found < 0)
			continue;
		if (name == NULL || (column > 0 && column != get_attnum(relid, name)))
			return 0;
		column = get_attnum(relid, name);
	}
	return column;
}

/*
 * Returns the entry of the table whose distribution column the expression is, or NULL. `link` is the
 * IN or ANY that the expression belongs to, or NULL.
 */
static RangeTblEntry *find_distributed_row(Node *node, List *queries, const SubLink *link)
{
	Query *subquery;
	AttrNumber column;

	node = strip_implicit_coercions(node);
	if (IsA(node, Var))
	{
		const Var *var = (Var *) node;
		RangeTblEntry *source;

		queries = list_copy_tail(queries, (int) var->varlevelsup);
		source = rt_fetch(var->varno, linitial_node(Query, queries)->rtable);
		column = var->varattno;
		if (column > 0 && source->rtekind == RTE_RELATION)
			return column == find_distribution_column(source->relid) ? source : NULL;
		if (pg_grouped_expression(source, column) != NULL)
			return find_distributed_row(pg_grouped_expression(source, column), queries, NULL);
		subquery = source->subquery;
	}
	else if (link != NULL && IsA(node, Param) && ((Param *) node)->paramkind == PARAM_SUBLINK)
	{
		subquery = (Query *) link->subselect;
		column = (AttrNumber) ((Param *) node)->paramid;
	}
	else
		return NULL;
	if (column <= 0 || subquery == NULL || subquery->setOperations != NULL)
		return NULL;
	return find_distributed_row((Node *) get_tle_by_resno(subquery->targetList, column)->expr,
								lcons(subquery, list_copy(queries)), NULL);
}

static void add_pairs(Node *condition, const SubLink *link, Search *search)
{
	const OpExpr *test = (OpExpr *) condition;
	ListCell *cell;

	if (is_andclause(condition))
		foreach (cell, ((BoolExpr *) condition)->args)
			add_pairs(lfirst(cell), link, search);
	else if (is_opclause(condition) && op_hashjoinable(test->opno, exprType(linitial(test->args))))
		search->pairs =
			lappend(search->pairs,
					list_make2(find_distributed_row(linitial(test->args), search->queries, link),
							   find_distributed_row(lsecond(test->args), search->queries, link)));
}

static void add_row(const Var *var, Search *search)
{
	const Query *query = var_query(var, search->queries);
	RangeTblEntry *source = rt_fetch(var->varno, query->rtable);

	if (find_distribution_column(source->relid) >= 0)
		search->rows = list_append_unique_ptr(search->rows, source);
}

static bool walk(Node *node, Search *search)
{
	if (node == NULL)
		return false;
	if (IsA(node, Query))
	{
		search->queries = lcons(node, search->queries);
		(void) query_tree_walker((Query *) node, walk, search, QTW_IGNORE_JOINALIASES);
		search->queries = list_delete_first(search->queries);
		return false;
	}
	if (IsA(node, Var) && ((Var *) node)->varattno == SelfItemPointerAttributeNumber)
		add_row((Var *) node, search);
	else if (IsA(node, WindowFunc) && ((WindowFunc *) node)->args != NIL)
		search->rows = lappend(search->rows, node); /* It can bring the ctid of a third row. */
	else if (IsA(node, FromExpr))
		add_pairs(((FromExpr *) node)->quals, NULL, search);
	else if (IsA(node, JoinExpr))
		add_pairs(((JoinExpr *) node)->quals, NULL, search);
	else if (IsA(node, SubLink) && ((SubLink *) node)->subLinkType == ANY_SUBLINK)
		add_pairs(((SubLink *) node)->testexpr, (SubLink *) node, search);
	return expression_tree_walker(node, walk, search);
}

bool tid_match_is_within_shard(Query *query)
{
	Search search = {0};
	ListCell *cell;

	(void) walk((Node *) query, &search);
	foreach (cell, search.pairs)
		if (list_length(search.rows) == 2 && list_difference_ptr(search.rows, lfirst(cell)) == NIL)
			return true;
	return false;
}
