"""Builds cases of schema changes and row changes from the parts in statement_grammar.py.

Invariants:
1. A case depends only on the seed, its number, the number of nodes and the optional extensions, so
   it can be replayed alone.
2. A case touches only its own schema, and objects that are named after it.
3. All cases of a batch leave out the same node, so that the node can be down for the whole batch.
"""
import dataclasses
import random

import statement_grammar as grammar

BATCH = 25
# What the cases need in each database.
COMMON = """
CREATE ROLE app; CREATE ROLE deployer IN ROLE app;
CREATE EXTENSION btree_gist; CREATE EXTENSION pg_trgm; CREATE EXTENSION bloom;
CREATE TABLE heartbeat (); GRANT SELECT ON heartbeat TO PUBLIC
"""
ROLES = ("", "SET ROLE app", "SET SESSION AUTHORIZATION app",
         "SET SESSION AUTHORIZATION deployer; SET ROLE app")
ROWS = "(1, 'r1', 0), (2, 'r2', 0), (3, 'r3', 0), (4, 'dead', 0), (5, NULL, 0)"
WRITES = ["INSERT INTO %s (id, v) VALUES (10, 'new')", "UPDATE %s SET v = 'changed' WHERE id = 1",
          "UPDATE %s SET n = n + 1 WHERE id = 3", "DELETE FROM %s WHERE id = 2"]
SEARCHED = "unnest(ARRAY['r2', 'r3', 'new', 'changed']) x"
FILL = "INSERT INTO t (id, v) SELECT g, 'filler ' || g FROM generate_series(1000, 1400) g"
REBUILDS = ("VACUUM FULL t", "REINDEX TABLE t", "REINDEX TABLE CONCURRENTLY t")
DROP_LOCAL_TABLES = """DO $$DECLARE r regclass; BEGIN FOR r IN SELECT oid FROM pg_class
WHERE relnamespace = current_schema()::regnamespace AND relname ~ '^(own|t_v_idx|t_w_seq)'
AND relkind = 'r' LOOP EXECUTE 'DROP TABLE ' || r; END LOOP; END$$"""


@dataclasses.dataclass
class Step:
    """One transaction of one session.

    The form is "string" (one query string), "block" (from BEGIN to COMMIT), "rollback" (from BEGIN
    to ROLLBACK), "open" (only BEGIN) or "alone" (one command that no block may contain).
    """
    node: int
    statements: list
    form: str = "string"
    session: str = "main"
    # The step shapes only its node's history. The plain server stands for the origin, so it runs
    # such a step only if the origin does.
    is_history: bool = False
    # A step of another session that starts before this block's COMMIT.
    during: "Step" = None

    def __str__(self):
        text = "-- node %d, session %s, %s\n%s;" % (self.node, self.session, self.form,
                                                    ";\n".join(self.statements))
        return text + ("\n-- before the COMMIT:\n%s" % self.during if self.during else "")


@dataclasses.dataclass
class Case:
    number: int
    origin: int
    kind: str = ""
    expression: str = ""
    objects: str = ""           # a superuser runs this first
    session: str = ""           # each session runs this first
    settings: str = ""          # and then this, unless its name is "maintenance"
    steps: list = dataclasses.field(default_factory=list)
    probes: list = dataclasses.field(default_factory=list)
    exact: bool = True          # whether the values must equal those of the plain server
    may_shard: bool = False     # whether a cluster with several groups shards t
    searches_index: bool = False
    outdates_keys: bool = False  # whether the last step changes what the expression returns

    @property
    def schema(self):
        return "c%d" % self.number

    def __str__(self):
        return "\n".join(["-- objects\n%s;" % self.objects, "-- each session\n%s;" % self.session,
                          "-- each session but maintenance\n%s;" % self.settings,
                          *map(str, self.steps), *("-- probe\n%s;" % sql for sql in self.probes)])


def absent_node(seed, number, nodes):
    """Return the node that is down while this case runs, or None."""
    if number // BATCH % 4 != 1:
        return None
    return random.Random("%d batch %d" % (seed, number // BATCH)).randint(1, nodes)


def generate(seed, number, nodes, extensions=()):
    """The extensions are those of grammar.EXTENSION_INDEX_METHODS that the servers have."""
    present = [i for i in range(1, nodes + 1) if i != absent_node(seed, number, nodes)]
    methods = grammar.INDEX_METHODS + [method for name in extensions
                                       for method in grammar.EXTENSION_INDEX_METHODS[name]]
    return _Builder(random.Random("%d case %d" % (seed, number)), number, present, methods).build()


def _join(*parts):
    return ";\n".join(filter(None, parts))


class _Builder:
    def __init__(self, rng, number, nodes, index_methods):
        self.rng, self.nodes, self.index_methods = rng, nodes, index_methods
        self.case = Case(number, rng.choice(nodes))
        self.names = {"s": self.case.schema}
        self.index_only_probe = ""

    def build(self):
        if self.chance(0.1):
            self.build_held_value()
        else:
            self.build_site()
        return self.case

    def chance(self, probability):
        return self.rng.random() < probability

    def pick(self, table):
        return self.rng.choice(list(table.items()))

    def fill(self, template):
        return template.format(**self.names)

    def statements(self, template):
        return self.fill(template).split(";\n") if template else []

    def add(self, node, statements, form="string", **options):
        self.case.steps.append(Step(node, statements, form, **options))

    def prepare(self, superuser, objects, session=""):
        role = "" if superuser else self.rng.choice(ROLES)
        key = self.rng.choice((" PRIMARY KEY", " PRIMARY KEY", ""))
        path = self.fill("SET search_path = {s}, public")
        self.case.objects = _join(
            self.fill("CREATE SCHEMA {s}" + " AUTHORIZATION app; SET ROLE app" * bool(role)), path,
            "CREATE TABLE t (id int%s, v text, n int DEFAULT 0)" % key,
            "INSERT INTO t VALUES " + ROWS, *objects, "RESET ROLE")
        # The servers have different time zones, so each session chooses one.
        self.case.session = _join(role, path, "SET TimeZone = 'Europe/Paris'")
        self.case.settings = session

    def choose_expression(self, immutable):
        """Define the names of grammar.ARGUMENTS, and return the source and the objects."""
        kind = self.rng.choice(list(grammar.SOURCES) + ["setting"] * 4)
        source = self.rng.choice(grammar.SOURCES[kind])
        name, objects, call = "direct", "", "(%s)" % source.sql
        if source.query or self.chance(0.9 if immutable else 0.6):
            only_immutable = self.chance(0.97 if immutable else 0.4)
            name, (objects, call) = self.pick(grammar.IMMUTABLE_WRAPPERS if only_immutable
                                              else grammar.OTHER_WRAPPERS)
            objects = objects.format(body=source.sql.format(x="$1", **self.names), **self.names)
        self.names.update({key: call.format(x=argument, s=self.case.schema)
                           for key, argument in grammar.ARGUMENTS.items()})
        self.case.expression = "%s: %s, %s" % (kind, source.name, name)
        self.case.exact = source.exact
        return source, [self.fill(source.objects), objects]

    def index_site(self):
        method, key, options, operator = self.rng.choice(self.index_methods)
        shape = self.rng.choice(("expression",) * 3 + ("predicate", "column"))
        column, searched = ("{v}", "{x}") if shape == "expression" else ("v", "x")
        predicate = "{v} <> 'same'" if shape == "predicate" else ""
        unique = method == "btree" and self.chance(0.6)
        sql = "CREATE %sINDEX %sON t USING %s ((%s) %s)" % (
            "UNIQUE " * unique, "CONCURRENTLY " * self.chance(0.08), method, key % column, options)
        if method == "btree":
            sql += " INCLUDE (v)" + " NULLS NOT DISTINCT" * (unique and self.chance(0.3))
        if method in grammar.INDEX_PARAMETERS:
            sql += " WITH (%s)" % grammar.INDEX_PARAMETERS[method]
        sql += " WHERE " * bool(predicate) + predicate
        if "CONCURRENTLY" not in sql and self.chance(0.15):
            sql += ";\nALTER TABLE t ALTER n TYPE bigint"
        comparison = "%s %s %s" % (key % column, operator, key % searched)
        rows = "t WHERE " + " AND ".join(filter(None, (comparison, predicate)))
        if operator == "<->":
            rows = ("(SELECT id, %s AS distance FROM t WHERE %s ORDER BY 2 LIMIT 20) nearest"
                    " WHERE distance = 0" % (comparison, predicate or "true"))
        # With ORDER BY id, the planner could prefer the primary key.
        probe = "SELECT x, ARRAY(SELECT id FROM %s ORDER BY -id) FROM %s" % (rows, SEARCHED)
        writes = ""
        if shape == "column":
            value = self.rng.choice(("{k}", grammar.NOISE))
            writes = "INSERT INTO t (id, v) VALUES (20, %s)" % value
        if method == "btree" and shape == "expression":
            self.index_only_probe = "SELECT {v} FROM t WHERE {v} IS NOT NULL ORDER BY 1"
        self.case.searches_index = True
        return grammar.Site("%s %s" % (method, shape), sql, writes=writes, probe=probe,
                            immutable=shape != "column")

    def add_history(self, site):
        """Give the nodes different files, dead rows and snapshots."""
        def anywhere(statement, form="alone", session="history"):
            node = self.rng.choice(self.nodes)
            self.add(node, [statement], form, session=session, is_history=True)
            return node

        local_node = anywhere(site.history) if site.history else None
        if self.chance(0.15):
            anywhere(FILL, "rollback")
        if self.chance(0.08):
            anywhere(self.rng.choice(("VACUUM FULL t", "REINDEX TABLE t", "VACUUM (FREEZE) t",
                                      "REINDEX TABLE CONCURRENTLY t")))
        if self.case.expression.startswith("dead row") or self.chance(0.1):
            # A concurrent build would wait for the snapshot.
            if "INDEX CONCURRENTLY" not in site.sql and self.chance(0.7):
                anywhere("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; TABLE heartbeat", "open",
                         "reader")
            self.add(self.rng.choice(self.nodes), ["DELETE FROM t WHERE id = 4"])
            if self.chance(0.3):
                anywhere("VACUUM t")
        return local_node if "USING heap" in site.history else None

    def add_change(self, site, statements, writes):
        """Add the site's statements and the row changes after them, in one of several shapes."""
        origin = self.case.origin
        writer = self.rng.choice(self.nodes)
        before = ["INSERT INTO t (id, v) VALUES (8, 'before')"]
        shape = self.rng.choice(("separate",) * 3 + ("together",) * 3
                                + ("savepoint", "retried", "nested", "overlap"))
        if "INDEX CONCURRENTLY" in site.sql:
            self.add(origin, statements, "alone")
        elif shape == "together":
            self.add(origin, before + statements + writes, self.rng.choice(("string", "block")))
            return
        elif shape == "savepoint" and "PREPARE" not in site.sql:
            self.add(origin, before + ["SAVEPOINT s", *statements, "ROLLBACK TO s", *statements],
                     "block")
        elif shape == "nested" and " INTO u FROM" not in site.sql:
            self.add(origin, ["DO $n$BEGIN %s; EXCEPTION WHEN division_by_zero THEN NULL; END$n$"
                              % "; ".join("EXECUTE $e$%s$e$" % sql for sql in statements)])
        elif shape == "overlap":
            self.add(writer, before, "block", session="early", during=Step(origin, statements))
        else:
            if shape == "retried":
                self.add(origin, statements, "rollback")
            self.add(origin, statements)
        self.add(writer, writes)

    def build_site(self):
        case = self.case
        if self.chance(0.25):
            family, site = "index", self.index_site()
        else:
            family, site = self.rng.choice([(family, site) for family, sites
                                            in grammar.SITES.items() for site in sites])
        case.kind = "%s: %s" % (family, site.name)
        source, objects = self.choose_expression(site.immutable)
        self.prepare(site.superuser, objects + [self.fill(site.objects)], self.fill(source.session))
        case.may_shard = not site.objects and self.chance(0.15)
        local_node = self.add_history(site)
        writes = [sql % site.table for sql in WRITES] + self.statements(site.writes)
        if site.table != "t":
            writes.insert(0, "INSERT INTO u (id, v, n) SELECT id, v, n FROM t"
                          " WHERE NOT EXISTS (TABLE u) ORDER BY id")
        self.add_change(site, self.statements(site.sql), writes)
        if source.later:
            self.add(self.rng.choice(self.nodes), self.statements(source.later))
            case.outdates_keys = True
        # A concurrent rebuild would wait for a snapshot of the history.
        if case.searches_index and self.chance(0.3):
            has_reader = any(step.form == "open" for step in case.steps)
            self.add(self.rng.choice(self.nodes), [self.rng.choice(REBUILDS[:3 - has_reader])],
                     "alone", session="maintenance", is_history=True)
        if local_node:
            self.add(local_node, [DROP_LOCAL_TABLES], "alone", session="history", is_history=True)
        # A search cannot compute an inexact key again, but an index-only scan returns stored keys.
        probe = self.index_only_probe if case.searches_index and not case.exact else site.probe
        case.searches_index &= bool(probe)
        case.probes = self.statements(probe) + ["TABLE t ORDER BY id, v"] * case.may_shard

    def build_held_value(self):
        objects, held_type, value, changes = self.rng.choice(grammar.HELD_VALUES)
        container, parts = self.pick(grammar.CONTAINERS)
        around, column, value = (part.format(type=held_type, value="%s::%s" % (value, held_type))
                                 for part in parts)
        self.case.kind = "held value: " + held_type
        self.case.expression = container
        self.prepare(False, [objects, around, "ALTER TABLE t ADD w " + column])
        write = self.rng.choice(("INSERT INTO t (id, w) VALUES (10, %s)",
                                 "UPDATE t SET w = %s WHERE id = 1")) % value
        self.add(self.rng.choice(self.nodes), [write], "block", session="early",
                 during=Step(self.case.origin, [self.rng.choice(changes)]))
        self.add(self.rng.choice(self.nodes), ["UPDATE t SET n = 1 WHERE w IS NOT NULL"])
