/*
 * adoption_checks.h: the catalog queries that find what an adoption would refuse, change or leave on
 * its node. They are here because the server (src/pg/operate/adoption/report.c) and "nodedb check"
 * both run them.
 *
 * Invariants:
 * 1. The queries need neither the library nor the extension, and change nothing.
 * 2. The checks with the outcome "refused" come first.
 */
#ifndef NODEDB_ADOPTION_CHECKS_H
#define NODEDB_ADOPTION_CHECKS_H

/*
 * A WITH clause that defines `local (classid, objid)`, the objects that cannot be replicated.
 *
 * A part of an object, such as a view's rule or a table's constraint, makes its owner local, and a
 * child table its parent. The search ends at an ordinary table, which the report then refuses.
 */
#define ADOPTION_LOCAL_OBJECTS                                                                     \
	"WITH RECURSIVE local (classid, objid) AS ("                                                   \
	" SELECT c.tableoid, c.oid FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_am a"            \
	" ON a.oid = c.relam"                                                                          \
	" WHERE c.relpersistence <> 't' AND c.relkind = 'r' AND a.amname NOT IN ('heap', 'nodedb')"    \
	" AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d"                                          \
	"  WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e')"                      \
	" UNION SELECT next.* FROM local l, LATERAL ("                                                 \
	"  SELECT d.classid, d.objid FROM pg_catalog.pg_depend d"                                      \
	"  WHERE d.refclassid = l.classid AND d.refobjid = l.objid"                                    \
	"  UNION ALL SELECT d.refclassid, d.refobjid FROM pg_catalog.pg_depend d"                      \
	"  WHERE d.classid = l.classid AND d.objid = l.objid AND (d.deptype = 'i' OR d.deptype = 'a'"  \
	"   AND d.classid IN ('pg_attrdef'::pg_catalog.regclass, "                                     \
	"'pg_constraint'::pg_catalog.regclass,"                                                        \
	"    'pg_policy'::pg_catalog.regclass, 'pg_rewrite'::pg_catalog.regclass, "                    \
	"'pg_trigger'::pg_catalog.regclass))"                                                          \
	"  UNION ALL SELECT l.classid, i.inhparent FROM pg_catalog.pg_inherits i"                      \
	"  WHERE l.classid = 'pg_class'::pg_catalog.regclass AND i.inhrelid = l.objid) next"           \
	" WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_am a"            \
	" ON a.oid = c.relam"                                                                          \
	"  WHERE c.tableoid = l.classid AND c.oid = l.objid"                                           \
	"  AND (c.relkind = 'p' OR c.relkind = 'r' AND a.amname IN ('heap', 'nodedb')))) "

/* A query that returns the description of each object to which the outcome and the detail apply. */
typedef struct AdoptionCheck
{
	const char *outcome;
	bool of_server; /* it reads only shared catalogs */
	const char *query;
	const char *detail;
} AdoptionCheck;

/*
 * Each query continues a WITH clause that consists of ADOPTION_LOCAL_OBJECTS and of one row
 * `given (hashed_by_oid oid[], listeners int[])`, for what the catalogs do not show.
 */
extern const AdoptionCheck adoption_checks[];
extern const int adoption_check_count;

#endif
