"""Generates tables of nested types, and compares their values with those of a plain server.

A case is one value. It is inserted on one node, and its row is then updated and perhaps deleted on
others. A batch is a table with several columns and rows, so that many cases share a statement.

Each node must print what the plain server prints. Text can hide a difference, so each node also
compares the stored bytes with those of the value's expression, which it evaluates itself.
"""
import collections
import dataclasses
import itertools
import random
import re
from typing import Callable

import pq
import value_samples

COLUMNS = 6
ROWS = 10
SETTINGS = ("SET timezone = 'UTC'; SET datestyle = 'ISO, YMD'; SET intervalstyle = postgres;"
            " SET lc_monetary = 'C'; SET extra_float_digits = 1; SET bytea_output = hex;"
            " SET search_path = public; SET client_min_messages = error; SET jit = off")


@dataclasses.dataclass
class Type:
    name: str
    description: str
    # Returns an expression. The argument says whether the value must fit in an index.
    make: Callable[[bool], str]
    is_ordered: bool
    has_array: bool = True  # false for arrays, which need a domain to become elements
    has_oids: bool = False
    is_repeatable: bool = True  # an expression always gives the same bytes
    is_refused: bool = False  # a range whose bounds are ordered by OIDs


@dataclasses.dataclass
class Table:
    name: str
    types: list
    key: str
    group: int
    rows: dict = dataclasses.field(default_factory=dict)  # the expressions, by id

    def __str__(self):
        return "%s (%s) with key (%s) in group %d" % (
            self.name, ", ".join(t.description for t in self.types), self.key, self.group)


def succeeds(session, sql):
    try:
        session.execute("BEGIN; " + sql)
        return True
    except pq.Error:
        return False
    finally:
        session.execute("ROLLBACK")


def install(sessions, extensions):
    """Create the samples' objects in these sessions, and return the samples of each type."""
    samples = dict(value_samples.SAMPLES[None])
    for session in sessions:
        session.execute(value_samples.OBJECTS)
        for name in extensions:
            session.execute("CREATE EXTENSION " + name)
    for name in extensions:
        samples.update(value_samples.SAMPLES.get(name, {}))
    return samples


def types_without_samples(session, samples):
    names = session.execute(
        "SELECT typname FROM pg_type t WHERE typtype IN ('b', 'r', 'm')"
        " AND NOT EXISTS (SELECT FROM pg_type e WHERE e.typarray = t.oid)"
        " AND oid NOT IN (SELECT to_regtype(n) FROM unnest(string_to_array($1, ',')) n)",
        ",".join(samples))
    return [name for name, in names if not re.fullmatch(value_samples.INTERNAL_TYPES, name)]


class Types:
    """Makes types. All base types, and all samples of each, come up in turn."""

    def __init__(self, oracle, samples, rng, prefix):
        self.rng = rng
        self.names = ("%s_%d" % (prefix, i) for i in itertools.count())
        self.commands = []
        self.bases = [self._base(oracle, name, list(values)) for name, values in samples.items()]
        self._waiting = []

    def _base(self, oracle, name, values):
        self.rng.shuffle(values)
        turns = itertools.cycle(values)

        def make(small):
            value = next(v for v in turns if not (small and value_samples.LARGE in v))
            if value.startswith("="):
                return "(%s)::%s" % (value[1:], name)
            return "'%s'::%s" % (value.replace("'", "''"), name)

        return Type(name, name, make,
                    succeeds(oracle, "CREATE TYPE probe AS RANGE (SUBTYPE = %s)" % name),
                    has_array=name not in ("int2vector", "oidvector", "pg_node_tree"),
                    has_oids=name.startswith("reg") or name == "aclitem",
                    is_repeatable=name not in value_samples.UNINITIALIZED)

    def choose(self):
        """Return a type. The caller must run and clear `commands` before it uses the type."""
        if not self._waiting:
            self._waiting = self.rng.sample(self.bases, len(self.bases))
        chosen = self._waiting.pop()
        for _ in range(self.rng.choice((0, 1, 1, 2, 2, 3))):
            wrappers = [self._array, self._domain, self._composite, self._composite]
            if chosen.is_ordered:
                wrappers += [self._range, self._multirange]
            chosen = self.rng.choice(wrappers)(chosen)
        return chosen

    def or_null(self, inner, small):
        return "NULL::" + inner.name if self.rng.random() < 0.1 else inner.make(small)

    def _domain(self, inner):
        name = next(self.names)
        self.commands.append("CREATE DOMAIN %s AS %s" % (name, inner.name))
        return dataclasses.replace(inner, name=name, description="domain of " + inner.description,
                                   make=lambda small: "(%s)::%s" % (inner.make(small), name),
                                   has_array=True)

    def _array(self, inner):
        if not inner.has_array:
            inner = self._domain(inner)

        def make(small):
            form = self.rng.random()
            if form < 0.1:
                return "'{}'::%s[]" % inner.name
            if form < 0.3:
                return "array_fill(%s, '{2,1,2}', '{-2147483648,0,7}')" % self.or_null(inner, small)
            return "ARRAY[%s]" % ", ".join(self.or_null(inner, small)
                                           for _ in range(self.rng.randint(1, 3)))

        return dataclasses.replace(inner, name=inner.name + "[]", make=make, has_array=False,
                                   description="array of " + inner.description)

    def _composite(self, inner):
        name = next(self.names)
        fields = self.rng.sample([inner, self.rng.choice(self.bases)], 2)
        gap = ", gone text" if self.rng.random() < 0.3 else ""
        self.commands.append("CREATE TYPE %s AS (a %s%s, b %s)"
                             % (name, fields[0].name, gap, fields[1].name))
        if gap:
            self.commands.append("ALTER TYPE %s DROP ATTRIBUTE gone" % name)
        return Type(name, "row(%s)" % ", ".join(field.description for field in fields),
                    lambda small: "ROW(%s)::%s" % (
                        ", ".join(self.or_null(field, small) for field in fields), name),
                    all(field.is_ordered for field in fields),
                    has_oids=any(field.has_oids for field in fields), is_refused=inner.is_refused,
                    is_repeatable=all(field.is_repeatable for field in fields))

    def _range(self, inner):
        name = next(self.names)
        self.commands.append("CREATE TYPE %s AS RANGE (SUBTYPE = %s, MULTIRANGE_TYPE_NAME = %s_m)"
                             % (name, inner.name, name))

        def make(small):
            if self.rng.random() < 0.1:
                return "'empty'::" + name
            pair = "%s, %s" % (inner.make(small), inner.make(small))
            bounds = ["NULL" if self.rng.random() < 0.2 else "%s(%s)" % (function, pair)
                      for function in ("least", "greatest")]
            return "%s(%s, %s, '%s')" % (name, *bounds, self.rng.choice(("[]", "[]", "[)", "()")))

        return Type(name, "range of " + inner.description, make, True, has_oids=inner.has_oids,
                    is_refused=inner.has_oids, is_repeatable=inner.is_repeatable)

    def _multirange(self, inner):
        single = self._range(inner)
        name = single.name + "_m"
        return dataclasses.replace(
            single, name=name, description="multi" + single.description,
            make=lambda small: "%s(%s)" % (name, ", ".join(
                single.make(small) for _ in range(self.rng.randint(0, 3)))))


class Comparison:
    """Runs batches on a plain server and on the sessions `nodes`, which is a dictionary."""

    def __init__(self, oracle, nodes, samples, groups, seed):
        self.oracle = oracle
        self.nodes = nodes
        self.groups = groups
        self.rng = random.Random(seed)
        self.types = Types(oracle, samples, self.rng, "s%d" % seed)
        self.tables = []
        self.counts = collections.Counter()
        self.faults = []

    def run(self, cases):
        while self.counts["cases"] < cases and len(self.faults) < 10:
            types = [self.types.choose() for _ in range(COLUMNS)]
            # A refusal would cost the other columns their cases.
            for columns in ([t for t in types if not t.is_refused],
                            *([t] for t in types if t.is_refused)):
                if columns:
                    self._run_batch(columns)

    def summary(self):
        return ("{cases} cases in {tables} tables, {differences} differences, {refused} statements"
                " refused that PostgreSQL accepts ({ranges} of them for a range of OIDs),"
                " {rejected} statements rejected by both").format_map(self.counts)

    def _report(self, kind, table, text):
        self.counts[kind] += 1
        self.faults.append("%s: %s" % (table, text))
        print(self.faults[-1][:3000], flush=True)

    def _create(self, types):
        keys = ["id", "", ""] + (["c0, id"] * 2 if types[0].is_ordered else [])
        table = Table(next(self.types.names), types, self.rng.choice(keys),
                      self.rng.choice(self.groups))
        parts = ["id int"] + ["c%d %s" % (i, t.name) for i, t in enumerate(types)]
        if table.key:
            parts.append("PRIMARY KEY (%s)" % table.key)
        sql = "; ".join(self.types.commands + ["CREATE TABLE %s (%s)" % (table.name,
                                                                         ", ".join(parts))])
        self.types.commands.clear()
        self.oracle.execute(sql)
        if table.group != 1:
            sql += "; SELECT nodedb.place_table('%s', %d)" % (table.name, table.group)
        self.rng.choice(list(self.nodes.values())).execute(sql)
        self.tables.append(table)
        self.counts["tables"] += 1
        return table

    def _value(self, table, column):
        if column == 0 and "c0" in table.key:
            return table.types[0].make(True)
        return self.types.or_null(table.types[column], False)

    def _change(self, table, node, sql):
        """Run a statement on both sides. Returns whether it has taken effect."""
        def attempt(session, text):
            try:
                return sorted(session.execute(text + " RETURNING id"))
            except pq.Error as error:
                return error

        wanted = attempt(self.oracle, "BEGIN; " + sql)
        got = attempt(self.nodes[node], "SET LOCAL enable_seqscan = off; SET LOCAL nodedb.pushdown"
                      " = %s; %s" % (self.rng.choice(("on", "off")), sql))
        failed = isinstance(got, pq.Error)
        self.oracle.execute("ROLLBACK" if failed else "COMMIT")
        if failed and isinstance(wanted, pq.Error) and got.sqlstate == wanted.sqlstate:
            self.counts["rejected"] += 1
        elif failed and got.sqlstate == "0A000" and table.types[0].is_refused:
            self.counts.update(("refused", "ranges"))
        elif got != wanted:
            self._report("refused" if failed else "differences", table,
                         "node %d answers %s instead of %s to %s" % (node, got, wanted, sql))
        return not failed

    def _condition(self, table, row):
        if "c0" in table.key and self.rng.random() < 0.7:
            return "id = %d AND c0 = %s" % (row, table.rows[row][0])
        return "id = %d" % row

    def _run_batch(self, types):
        table = self._create(types)
        columns = range(len(types))
        nodes = itertools.cycle(self.rng.sample(list(self.nodes), len(self.nodes)))
        for ids in (range(0, ROWS // 2), range(ROWS // 2, ROWS)):
            rows = {row: [self._value(table, column) for column in columns] for row in ids}
            if self._change(table, next(nodes), "INSERT INTO %s VALUES %s" % (
                    table.name, self._values_list(rows))):
                table.rows.update(rows)
                self.counts["cases"] += len(rows) * len(types)
        # Every row is found by its key or its image, and written again from what a node has read.
        if self._change(table, next(nodes), "UPDATE %s SET id = id + %d" % (table.name, ROWS)):
            table.rows = {row + ROWS: values for row, values in table.rows.items()}
        self.check(table)
        for row in self.rng.sample(sorted(table.rows), min(3, len(table.rows))):
            changes = {column: self._value(table, column)
                       for column in self.rng.sample(columns, (len(types) + 1) // 2)}
            if self._change(table, next(nodes), "UPDATE %s SET %s WHERE %s" % (
                    table.name, ", ".join("c%d = %s" % pair for pair in changes.items()),
                    self._condition(table, row))):
                table.rows[row] = [changes.get(i, old) for i, old in enumerate(table.rows[row])]
        for row in self.rng.sample(sorted(table.rows), min(3, len(table.rows))):
            self._change(table, next(nodes),
                         "DELETE FROM %s WHERE %s" % (table.name, self._condition(table, row)))
        self.check(table)

    @staticmethod
    def _values_list(rows):
        return ", ".join("(%d, %s)" % (row, ", ".join(values)) for row, values in rows.items())

    def check(self, table, nodes=None):
        """Compare the table on these nodes, or on all, with that of the plain server."""
        if not table.rows:
            return
        columns = ["c%d" % i for i in range(len(table.types))]
        outputs = ["t.{0}::text, record_image_eq(ROW(t.{0}), ROW(e.{0})) AND {1}".format(
            column, t.is_repeatable) for column, t in zip(columns, table.types)]
        query = "SELECT id, %s FROM %s t LEFT JOIN (VALUES %s) e (id, %s) USING (id) ORDER BY 1" % (
            ", ".join(outputs), table.name, self._values_list(table.rows), ", ".join(columns))
        wanted = self.oracle.execute(query)
        self.counts["exact"] += sum(row[2::2].count("t") for row in wanted)
        self.counts["compared"] += len(wanted) * len(columns)
        for node in nodes or self.nodes:
            got = self.nodes[node].execute(query)
            if [row[0] for row in got] != [row[0] for row in wanted]:
                self._report("differences", table, "node %d has other rows" % node)
                continue
            for own, plain in zip(got, wanted):
                for i in range(len(columns)):
                    at = slice(1 + 2 * i, 3 + 2 * i)
                    if own[at] != plain[at]:
                        self._report("differences", table, "node %d has %.200r instead of %.200r"
                                     " for %s" % (node, own[at], plain[at],
                                                  table.rows[int(own[0])][i]))
