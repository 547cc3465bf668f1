/*
 * table_definition.c: describes a table or a sequence as the commands that create it again.
 *
 * PostgreSQL can print the definition of an index, a constraint or a trigger, but not that of a
 * table. The queries in this file add the rest. In each of them, $1 is the relation's OID.
 *
 * Invariants:
 * 1. Every part of a table is in the definition, and every other object that would be dropped with
 *    the table is among its dependents.
 * 2. The commands contain no OID, and their order does not depend on OIDs. Two equal tables
 *    therefore have equal definitions.
 */
#include "table_definition.h"

#include "internal.h"

#include "catalog/objectaddress.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "utils/snapmgr.h"

/* t is the table, s its sequences, and parts has the addresses of the table and its parts. */
static const char common_tables[] =
	"WITH t AS (SELECT c.*, c.oid::pg_catalog.regclass AS name FROM pg_catalog.pg_class c"
	"  WHERE c.oid = $1 AND c.relkind = 'r'),"
	" a AS (SELECT a.*, t.name, t.relowner"
	"  FROM t JOIN pg_catalog.pg_attribute a ON a.attrelid = t.oid"
	"  WHERE a.attnum > 0 AND NOT a.attisdropped),"
	" i AS (SELECT x.*, relname, reloptions, reltablespace, c.oid::pg_catalog.regclass AS name"
	"  FROM pg_catalog.pg_index x JOIN pg_catalog.pg_class c ON c.oid = x.indexrelid"
	"  WHERE x.indrelid = $1),"
	" k AS (SELECT tableoid AS classid, * FROM pg_catalog.pg_constraint WHERE conrelid = $1),"
	" s AS (SELECT q.*, q.seqrelid::pg_catalog.regclass AS name, a.attname, d.deptype,"
	"   format('START WITH %s INCREMENT BY %s MINVALUE %s MAXVALUE %s CACHE %s %s CYCLE',"
	"    seqstart, seqincrement, seqmin, seqmax, seqcache,"
	"    CASE WHEN NOT seqcycle THEN 'NO' END) AS options"
	"  FROM pg_catalog.pg_sequence q LEFT JOIN pg_catalog.pg_depend d"
	"   ON d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = q.seqrelid"
	"   AND d.refclassid = d.classid AND d.refobjid = $1 AND d.deptype IN ('a', 'i')"
	"  LEFT JOIN a ON a.attnum = d.refobjsubid"
	"  WHERE q.seqrelid = $1 OR d.objid IS NOT NULL),"
	" parts (classid, objid) AS ("
	"  SELECT tableoid, oid FROM pg_catalog.pg_class WHERE oid IN ("
	"   SELECT unnest(ARRAY[oid, reltoastrelid]) FROM t UNION SELECT seqrelid FROM s UNION"
	"   SELECT indexrelid FROM t JOIN pg_catalog.pg_index ON indrelid IN (oid, reltoastrelid))"
	"  UNION SELECT classid, oid FROM k"
	"  UNION SELECT y.tableoid, unnest(ARRAY[y.oid, y.typarray])"
	"   FROM t JOIN pg_catalog.pg_type y ON y.oid = t.reltype"
	"  UNION SELECT tableoid, oid FROM pg_catalog.pg_attrdef WHERE adrelid = $1"
	"  UNION SELECT tableoid, oid FROM pg_catalog.pg_trigger"
	"   WHERE tgrelid = $1 OR tgconstraint IN (SELECT oid FROM k)"
	"  UNION SELECT tableoid, oid FROM pg_catalog.pg_rewrite WHERE ev_class = $1"
	"  UNION SELECT tableoid, oid FROM pg_catalog.pg_policy WHERE polrelid = $1"
	"  UNION SELECT tableoid, oid FROM pg_catalog.pg_statistic_ext WHERE stxrelid = $1),"
	" acls (object, attnum, columns, relowner, acl) AS ("
	"  SELECT format('TABLE %s', name), 0, NULL, relowner,"
	"   coalesce(relacl, acldefault('r', relowner)) FROM t"
	"  UNION ALL SELECT format('SEQUENCE %s', name), 0, NULL, relowner,"
	"   coalesce(relacl, acldefault('s', relowner))"
	"   FROM s JOIN pg_catalog.pg_class c ON c.oid = seqrelid"
	"  UNION ALL SELECT format('TABLE %s', name), attnum, format('(%I)', attname), relowner, attacl"
	"   FROM a) ";

/* Some servers keep a WAL position of their own in the column option pg_attver. */
#define OPTIONS(array, prefix)                                                                     \
	"(SELECT string_agg(format('" prefix "%I = %L', option_name, option_value), ', ')"             \
	" FROM pg_catalog.pg_options_to_table(" array ") WHERE option_name <> 'pg_attver')"
#define ROLE_NAME(oid)                                                                             \
	"CASE " oid " WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(" oid ")) END"
#define FIRING(state)                                                                              \
	"CASE " state " WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA'"                        \
	" ELSE 'ENABLE ALWAYS' END"

/*
 * Each query returns one kind of command, and optionally a tablespace. A NULL command is skipped.
 * The formatter is off because it cannot lay out string literals that alternate with macros.
 */
/* clang-format off */
static const char *const before_rows[] = {
	"SELECT format('CREATE SEQUENCE %s AS %s %s', name, seqtypid::pg_catalog.regtype, options)"
	" FROM s WHERE deptype IS DISTINCT FROM 'i'",

	/* Since PostgreSQL 18, NOT NULL is a named constraint, which is added like the others. */
	"SELECT format('CREATE TABLE %s (%s) USING nodedb', name,"
	"  (SELECT string_agg(concat_ws(' ', quote_ident(attname), format_type(atttypid, atttypmod),"
	"    'COLLATE ' || nullif(attcollation, typcollation)::pg_catalog.regcollation,"
	"    CASE attgenerated WHEN '' THEN 'DEFAULT (' ELSE 'GENERATED ALWAYS AS (' END"
	"     || pg_get_expr(adbin, CASE attgenerated WHEN '' THEN 0 ELSE adrelid END)"
	"     || CASE attgenerated WHEN 's' THEN ') STORED' ELSE ')' END,"
	"    CASE WHEN attnotnull AND NOT EXISTS (SELECT FROM k WHERE contype = 'n')"
	"     THEN 'NOT NULL' END), ', ' ORDER BY attnum)"
	"   FROM a JOIN pg_catalog.pg_type y ON y.oid = atttypid"
	"   LEFT JOIN pg_catalog.pg_attrdef ON adrelid = attrelid AND adnum = attnum))"
	" || coalesce(' WITH (' || nullif(concat_ws(', ', " OPTIONS("t.reloptions", "") ","
	OPTIONS("(SELECT reloptions FROM pg_catalog.pg_class WHERE oid = t.reltoastrelid)", "toast.")
	"), '') || ')', ''), reltablespace FROM t",

	"SELECT format('ALTER TABLE %s OF %s', name, reloftype::pg_catalog.regtype) FROM t"
	"  WHERE reloftype <> 0",

	/* These are added to the empty table, because PostgreSQL does not check old rows again. */
	"SELECT format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.name, conname,"
	" pg_get_constraintdef(k.oid)) FROM t, k WHERE contype IN ('c', 'n') AND convalidated",

	"SELECT format('ALTER SEQUENCE %s OWNED BY %s.%I', s.name, t.name, attname)"
	" FROM t, s WHERE deptype = 'a'",

	"SELECT format('ALTER TABLE %s ALTER %I ADD GENERATED %s AS IDENTITY (SEQUENCE NAME %s %s)',"
	" a.name, attname, CASE attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, s.name,"
	" options) FROM a JOIN s USING (attname) WHERE deptype = 'i'",

	"SELECT format('ALTER TABLE %s ALTER %I SET ', name, attname) || unnest(ARRAY["
	" 'STORAGE ' || CASE nullif(attstorage, typstorage) WHEN 'p' THEN 'PLAIN'"
	"  WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' WHEN 'x' THEN 'EXTENDED' END,"
	" 'COMPRESSION ' || CASE attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,"
	" 'STATISTICS ' || nullif(attstattarget, -1),"
	" '(' || " OPTIONS("attoptions", "") " || ')']) FROM a JOIN pg_catalog.pg_type y"
	"  ON y.oid = atttypid",

	NULL};

static const char *const after_rows[] = {
	"SELECT coalesce((SELECT format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.name, conname,"
	"  pg_get_constraintdef(k.oid)) FROM t, k"
	"  WHERE conindid = indexrelid AND contype IN ('p', 'u', 'x')), pg_get_indexdef(indexrelid)),"
	" reltablespace FROM i",

	/* The definitions of these constraints lack the storage parameters of their indexes. */
	"SELECT format('ALTER INDEX %s SET (', name) || " OPTIONS("reloptions", "") " || ')'"
	" FROM i JOIN k ON conindid = indexrelid AND contype IN ('p', 'u')",

	"SELECT format('ALTER INDEX %s ALTER %s SET STATISTICS %s', name, attnum, attstattarget)"
	" FROM i JOIN pg_catalog.pg_attribute ON attrelid = indexrelid WHERE attstattarget >= 0",

	"SELECT format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.name, conname,"
	" pg_get_constraintdef(k.oid)) FROM t, k"
	" WHERE contype = 'f' OR contype IN ('c', 'n') AND NOT convalidated",

	"SELECT pg_get_triggerdef(oid) FROM pg_catalog.pg_trigger WHERE tgrelid = $1"
	"  AND NOT tgisinternal"
	" UNION ALL SELECT rtrim(pg_get_ruledef(oid), ';') FROM pg_catalog.pg_rewrite"
	"  WHERE ev_class = $1"
	" UNION ALL SELECT pg_get_statisticsobjdef(oid) FROM pg_catalog.pg_statistic_ext"
	"  WHERE stxrelid = $1",

	"SELECT format('ALTER STATISTICS %s.%I SET STATISTICS %s',"
	"  stxnamespace::pg_catalog.regnamespace, stxname, stxstattarget)"
	" FROM pg_catalog.pg_statistic_ext WHERE stxrelid = $1 AND stxstattarget >= 0",

	"SELECT concat_ws(' ', format('CREATE POLICY %I ON %s AS', polname, name),"
	" CASE WHEN polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END, 'FOR',"
	" CASE polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'"
	"  WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,"
	" 'TO', (SELECT string_agg(" ROLE_NAME("r") ", ', ') FROM unnest(polroles) r),"
	" 'USING (' || pg_get_expr(polqual, polrelid) || ')',"
	" 'WITH CHECK (' || pg_get_expr(polwithcheck, polrelid) || ')')"
	" FROM t JOIN pg_catalog.pg_policy ON polrelid = t.oid",

	"SELECT format('ALTER TABLE %s ', name) || action FROM t, LATERAL ("
	" SELECT format('CLUSTER ON %I', relname) FROM i WHERE indisclustered"
	" UNION ALL SELECT 'REPLICA IDENTITY ' || CASE relreplident WHEN 'f' THEN 'FULL'"
	"  WHEN 'n' THEN 'NOTHING' WHEN 'i' THEN coalesce((SELECT format('USING INDEX %I', relname)"
	"  FROM i WHERE indisreplident), 'NOTHING') END"
	" UNION ALL SELECT format('%s TRIGGER %I', " FIRING("tgenabled") ", tgname)"
	"  FROM pg_catalog.pg_trigger WHERE tgrelid = $1 AND tgenabled <> 'O' AND NOT tgisinternal"
	" UNION ALL SELECT format('%s RULE %I', " FIRING("ev_enabled") ", rulename)"
	"  FROM pg_catalog.pg_rewrite WHERE ev_class = $1 AND ev_enabled <> 'O'"
	" UNION ALL SELECT 'ENABLE ROW LEVEL SECURITY' WHERE relrowsecurity"
	" UNION ALL SELECT 'FORCE ROW LEVEL SECURITY' WHERE relforcerowsecurity) actions (action)",

	"SELECT format('COMMENT ON %s %s IS %L', CASE o.type WHEN 'table column' THEN 'column'"
	"  WHEN 'table constraint' THEN 'constraint' WHEN 'statistics object' THEN 'statistics'"
	"  ELSE o.type END, o.identity, description)"
	" FROM parts JOIN pg_catalog.pg_description ON (classoid, objoid) = (classid, objid),"
	" pg_identify_object(classoid, objoid, objsubid) o",

	NULL};

/* Privileges are granted in their stored order, in which a grant option precedes its use. */
static const char grants[] =
	"SELECT format('GRANT %s ON %s TO %s%s',"
	"  string_agg(concat(privilege_type, columns), ', ' ORDER BY privilege_type), object,"
	"  " ROLE_NAME("grantee") ", CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END),"
	" grantor, ''"
	" FROM acls, unnest(acl) WITH ORDINALITY e (item, place), aclexplode(ARRAY[item])"
	" GROUP BY object, attnum, place, grantor, grantee, is_grantable"
	" ORDER BY object, attnum, place, is_grantable";

static const char revokes[] =
	"SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', object, " ROLE_NAME("grantee") "),"
	" relowner, '' FROM acls, aclexplode(acl)";

static const char dependents[] =
	"SELECT DISTINCT d.classid, d.objid, d.objsubid FROM parts p JOIN pg_catalog.pg_depend d"
	" ON (d.refclassid, d.refobjid) = (p.classid, p.objid)"
	" WHERE (d.classid, d.objid) NOT IN (SELECT * FROM parts) AND d.deptype <> 'i'"
	" ORDER BY 1, 2, 3";

static const char obstacles[] =
	"SELECT format('Index %s is invalid.', name) FROM i WHERE NOT indisvalid"
	" UNION ALL SELECT format('There is a security label on %s.',"
	"  pg_describe_object(classoid, objoid, objsubid))"
	"  FROM parts JOIN pg_catalog.pg_seclabel ON (classoid, objoid) = (classid, objid)"
	"  WHERE provider <> 'nodedb' OR objoid = $1"
	" UNION ALL SELECT format('There is a dependency of %s on %s.',"
	"  pg_describe_object(classid, objid, 0), pg_describe_object(refclassid, refobjid, 0))"
	"  FROM parts JOIN pg_catalog.pg_depend USING (classid, objid) WHERE deptype = 'x'"
	" UNION ALL SELECT 'It is the target of a subscription.'"
	"  FROM pg_catalog.pg_subscription_rel WHERE srrelid = $1"
	" UNION ALL SELECT 'The triggers of a constraint are disabled.'"
	"  FROM pg_catalog.pg_trigger WHERE tgrelid = $1 AND tgisinternal AND tgenabled <> 'O'"
	" UNION ALL SELECT 'Its row type has privileges of its own.'"
	"  FROM t JOIN pg_catalog.pg_type y ON y.oid = t.reltype WHERE typacl IS NOT NULL"
	" UNION ALL SELECT format('Statistics object %I has another owner.', stxname)"
	"  FROM t JOIN pg_catalog.pg_statistic_ext ON stxrelid = t.oid WHERE stxowner <> relowner";
/* clang-format on */

/* Return the query's rows as arrays of strings. Rows that begin with NULL are left out. */
static List *query_rows(Oid relid, const char *query)
{
	MemoryContext context = CurrentMemoryContext;
	List *rows = NIL;
	Rights caller;

	PushActiveSnapshot(GetLatestSnapshot());
	session_internal_begin(&caller);
	internal_read(psprintf("%s%s", common_tables, query), ARGUMENTS(ARGUMENT_OID(relid)), 0);
	MemoryContextSwitchTo(context);
	for (uint64 i = 0; i < SPI_processed; i++)
	{
		TupleDesc columns = SPI_tuptable->tupdesc;
		char **row = palloc(columns->natts * sizeof(char *));

		for (int column = 0; column < columns->natts; column++)
			row[column] = SPI_getvalue(SPI_tuptable->vals[i], columns, column + 1);
		if (row[0] != NULL)
			rows = lappend(rows, row);
	}
	session_internal_end(&caller);
	PopActiveSnapshot();
	return rows;
}

/* The query returns the fields of DefinitionStep. */
static List *query_steps(Oid relid, const char *query)
{
	List *rows = query_rows(relid, query);
	List *steps = NIL;
	ListCell *cell;

	foreach (cell, rows)
	{
		char **row = lfirst(cell);
		DefinitionStep *step = palloc(sizeof(DefinitionStep));

		*step = (DefinitionStep){row[0], atooid(row[1]), row[2]};
		steps = lappend(steps, step);
	}
	return steps;
}

static List *steps_of_owner(Oid relid, const char *const *queries)
{
	List *steps = NIL;

	for (; *queries != NULL; queries++)
	{
		char *query = psprintf("SELECT command, c.relowner, coalesce(spcname, '')"
							   " FROM pg_catalog.pg_class c, (%s) q (command)"
							   " LEFT JOIN pg_catalog.pg_tablespace p"
							   " ON p.oid = (to_jsonb(q) ->> 'reltablespace')::pg_catalog.oid"
							   " WHERE c.oid = $1 ORDER BY command COLLATE \"C\"",
							   *queries);

		steps = list_concat(steps, query_steps(relid, query));
	}
	return steps;
}

TableDefinition table_definition_read(Oid relid)
{
	return (TableDefinition){.before_rows = steps_of_owner(relid, before_rows),
							 .after_rows = steps_of_owner(relid, after_rows),
							 .grants = query_steps(relid, grants)};
}

const char *table_definition_difference(const List *steps, const List *others)
{
	for (int i = 0; i < Max(list_length(steps), list_length(others)); i++)
	{
		const DefinitionStep *step = i < list_length(steps) ? list_nth(steps, i) : NULL;
		const DefinitionStep *other = i < list_length(others) ? list_nth(others, i) : NULL;

		if (step == NULL)
			return ((const DefinitionStep *) list_nth(others, i))->command;
		if (other == NULL || step->role != other->role ||
			strcmp(step->command, other->command) != 0)
			return step->command;
	}
	return NULL;
}

List *table_definition_revokes(Oid relid)
{
	return query_steps(relid, revokes);
}

List *table_definition_dependents(Oid relid)
{
	List *rows = query_rows(relid, dependents);
	List *objects = NIL;
	ListCell *cell;

	foreach (cell, rows)
	{
		char **row = lfirst(cell);
		ObjectAddress *object = palloc(sizeof(ObjectAddress));

		ObjectAddressSubSet(*object, atooid(row[0]), atooid(row[1]), (int32) atooid(row[2]));
		objects = lappend(objects, object);
	}
	return objects;
}

const char *table_definition_obstacle(Oid relid)
{
	List *rows = query_rows(relid, obstacles);

	return rows == NIL ? NULL : ((char **) linitial(rows))[0];
}
