/*
 * results.h: what the origin has worked out for a command, and replicas take over.
 */
#ifndef NODEDB_DDL_RESULTS_H
#define NODEDB_DDL_RESULTS_H

#include "ddl_internal.h"

#include "parser/parse_node.h"

/* The numbers are in the log. An expression is SQL text. */
typedef enum DdlResultKind
{
	RESULT_NEW_COLUMN = 1, /* column name; the expression that gives existing rows their value */
	RESULT_CONVERSION = 2, /* column name; the expression for USING */
	RESULT_GENERATION = 3, /* column name; the expression that SET EXPRESSION evaluates */
	RESULT_BOUND = 4,	   /* position among the statement's partition bounds; an expression */
	RESULT_TRIGGER = 5, /* name of an internal trigger at the origin; its description (names.c) */
	RESULT_INDEX_ORDER = 6, /* qualified table name; its indexes in the origin's order */
	RESULT_SETTING = 7,		/* name of a setting; its value */
	RESULT_USER_CODE = 8,	/* both empty: the command builds an index that runs user code */
	RESULT_FOLDS_UNUSED =
		9, /* both empty: only index builds need values of user code (folding.h) */
	RESULT_SCRIPT =
		10, /* search_path's reset value; session_replication_role. Also see extension_script.c. */
	RESULT_SCRIPT_STEP = 11, /* empty; when the command runs in that script (extension_script.c) */
	RESULT_NO_ADOPTION = 12, /* both empty: this IF NOT EXISTS does not end a concurrent build */
	RESULT_ADOPTION = 13,	 /* empty; the definition of the non-unique index that it adopts */
	RESULT_RESET = 14,	/* name of a stored custom setting; "t" if RESET ALL removes it, or "f" */
	RESULT_TARGET = 15, /* name of an object that the command names; its catalog's OID and schema */
	RESULT_ABSENT = 16	/* position, from 0, of a name that DROP IF EXISTS has skipped; empty */
} DdlResultKind;
#define RESULT_KIND_MAX RESULT_ABSENT

typedef struct DdlResult
{
	DdlResultKind kind;
	const char *key;
	const char *value;
} DdlResult;

extern bool results_contain(const List *results, DdlResultKind kind);

/* Add a result for the replicas. The origin runs the command as it was written. */
extern void results_add(DdlCommand *c, DdlResultKind kind, const char *key, const char *value);
/* Add a result that the origin uses too, so that its expression is evaluated only once. */
extern void results_add_constant(DdlCommand *c, DdlResultKind kind, const char *key,
								 const char *literal);

/*
 * Put the results into the statement, call `run`, and give the columns their real defaults. The
 * statement must be the caller's own copy. `c` is the running command, or NULL in a replay.
 */
extern void results_run(DdlCommand *c, Node *stmt, const List *results, void (*run)(void *arg),
						void *arg);

/* Call `run` for a CREATE INDEX that adopts an existing index, and show it to event triggers. */
extern void results_run_adoption(const DdlCommand *c, void (*run)(void *arg), void *arg);

/* Whether this is a CREATE TABLE that would fold a generation expression or a partition key. */
extern bool results_create_table_folds(const Node *stmt);
/* Replay such a statement, which must be the caller's own copy, without evaluating anything. */
extern void results_run_create_table(Node *stmt, void (*run)(void *arg), void *arg);

/* The DEFAULT or GENERATED clause of a column that has not been analyzed, or NULL. */
extern Constraint *results_value_clause(const ColumnDef *column);
/* Parse an expression of a result. */
extern Node *results_parse(const char *expression);
/* Evaluate an analyzed expression that has no column references. */
extern Const *results_evaluate(Node *expression);
/* Analyze a generation expression as PostgreSQL does, but without folding its constants. */
extern Node *results_analyze_generation(Relation rel, Node *raw, Oid type, int32 typmod,
										const char *source);

/* For the analysis of an expression that may refer to the relation's columns. */
extern ParseState *results_begin_analysis(Relation rel, const char *source);

#endif
