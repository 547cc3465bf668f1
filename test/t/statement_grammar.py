"""The parts from which statement_generator.py builds its cases.

A source is an expression whose result depends on its context. A wrapper hides a source from a
reader of the statement. A site is a place where DDL accepts an expression or generates a name.

The texts are templates. {s} is the case's schema. In a site, {v} is the wrapped source applied to
the column v, and the other names in ARGUMENTS apply it to other arguments. Each case has a table
t (id int, v text, n int).
"""
import dataclasses

ARGUMENTS = {"v": "v", "k": "'k'::text", "m": "'m'::text", "value": "VALUE", "new": "NEW.v",
             "first": "$1", "second": "$2", "x": "x"}


@dataclasses.dataclass(frozen=True)
class Source:
    """An expression from the text {x} to text."""
    name: str
    sql: str
    session: str = ""       # prepares each session that evaluates the expression
    objects: str = ""       # creates replicated objects that the expression needs
    later: str = ""         # changes those objects after the site's statements
    exact: bool = True      # whether two servers compute the same value
    query: bool = False     # whether it has a subquery, and so needs a function around it


TENANT = "SET app.{s} = '7'"
HAS_TENANT = "current_setting('app.{s}', true) = '7'"
# This text is too long for an index entry, and does not compress.
NOISE = "(SELECT string_agg(md5(g::text), '') FROM generate_series(1, 300) g)"
LOOKUP = "CREATE TABLE lookup (word text, divisor int); INSERT INTO lookup VALUES ('shared', 1)"
TEMPORARY_LOOKUP = "CREATE TEMP TABLE lookup AS SELECT 'temporary'::text AS word"

SOURCES = {
    "none": [
        Source("upper", "upper({x})"),
    ],
    "setting": [
        Source("custom", "{x} || current_setting('app.{s}')", TENANT),
        Source("optional", "{x} || coalesce(current_setting('app.{s}', true), '')", TENANT),
        Source("null elsewhere", "CASE WHEN %s THEN {x} END" % HAS_TENANT, TENANT),
        Source("equal elsewhere", "CASE WHEN %s THEN {x} ELSE 'same' END" % HAS_TENANT, TENANT),
        Source("long elsewhere", "CASE WHEN %s THEN {x} ELSE {x} || %s END" % (HAS_TENANT, NOISE),
               TENANT, query=True),
        Source("TimeZone", "{x} || '2026-03-01 20:00+00'::timestamptz::text",
               "SET TimeZone = 'Asia/Tokyo'"),
        Source("zoned literal", "{x} || extract(epoch FROM '2026-03-01 20:00'::timestamptz)::text",
               "SET TimeZone = 'America/Lima'"),
        Source("DateStyle", "{x} || '13/02/2026'::date::text", "SET DateStyle = 'German, DMY'"),
        Source("IntervalStyle", "{x} || '-1 2:03'::interval::text",
               "SET IntervalStyle = sql_standard"),
        Source("bytea_output", "{x}::bytea::text", "SET bytea_output = escape"),
        Source("extra_float_digits", "{x} || (length({x}) / 7::float8)::text",
               "SET extra_float_digits = -9"),
        Source("quote_all_identifiers", "quote_ident({x})", "SET quote_all_identifiers = on"),
        Source("text search", "to_tsvector({x} || ' running')::text",
               "SET default_text_search_config = simple"),
        Source("array_nulls", "{x} || coalesce(('{{NULL}}'::text[])[1], 'absent')",
               "SET array_nulls = off"),
        Source("backslash", "{x} || 'a\\tb'",
               "SET standard_conforming_strings = off; SET escape_string_warning = off"),
        Source("transform_null_equals", "{x} || coalesce(({x} = NULL)::text, 'null')",
               "SET transform_null_equals = on"),
        Source("xmlbinary", "xmlelement(name a, {x}::bytea)::text", "SET xmlbinary = hex"),
        Source("work_mem", "{x} || current_setting('work_mem')", "SET work_mem = '77MB'"),
        Source("application_name", "{x} || current_setting('application_name')",
               "SET application_name = migration"),
        # Since PostgreSQL 17, a refresh has the temporary schema, whose number varies, in its path.
        Source("search_path",
               "{x} || regexp_replace(current_schemas(false)::text, 'pg_temp_[0-9]+', 'pg_temp')"),
        Source("extension", "{x} || ('word' OPERATOR(public.%) 'world')::text",
               "SET pg_trgm.similarity_threshold = 0.9"),
    ],
    "time": [
        Source("now", "{x} || extract(epoch FROM now())::text", exact=False),
        Source("now literal", "{x} || extract(epoch FROM 'now'::timestamptz)::text", exact=False),
        Source("localtime", "{x} || LOCALTIME::text", exact=False),
        Source("statement", "{x} || statement_timestamp()::text", exact=False),
        Source("clock", "{x} || clock_timestamp()::text", exact=False),
        Source("random", "{x} || gen_random_uuid()::text", exact=False),
    ],
    "server": [
        Source("transaction ID", "{x} || txid_current()::text", exact=False),
        Source("process", "{x} || pg_backend_pid()::text", exact=False),
        Source("port", "{x} || current_setting('port')", exact=False),
        Source("OID", "{x} || '{s}.t'::regclass::oid::text", exact=False),
    ],
    "role": [
        Source("current_user", "{x} || current_user::text"),
        Source("session_user", "{x} || session_user::text"),
        Source("membership", "{x} || pg_has_role(session_user, 'pg_monitor', 'USAGE')::text"),
        Source("row security", "{x} || (SELECT count(*) FROM {s}.lookup)::text", TENANT,
               LOOKUP + "; ALTER TABLE lookup ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;"
               " CREATE POLICY own ON lookup USING (%s)" % HAS_TENANT, query=True),
    ],
    "temporary": [
        Source("table", "{x} || (SELECT word FROM pg_temp.lookup)", TEMPORARY_LOOKUP, query=True),
        Source("hiding table", "{x} || (SELECT word FROM lookup)", TEMPORARY_LOOKUP, LOOKUP,
               query=True),
        Source("function", "(SELECT pg_temp.mark({x}))",
               "CREATE FUNCTION pg_temp.mark(text) RETURNS text IMMUTABLE LANGUAGE sql"
               " RETURN $1 || '+'", query=True),
        Source("sequence", "{x} || lastval()::text",
               "CREATE TEMP SEQUENCE counter START 5; SELECT nextval('counter')"),
    ],
    "table": [
        Source("read", "{x} || (SELECT word FROM {s}.lookup)", objects=LOOKUP, query=True),
        Source("changed later", "{x} || (SELECT word FROM {s}.lookup)", objects=LOOKUP,
               later="UPDATE lookup SET word = 'later'", query=True),
        Source("fails later", "{x} || (SELECT 1 / divisor FROM {s}.lookup)::text", objects=LOOKUP,
               later="UPDATE lookup SET divisor = 0", query=True),
        Source("nextval", "{x} || nextval('{s}.counter')::text", objects="CREATE SEQUENCE counter",
               exact=False),
    ],
    "dead row": [
        Source("fails", "{x} || (1 / ({x} <> 'dead')::int)::text"),
        Source("too long", "CASE {x} WHEN 'dead' THEN %s ELSE {x} END" % NOISE, query=True),
        Source("duplicate", "replace({x}, 'dead', 'r3')"),
    ],
    "failure": [
        Source("always", "({x} || 'x')::int::text"),
        Source("old row", "{x} || (1 / ({x} <> 'r3')::int)::text"),
        Source("new row", "{x} || (1 / ({x} <> 'new')::int)::text"),
        Source("duplicate", "left({x}, 1)"),
    ],
}


def _sql_function(options):
    return "CREATE FUNCTION f(text) RETURNS text %s LANGUAGE sql AS $f$SELECT {body}$f$" % options


def _pl_function(options, first=""):
    return ("CREATE FUNCTION f(text) RETURNS text %s LANGUAGE plpgsql"
            " AS $f$BEGIN %sRETURN {body}; END$f$" % (options, first))


# Each wrapper has its objects, in which {body} is the source applied to $1, and a call.
CALL = "{s}.f({x})"
IMMUTABLE_WRAPPERS = {
    "immutable SQL": (_sql_function("IMMUTABLE"), CALL),
    "immutable PL/pgSQL": (_pl_function("IMMUTABLE"), CALL),
    "security definer": (_pl_function("IMMUTABLE SECURITY DEFINER"), CALL),
    "operator": (_pl_function("IMMUTABLE")
                 + "; CREATE OPERATOR ### (RIGHTARG = text, FUNCTION = f)",
                 "(OPERATOR({s}.###) {x})"),
    "domain": (_pl_function("IMMUTABLE") + "; CREATE DOMAIN checked AS text"
               " CHECK (f(VALUE) <> 'same')", "{x}::{s}.checked::text"),
}
OTHER_WRAPPERS = {
    "stable SQL": (_sql_function("STABLE"), CALL),
    "stable PL/pgSQL": (_pl_function("STABLE"), CALL),
    "volatile": (_pl_function("VOLATILE"), CALL),
    "writing": ("CREATE TABLE calls (v text); "
                + _pl_function("VOLATILE", "INSERT INTO {s}.calls VALUES ($1); "), CALL),
}


@dataclasses.dataclass(frozen=True)
class Site:
    name: str
    sql: str                    # statements, separated by ";\n"
    objects: str = ""
    table: str = "t"            # the table that the case writes afterward
    writes: str = ""            # further row changes
    probe: str = ""             # a query for what a dump does not show
    immutable: bool = False     # whether PostgreSQL requires an immutable expression
    superuser: bool = False
    history: str = ""           # a command that one node runs first


def _new(name, sql, **options):
    return Site(name, sql, table="u", **options)


U = "CREATE TABLE u (id int, v text, n int"
PARTITIONED = (U + ") PARTITION BY RANGE (id); CREATE TABLE u1 PARTITION OF u FOR VALUES FROM (0)"
               " TO (3); CREATE TABLE u2 PARTITION OF u DEFAULT; INSERT INTO u SELECT * FROM t")
INHERITED = "CREATE TABLE child () INHERITS (t); INSERT INTO child VALUES (7, 'r7', 0)"
DOMAIN_COLUMN = "CREATE DOMAIN d AS text; " + U + ", w d DEFAULT 'w'); INSERT INTO u TABLE t"
PAIR = "CREATE TYPE pair AS (a text, b int)"
MOOD = "CREATE TYPE mood AS ENUM ('good', 'bad')"
BY_W = U + ", w text) PARTITION BY %s (w); "
IN_BOUND = "INSERT INTO u VALUES (20, 'in', 0, {k})"
OTHERS = "CREATE TABLE others PARTITION OF u DEFAULT"
TRIGGER_FUNCTION = ("CREATE FUNCTION count_up() RETURNS trigger LANGUAGE plpgsql"
                    " AS $$BEGIN NEW.n := NEW.n + 100; RETURN NEW; END$$")
TWO_INDEXES = "CREATE UNIQUE INDEX one ON %s (v, id) WHERE n = 0; CREATE INDEX two ON %s (v, id)"
LONG_NAME = "a_name_that_is_so_long_that_generated_names_must_truncate_it_"

DEFAULTS = [
    Site("new column", "ALTER TABLE t ADD w text DEFAULT {k}"),
    Site("not null", "ALTER TABLE t ADD w text NOT NULL DEFAULT {k}"),
    Site("coerced", "ALTER TABLE t ADD w numeric(9, 2) DEFAULT length({k}) / 7.0"),
    Site("if not exists", "ALTER TABLE t ADD IF NOT EXISTS v text DEFAULT {m},"
         " ADD IF NOT EXISTS w text DEFAULT {k}"),
    Site("array", "ALTER TABLE t ADD w text[] DEFAULT ARRAY[{k}, NULL]"),
    Site("composite", "ALTER TABLE t ADD w pair DEFAULT ROW({k}, 1)", PAIR),
    Site("enum", "ALTER TABLE t ADD w mood DEFAULT (enum_range(NULL::mood))[1 + ({k} > 'k')::int]",
         MOOD),
    Site("regclass", "ALTER TABLE t ADD w regclass DEFAULT"
         " (CASE WHEN {k} <> 'same' THEN '{s}.t' ELSE 'pg_class' END)::regclass"),
    Site("with constraints", "ALTER TABLE t ADD w text DEFAULT {k} CHECK (w <> 'same'),"
         " ADD UNIQUE (id, w)"),
    Site("with a rewrite", "ALTER TABLE t ADD w text DEFAULT {k}, ALTER n TYPE bigint"),
    Site("then a rewrite", "ALTER TABLE t ADD w text DEFAULT {k};\n"
         "ALTER TABLE t ALTER n TYPE bigint"),
    Site("then dropped", "ALTER TABLE t ADD w text DEFAULT {k};\n"
         "ALTER TABLE t ALTER w DROP DEFAULT"),
    Site("replaced at once", "ALTER TABLE t ADD w text DEFAULT {k}, ALTER w SET DEFAULT {m}"),
    Site("with serial", "ALTER TABLE t ADD w text DEFAULT {k}, ADD number serial"),
    Site("inherited", "ALTER TABLE t ADD w text DEFAULT {k}", INHERITED),
    _new("partitioned", "ALTER TABLE u ADD w text DEFAULT {k}", objects=PARTITIONED),
    Site("of a domain", "CREATE DOMAIN d AS text DEFAULT {k};\nALTER TABLE t ADD w d"),
    Site("of a changed domain", "ALTER DOMAIN d SET DEFAULT {k};\nALTER TABLE t ADD w d",
         "CREATE DOMAIN d AS text"),
    Site("checked by a domain", "CREATE DOMAIN d AS text CHECK ({value} <> 'same');\n"
         "ALTER TABLE t ADD w d DEFAULT 'w'"),
    Site("set", "ALTER TABLE t ALTER n SET DEFAULT length({k})"),
    _new("new table", U + ", w text DEFAULT {k})"),
    Site("view", "CREATE VIEW w AS TABLE t;\nALTER VIEW w ALTER v SET DEFAULT {k}",
         writes="INSERT INTO w (id) VALUES (20)"),
    Site("parameter", "CREATE FUNCTION g(a text DEFAULT {k}) RETURNS text LANGUAGE sql RETURN a;\n"
         "ALTER TABLE t ADD w text DEFAULT g()"),
]

REWRITES = [
    Site("generated column", "ALTER TABLE t ADD w text GENERATED ALWAYS AS ({v}) STORED",
         immutable=True),
    _new("generated in a new table", U + ", w text GENERATED ALWAYS AS ({v}) STORED UNIQUE)",
         immutable=True),
    Site("generated, then plain", "ALTER TABLE t ADD w text GENERATED ALWAYS AS ({v}) STORED;\n"
         "ALTER TABLE t ALTER w DROP EXPRESSION", immutable=True),
    Site("using", "ALTER TABLE t ALTER v TYPE text USING {v}"),
    Site("using another column", "ALTER TABLE t ALTER n TYPE bigint USING length({v})"),
    _new("using, partitioned", "ALTER TABLE u ALTER v TYPE varchar USING {v}", objects=PARTITIONED),
    Site("to a domain", "CREATE DOMAIN d AS text CHECK ({value} <> 'same');\n"
         "ALTER TABLE t ALTER v TYPE d"),
    Site("under a check", "ALTER TABLE t ADD CHECK ({v} <> 'same');\n"
         "ALTER TABLE t ALTER v TYPE varchar(500)"),
    Site("assignment cast", "ALTER TABLE t ALTER at TYPE timestamptz, ALTER b TYPE text",
         "ALTER TABLE t ADD at timestamp DEFAULT '2026-03-01 20:00', ADD b bytea DEFAULT 'b'"),
    Site("identity", "ALTER TABLE t ADD w int GENERATED BY DEFAULT AS IDENTITY"),
]

CONSTRAINTS = [
    Site("check", "ALTER TABLE t ADD CHECK ({v} <> 'same')"),
    Site("validated check", "ALTER TABLE t ADD CONSTRAINT c CHECK ({v} <> 'same') NOT VALID;\n"
         "ALTER TABLE t VALIDATE CONSTRAINT c"),
    _new("check of a new table", U + ", CHECK ({v} <> 'same'))"),
    _new("partitioned check", "ALTER TABLE u ADD CHECK ({v} <> 'same')", objects=PARTITIONED),
    _new("domain check", "ALTER DOMAIN d ADD CHECK ({value} <> 'same')", objects=DOMAIN_COLUMN),
    _new("validated domain check", "ALTER DOMAIN d ADD CONSTRAINT c CHECK ({value} <> 'same')"
         " NOT VALID;\nALTER DOMAIN d VALIDATE CONSTRAINT c", objects=DOMAIN_COLUMN),
    Site("not null", "UPDATE t SET v = coalesce({v}, 'r' || id);\n"
         "ALTER TABLE t ALTER v SET NOT NULL"),
    Site("unique", "ALTER TABLE t ADD UNIQUE (v)", writes="UPDATE t SET v = {v}"),
    Site("deferred unique", "ALTER TABLE t ADD UNIQUE (v) DEFERRABLE INITIALLY DEFERRED",
         writes="UPDATE t SET v = CASE id WHEN 3 THEN 'new' ELSE 'r3' END WHERE id IN (3, 10)"),
    Site("unchecked unique", "ALTER TABLE t ADD UNIQUE (v) DEFERRABLE", superuser=True,
         writes="SET LOCAL session_replication_role = replica;\n"
         "INSERT INTO t (id, v) VALUES (20, 'twin'), (21, 'twin')"),
    _new("primary key using an index", "CREATE UNIQUE INDEX i ON u (id);\n"
         "ALTER TABLE u ADD PRIMARY KEY USING INDEX i", objects="CREATE TABLE u AS TABLE t"),
    Site("replica identity", "CREATE UNIQUE INDEX i ON t (id);\n"
         "ALTER TABLE t ALTER id SET NOT NULL;\n"
         "ALTER TABLE t REPLICA IDENTITY USING INDEX i"),
    Site("exclusion", "ALTER TABLE t ADD EXCLUDE (({v}) WITH =)", immutable=True),
    Site("deferred exclusion", "ALTER TABLE t ADD EXCLUDE USING gist (({v}) WITH =)"
         " DEFERRABLE INITIALLY DEFERRED", immutable=True),
    Site("partial exclusion", "ALTER TABLE t ADD EXCLUDE USING hash (n WITH =)"
         " WHERE ({v} = 'same')", immutable=True),
    Site("foreign key", "ALTER TABLE t ADD UNIQUE (v);\nCREATE TABLE line (v text DEFAULT {k}"
         " REFERENCES t (v) ON UPDATE CASCADE ON DELETE SET NULL);\n"
         "INSERT INTO line VALUES ('r1'), ('r2')"),
    Site("foreign key on a default", "CREATE TABLE parent (w text PRIMARY KEY);\n"
         "INSERT INTO parent VALUES ({k});\n"
         "ALTER TABLE t ADD w text DEFAULT {k} REFERENCES parent"),
]

PARTITIONS = [
    _new("list bound", "CREATE TABLE p PARTITION OF u FOR VALUES IN ({k}, {m})",
         objects=BY_W % "LIST" + OTHERS, writes=IN_BOUND),
    _new("range bound", "CREATE TABLE p PARTITION OF u FOR VALUES FROM ({k}) TO (MAXVALUE)",
         objects=BY_W % "RANGE" + OTHERS, writes=IN_BOUND),
    _new("attached list", "CREATE TABLE p (LIKE u);\nINSERT INTO p VALUES (21, 'p', 0, {k});\n"
         "ALTER TABLE u ATTACH PARTITION p FOR VALUES IN ({k})",
         objects=BY_W % "LIST" + OTHERS, writes=IN_BOUND),
    _new("attached range", "ALTER TABLE u ATTACH PARTITION p FOR VALUES FROM (MINVALUE) TO ({m})",
         objects=BY_W % "RANGE" + OTHERS + "; CREATE TABLE p (LIKE u)", writes=IN_BOUND),
    _new("bound of two columns", U + ") PARTITION BY RANGE (id, v);\nCREATE TABLE p PARTITION OF u"
         " FOR VALUES FROM (-length({k}), {k}) TO (9, {m});\n" + OTHERS),
    _new("list key", U + ") PARTITION BY LIST (({v}));\nCREATE TABLE p PARTITION OF u"
         " FOR VALUES IN ('same', 'R1');\nCREATE TABLE others PARTITION OF u DEFAULT",
         immutable=True),
    _new("key with rows", U + ") PARTITION BY LIST (({v}));\nCREATE TABLE others PARTITION OF u"
         " DEFAULT;\nINSERT INTO u SELECT * FROM t;\nCREATE TABLE p PARTITION OF u"
         " FOR VALUES IN ('same')", immutable=True),
    _new("attached to a key", U + ") PARTITION BY RANGE (({v} <> 'same'));\n"
         "CREATE TABLE p AS SELECT * FROM t WHERE v IS NOT NULL;\n"
         "ALTER TABLE u ATTACH PARTITION p FOR VALUES FROM (true) TO (MAXVALUE)", immutable=True),
    _new("hash key", U + ") PARTITION BY HASH (({v}));\n" + ";\n".join(
        "CREATE TABLE p%d PARTITION OF u FOR VALUES WITH (MODULUS 2, REMAINDER %d)" % (i, i)
        for i in (0, 1)), immutable=True),
    _new("partitioned index", "CREATE INDEX ON u (({v}))", objects=PARTITIONED, immutable=True),
    _new("matching constant calls", "CREATE INDEX ON u ((v || {k}));\n"
         "CREATE INDEX ON u ((v || {m}));\nCREATE TABLE p (LIKE u);\n"
         "CREATE INDEX own ON p ((v || {m}));\n"
         "ALTER TABLE u ATTACH PARTITION p FOR VALUES FROM (10) TO (99)",
         objects=PARTITIONED, immutable=True),
    _new("index of a new partition", "CREATE INDEX ON u (({v}));\n"
         "ALTER TABLE u DETACH PARTITION u1;\nCREATE TABLE p AS TABLE u1;\n"
         "ALTER TABLE u ATTACH PARTITION p FOR VALUES FROM (0) TO (3)",
         objects=PARTITIONED, immutable=True),
]

QUERIES = [
    _new("table from a query", "CREATE TABLE u AS SELECT id, {v} AS v, n FROM t"),
    _new("select into", "SELECT id, {v} AS v, n INTO u FROM t"),
    _new("table from a prepared query", "PREPARE q (text) AS SELECT id, v || $1 AS v, n FROM t;\n"
         "CREATE TABLE u AS EXECUTE q ({k});\nDEALLOCATE q"),
    Site("view", "CREATE VIEW w AS SELECT * FROM t WHERE {v} <> 'same' WITH CHECK OPTION",
         writes="INSERT INTO w VALUES (20, 'w')", probe="SELECT id FROM w ORDER BY id"),
    Site("materialized view", "CREATE MATERIALIZED VIEW w AS SELECT id, {v} AS v FROM t",
         probe="SELECT * FROM w ORDER BY id"),
    Site("refresh", "CREATE MATERIALIZED VIEW w AS SELECT id, {v} AS v FROM t WITH NO DATA",
         writes="REFRESH MATERIALIZED VIEW w", probe="SELECT * FROM w ORDER BY id"),
    Site("index of a materialized view", "CREATE MATERIALIZED VIEW w AS SELECT id, v FROM t;\n"
         "CREATE UNIQUE INDEX ON w (id);\nCREATE UNIQUE INDEX ON w (({v}))", immutable=True,
         writes="REFRESH MATERIALIZED VIEW CONCURRENTLY w", probe="SELECT * FROM w ORDER BY id"),
    Site("policy", "ALTER TABLE t ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;\n"
         "CREATE POLICY p ON t TO CURRENT_USER USING (id > 0);\n"
         "ALTER POLICY p ON t WITH CHECK ({v} IS DISTINCT FROM 'same')"),
    Site("trigger condition", "CREATE TRIGGER g BEFORE INSERT OR UPDATE ON t FOR EACH ROW"
         " WHEN ({new} <> 'same') EXECUTE FUNCTION count_up()", TRIGGER_FUNCTION),
    Site("rule", "CREATE RULE r AS ON UPDATE TO t WHERE {new} <> 'same'"
         " DO ALSO INSERT INTO audit VALUES ({new})", "CREATE TABLE audit (v text)"),
    Site("statistics", "CREATE STATISTICS st ON ({v}), n FROM t", immutable=True),
    Site("publication", "CREATE PUBLICATION {s} FOR TABLE t WHERE ({v} <> 'same')"
         " WITH (publish = 'insert')", superuser=True),
    Site("function body", "CREATE FUNCTION g() RETURNS text LANGUAGE sql RETURN {k}",
         probe="SELECT g() IS NULL"),
    Site("checked function body", "CREATE FUNCTION g() RETURNS text LANGUAGE sql"
         " AS $g$SELECT {v} FROM t$g$"),
    Site("setting of a function", "SELECT set_config('application_name', left({k}, 50), true);\n"
         "CREATE FUNCTION g() RETURNS int LANGUAGE sql SET work_mem FROM CURRENT"
         " SET application_name FROM CURRENT SET TimeZone FROM CURRENT AS 'SELECT 1'"),
    Site("computed statement", "DO $d$BEGIN EXECUTE format('COMMENT ON TABLE t IS %L', {k});"
         " EXECUTE format('ALTER TABLE t ADD w text DEFAULT %L', {m}); END$d$"),
    Site("range difference", "CREATE FUNCTION g(text, text) RETURNS float8 IMMUTABLE LANGUAGE sql"
         " RETURN length({first}) - length({second});\n"
         "CREATE TYPE span AS RANGE (SUBTYPE = text, SUBTYPE_DIFF = g);\n"
         "ALTER TABLE t ADD w span;\nCREATE INDEX ON t USING gist (w)",
         writes="INSERT INTO t (id, w) SELECT g, span(g::text, g || 'z')"
         " FROM generate_series(100, 500) g"),
    Site("operator class", "CREATE FUNCTION g(text, text) RETURNS int IMMUTABLE LANGUAGE sql"
         " RETURN bttextcmp($1, $2) * (1 + ({first} IS NULL)::int);\n"
         "CREATE OPERATOR CLASS ops FOR TYPE text USING btree AS OPERATOR 1 <, OPERATOR 2 <=,"
         " OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >, FUNCTION 1 g(text, text);\n"
         "CREATE UNIQUE INDEX ON t (v ops)", superuser=True),
]

NAMES = [
    Site("constraints", "ALTER TABLE t ADD UNIQUE (v), ADD UNIQUE (v, n), ADD CHECK (n >= 0),"
         " ADD CHECK (n < 99), ADD EXCLUDE (id WITH =), ADD FOREIGN KEY (v) REFERENCES t (v)"),
    Site("long names", "ALTER TABLE t ADD %s1 serial UNIQUE, ADD %s2 serial UNIQUE"
         % (LONG_NAME, LONG_NAME)),
    Site("array and multirange", "CREATE TYPE _span AS (a int);\nCREATE TYPE span AS RANGE"
         " (SUBTYPE = text);\nCREATE TABLE _t (a span[], b span_multirange)"),
    Site("index name of a local table", "CREATE INDEX ON t (v);\nCREATE INDEX ON t (v)",
         history="CREATE TABLE t_v_idx () USING heap"),
    Site("sequence name of a local table", "ALTER TABLE t ADD w serial",
         history="CREATE TABLE t_w_seq () USING heap"),
    Site("constraint name of a local table", "ALTER TABLE t ADD CHECK (n >= 0), ADD UNIQUE (v)",
         history="CREATE TABLE own (n int CONSTRAINT t_n_check CHECK (n > 0)"
         " CONSTRAINT t_v_key CHECK (n > 1)) USING heap"),
    Site("domain constraint of a local table", "CREATE DOMAIN d AS int CHECK (VALUE > 0);\n"
         "ALTER DOMAIN d ADD CHECK (VALUE < 9)",
         history="CREATE TABLE own (n int CONSTRAINT d_check CHECK (n > 0)) USING heap"),
    _new("like", "CREATE TABLE u (LIKE t INCLUDING ALL)", objects=TWO_INDEXES % ("t", "t")
         + "; CREATE STATISTICS st ON id, n FROM t", history="REINDEX INDEX CONCURRENTLY one"),
    _new("like a temporary table", "CREATE TEMP TABLE model (id int UNIQUE, v text DEFAULT {k},"
         " n int);\nCREATE TABLE u (LIKE model INCLUDING ALL)"),
    _new("matching index", "CREATE INDEX ON u (v)", objects=PARTITIONED
         + "; CREATE INDEX one ON u1 (v); CREATE INDEX two ON u1 (v)",
         history="REINDEX INDEX CONCURRENTLY one"),
    _new("indexes of a partition", "CREATE TABLE u3 PARTITION OF u FOR VALUES FROM (10) TO (99)",
         objects=PARTITIONED + "; " + TWO_INDEXES % ("u", "u"),
         history="REINDEX INDEX CONCURRENTLY one"),
    Site("index of a foreign key", "CREATE TABLE line (v text REFERENCES t (v));\nDROP INDEX one",
         "CREATE UNIQUE INDEX one ON t (v); CREATE UNIQUE INDEX two ON t (v)",
         history="REINDEX INDEX CONCURRENTLY one"),
    Site("foreign key triggers", "DO $d$DECLARE g name; BEGIN FOR g IN SELECT tgname"
         " FROM pg_trigger WHERE tgrelid = 'line'::regclass LOOP"
         " EXECUTE format('ALTER TABLE line DISABLE TRIGGER %I', g); END LOOP; END$d$",
         "ALTER TABLE t ADD UNIQUE (v); CREATE TABLE line (v text REFERENCES t (v))",
         writes="INSERT INTO line VALUES ('orphan')", superuser=True,
         probe="SELECT tgfoid::regproc::text, tgenabled FROM pg_trigger"
         " WHERE tgrelid = 'line'::regclass ORDER BY 1"),
    Site("roles", "GRANT SELECT ON t TO SESSION_USER, CURRENT_ROLE;\n"
         "ALTER DEFAULT PRIVILEGES IN SCHEMA {s} GRANT INSERT ON TABLES TO SESSION_USER;\n"
         "CREATE TABLE w ();\nALTER TABLE w OWNER TO CURRENT_USER"),
]

SITES = {"default": DEFAULTS, "rewrite": REWRITES, "constraint": CONSTRAINTS,
         "partition": PARTITIONS, "query": QUERIES, "name": NAMES}

# The method, the key for a text, its operator class, and the operator that finds an equal key.
INDEX_METHODS = [
    ("btree", "%s", "", "="),
    ("btree", "%s", "text_pattern_ops DESC", "="),
    ("hash", "%s", "", "="),
    ("gist", "%s", "", "="),
    ("gist", "%s", "gist_trgm_ops", "="),
    ("gist", "point(length(%s), 1)", "", "~="),
    ("spgist", "%s", "", "="),
    ("gin", "ARRAY[%s]", "", "@>"),
    ("gin", "jsonb_object(ARRAY['a', %s])", "jsonb_path_ops", "@>"),
    ("gin", "%s", "gin_trgm_ops", "="),
    ("brin", "%s", "", "="),
    ("brin", "%s", "text_bloom_ops", "="),
    ("bloom", "%s", "", "="),
]
GEOMETRY = "ST_MakePoint(length(%s), 1)"
VECTOR = "('[' || length(%s)::text || ',1]')::vector(2)"
# The same for extensions that a server may lack. The operator <-> returns a distance.
EXTENSION_INDEX_METHODS = {
    "postgis": [
        ("gist", GEOMETRY, "", "~="),
        ("gist", GEOMETRY, "gist_geometry_ops_nd", "&&&"),
        ("gist", "ST_MakePoint(length(%s) %% 90, 1)::geography", "", "&&"),
        ("spgist", GEOMETRY, "", "&&"),
        ("brin", GEOMETRY, "", "&&"),
    ],
    "vector": [
        ("hnsw", VECTOR, "vector_l2_ops", "<->"),
        ("ivfflat", VECTOR, "vector_l2_ops", "<->"),
    ],
}
# With one list, a search of an ivfflat index is exact.
INDEX_PARAMETERS = {"brin": "pages_per_range = 1", "ivfflat": "lists = 1"}

# A value that an open transaction has stored, as the objects that it needs, its type, its text, and
# the schema changes that may commit before that transaction does.
HELD_VALUES = [
    ("CREATE TABLE account (id int, name text)", "account", "ROW(1, 'ann')", [
        "ALTER TABLE account ADD city text", "ALTER TABLE account DROP id",
        "ALTER TABLE account DROP name, ADD born date", "ALTER TABLE account RENAME TO customer"]),
    (PAIR, "pair", "ROW('a', 1)", [
        "ALTER TYPE pair ADD ATTRIBUTE c int", "ALTER TYPE pair DROP ATTRIBUTE a",
        "ALTER TYPE pair RENAME ATTRIBUTE a TO z", "ALTER TYPE pair DROP ATTRIBUTE b,"
        " ADD ATTRIBUTE b bool", "ALTER TYPE pair RENAME TO old; CREATE TYPE pair AS (z date)"]),
    (MOOD, "mood", "'good'", [
        "ALTER TYPE mood RENAME VALUE 'good' TO 'fine'", "ALTER TYPE mood ADD VALUE 'new' BEFORE"
        " 'good'", "ALTER TYPE mood RENAME VALUE 'good' TO 'fine'; ALTER TYPE mood RENAME VALUE"
        " 'bad' TO 'good'", "ALTER TYPE mood RENAME TO temper"]),
    ("CREATE TABLE report ()", "regclass", "'report'", [
        "ALTER TABLE report RENAME TO old", "ALTER TABLE report RENAME TO old; CREATE TABLE"
        " report ()"]),
    (MOOD, "regtype", "'mood'", ["ALTER TYPE mood RENAME TO old; " + MOOD]),
    ("CREATE FUNCTION g() RETURNS int LANGUAGE sql RETURN 1", "regprocedure", "'g()'", [
        "ALTER FUNCTION g RENAME TO old"]),
    ("CREATE TEXT SEARCH CONFIGURATION words (COPY = simple)", "regconfig", "'words'", [
        "ALTER TEXT SEARCH CONFIGURATION words RENAME TO old"]),
    ("CREATE FUNCTION g(int) RETURNS bool LANGUAGE sql RETURN true;"
     " CREATE DOMAIN d AS int CHECK (g(VALUE))", "d", "1", [
         "CREATE OR REPLACE FUNCTION g(int) RETURNS bool LANGUAGE sql RETURN false",
         "ALTER DOMAIN d ADD CHECK (VALUE > 1) NOT VALID", "ALTER DOMAIN d RENAME TO old"]),
    ("CREATE FUNCTION g(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';"
     " CREATE UNIQUE INDEX ON t (g(id), id)", "int", "1", [
         "CREATE OR REPLACE FUNCTION g(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN $1 / 0; END'"]),
]
# The objects, the column type and the value for a held value of the type {type}.
CONTAINERS = {
    "plain": ("", "{type}", "{value}"),
    "array": ("", "{type}[]", "ARRAY[{value}, NULL]"),
    "composite": ("CREATE TYPE box_of AS (a {type}, b int)", "box_of", "ROW({value}, 1)"),
    "domain": ("CREATE DOMAIN list_of AS {type}[]", "list_of", "ARRAY[{value}]"),
}
