"""The tables and statements of remote.py.

An operation depends only on its number, so all systems that run the same numbers must give the same
answers.
"""
import os
import random
import tempfile
from typing import Callable, NamedTuple, Optional, Sequence

from suite.systems import STATEMENT_TIMEOUT_S
import analytics
import pq

TENANTS, WAREHOUSES, ITEMS, BUYERS = 200, 20, 500, 20
SESSION_TENANT = 7


class Session(pq.Connection):
    """A connection that keeps the rows and the row count of each answer."""

    def __init__(self, dsn: str, prepares: bool) -> None:
        super().__init__(dsn, 120)
        self.execute(f"SET app.tenant = {SESSION_TENANT}")
        self.prepares = prepares
        self.names: dict[str, str] = {}
        self.answers: list[object] = []

    def ask(self, sql: str, *params: object) -> list[tuple[str, ...]]:
        if self.prepares and params:
            if sql not in self.names:
                self.names[sql] = f"s{len(self.names)}"
                self.prepare(self.names[sql], sql)
            self.send_prepared(self.names[sql], *params)
        else:
            self.send(sql, *params)
        rows: list[tuple[str, ...]] = self.result(STATEMENT_TIMEOUT_S)
        self.answers.append((rows, self.affected))
        return rows


class Case(NamedTuple):
    name: str
    title: str
    operation: Callable[[Session, int], object]
    runs: int = 1  # for each client and round; 1 marks a large statement
    prepares: bool = False
    on_all_nodes: bool = False
    baseline: Optional["Case"] = None  # shares the rounds, so that the two can be compared


class Workload(NamedTuple):
    name: str
    cases: Sequence[Case]
    tables: str  # SQL for all systems
    rows: str  # SQL for the single server, whose rows are then copied to the cluster
    column: str
    sharded: Sequence[str]  # colocated by that column
    reference: Sequence[str] = ()
    foreign_keys: Sequence[tuple[str, str, str]] = ()  # child, columns and parent
    shard_count: int = 12


def statement(sql: str) -> Callable[[Session, int], object]:
    return lambda s, _: s.ask(sql)


def alone_and_on_all_nodes(case: Case) -> list[Case]:
    return [case, case._replace(name=case.name + "-all", runs=case.runs // 2, on_all_nodes=True,
                                title=case.title + ", clients on all nodes")]


def tenant_of(i: int) -> int:
    return random.Random(i).randrange(TENANTS)


def orm_transaction(s: Session, i: int) -> None:
    t, project, member = tenant_of(i), i % 5, i % 10
    s.ask("BEGIN")
    s.ask("SELECT * FROM member WHERE t = $1 AND id = $2 LIMIT 1", t, member)
    s.ask("SELECT * FROM project WHERE t = $1 AND id = $2 LIMIT 1", t, project)
    task = s.ask("UPDATE project SET tasks = tasks + 1 WHERE t = $1 AND id = $2"
                 " RETURNING tasks * 5 + id", t, project)[0][0]
    s.ask("INSERT INTO task VALUES ($1, $2, $3, $4, 1, 'new') RETURNING id",
          t, task, project, member)
    s.ask("INSERT INTO remark VALUES ($1, $2, $2, $3, 'text') RETURNING id", t, task, member)
    s.ask("COMMIT")


def upsert(s: Session, i: int) -> None:
    """Half of the rows exist from the tenant's previous upsert."""
    rows = ", ".join(f"({i % 5}, {i // 5 * 50 + k}, 1)" for k in range(100))
    s.ask(f"INSERT INTO counter VALUES {rows}"
          " ON CONFLICT (t, id) DO UPDATE SET n = counter.n + excluded.n")


def tenants(copy_rows: int) -> Workload:
    def copy(s: Session, i: int) -> None:
        with tempfile.NamedTemporaryFile("w") as file:
            os.chmod(file.name, 0o644)
            file.writelines(f"{n % TENANTS}\t{-1 - i * copy_rows - n}\t{n // TENANTS % 50}"
                            f"\t{n // TENANTS % 10}\t{'z' * 40}\n" for n in range(copy_rows))
            file.flush()
            s.ask("COPY remark FROM '%s'" % file.name.replace("'", "''"))
    cases = [
        Case("subquery", "A tenant's 20 rows with a subquery", lambda s, i: s.ask(
            "SELECT k.id, (SELECT count(*) FROM remark r WHERE r.t = $1 AND r.task = k.id)"
            " FROM task k WHERE k.t = $1 ORDER BY k.id LIMIT 20", tenant_of(i)), 60),
        Case("all-shards", "Read of all shards", lambda s, i: s.ask(
            "SELECT * FROM member WHERE email = $1", f"m3@t{tenant_of(i)}"), 60),
        Case("copy", f"COPY of {copy_rows:,} rows with two foreign keys", copy),
        *alone_and_on_all_nodes(Case("orm", "ORM transaction", orm_transaction, 60)),
        *alone_and_on_all_nodes(Case("upsert", "Upsert of 100 rows", upsert, 10))]
    return Workload("tenants", cases, """
        CREATE TABLE state (id int PRIMARY KEY, name text);
        CREATE TABLE tenant (t int PRIMARY KEY, name text);
        CREATE TABLE member (t int, id int, email text, PRIMARY KEY (t, id));
        CREATE TABLE project (t int, id int, name text, tasks int, PRIMARY KEY (t, id));
        CREATE TABLE task (t int, id int, project int, owner int, state int, title text,
            PRIMARY KEY (t, id));
        CREATE TABLE remark (t int, id int, task int, author int, body text, PRIMARY KEY (t, id));
        CREATE TABLE counter (t int, id int, n int, PRIMARY KEY (t, id));
        CREATE INDEX ON member (email);
        CREATE INDEX ON task (t, project);
        CREATE INDEX ON task (t, owner);
        CREATE INDEX ON remark (t, task)""", f"""
        INSERT INTO state SELECT i, 'state ' || i FROM generate_series(0, 3) i;
        INSERT INTO tenant SELECT t, 't' || t FROM generate_series(0, {TENANTS - 1}) t;
        INSERT INTO member SELECT t, i, 'm' || i || '@t' || t FROM tenant, generate_series(0, 9) i;
        INSERT INTO project SELECT t, i, 'p' || i, 10 FROM tenant, generate_series(0, 4) i;
        INSERT INTO task SELECT t, i, i % 5, i % 10, i % 4, repeat('x', 40)
            FROM tenant, generate_series(0, 49) i ORDER BY 1, 2;
        INSERT INTO remark SELECT t, id, id, owner, repeat('y', 40) FROM task""",
                    "t", ["tenant", "member", "project", "task", "remark", "counter"], ["state"],
                    [("member", "t", "tenant"), ("project", "t", "tenant"),
                     ("task", "state", "state"), ("task", "t, project", "project"),
                     ("task", "t, owner", "member"), ("remark", "t, task", "task"),
                     ("remark", "t, author", "member")])


def new_order(s: Session, i: int) -> None:
    draw = random.Random(i)
    w, d, c = draw.randrange(WAREHOUSES), draw.randrange(10), draw.randrange(BUYERS)
    s.ask("BEGIN")
    s.ask("SELECT b.name, h.tax FROM buyer b JOIN warehouse h USING (w)"
          " WHERE w = $1 AND d = $2 AND c = $3", w, d, c)
    o = s.ask("UPDATE district SET next_o = next_o + 1 WHERE w = $1 AND d = $2 RETURNING next_o",
              w, d)[0][0]
    s.ask("INSERT INTO sale VALUES ($1, $2, $3, $4)", w, d, o, c)
    s.ask("INSERT INTO new_sale VALUES ($1, $2, $3)", w, d, o)
    for n, item in enumerate(sorted(draw.sample(range(ITEMS), 10))):
        source = draw.randrange(WAREHOUSES) if draw.random() < 0.01 else w
        s.ask("SELECT price, name FROM item WHERE i = $1", item)
        s.ask("SELECT quantity, data FROM supply WHERE w = $1 AND i = $2 FOR UPDATE", source, item)
        s.ask("UPDATE supply SET quantity = quantity - 5 WHERE w = $1 AND i = $2", source, item)
        s.ask("INSERT INTO sale_line VALUES ($1, $2, $3, $4, $5, $6)", w, d, o, n, item, source)
    s.ask("COMMIT")


def orders() -> Workload:
    cases = alone_and_on_all_nodes(Case("new-order", "New order", new_order, 20, prepares=True))
    return Workload("orders", cases, """
        CREATE TABLE item (i int PRIMARY KEY, name text, price int);
        CREATE TABLE warehouse (w int PRIMARY KEY, tax int);
        CREATE TABLE district (w int, d int, next_o int, PRIMARY KEY (w, d));
        CREATE TABLE buyer (w int, d int, c int, name text, PRIMARY KEY (w, d, c));
        CREATE TABLE supply (w int, i int, quantity int, data text, PRIMARY KEY (w, i));
        CREATE TABLE sale (w int, d int, o int, c int, PRIMARY KEY (w, d, o));
        CREATE TABLE new_sale (w int, d int, o int, PRIMARY KEY (w, d, o));
        CREATE TABLE sale_line (w int, d int, o int, n int, i int, source int,
            PRIMARY KEY (w, d, o, n))""", f"""
        INSERT INTO item SELECT i, 'item ' || i, i FROM generate_series(0, {ITEMS - 1}) i;
        INSERT INTO warehouse SELECT w, 1 FROM generate_series(0, {WAREHOUSES - 1}) w;
        INSERT INTO district SELECT w, d, {BUYERS} FROM warehouse, generate_series(0, 9) d;
        INSERT INTO buyer SELECT w, d, c, repeat('b', 300)
            FROM district, generate_series(0, {BUYERS - 1}) c ORDER BY 1, 2, 3;
        INSERT INTO supply SELECT w, i, 50, repeat('s', 250) FROM warehouse, item ORDER BY 1, 2;
        INSERT INTO sale SELECT w, d, c, 1 FROM buyer""", "w",
                    ["warehouse", "district", "buyer", "supply", "sale", "new_sale", "sale_line"],
                    ["item"],
                    [("district", "w", "warehouse"), ("buyer", "w, d", "district"),
                     ("sale", "w, d, c", "buyer"), ("new_sale", "w, d, o", "sale"),
                     ("sale_line", "w, d, o", "sale"), ("sale_line", "i", "item")])


def bulk(rows: int) -> Workload:
    update = statement("UPDATE event SET amount = amount + 1")
    return Workload(
        "bulk", [Case("update", f"UPDATE of {rows:,} rows", update)],
        "CREATE TABLE event (t int, id int, day int, amount int, note text, PRIMARY KEY (t, id))",
        f"INSERT INTO event SELECT i % {TENANTS}, i, i / 2000, i % 97, repeat('n', 40)"
        f" FROM generate_series(1, {rows}) i", "t", ["event"])


def analytical(order_count: int) -> Workload:
    cases = [Case("q" + title.split()[0], title.split(" ", 1)[1].capitalize(), statement(sql))
             for title, sql in analytics.queries().items() if title[0].isdigit()]
    return Workload(
        "analytics", cases, analytics.read("schema.sql"),
        f"SET warehouse.scale = {order_count / 1500000};" + analytics.read("rows.sql"), "order_id",
        ["orders", "line"], ["region", "nation", "supplier", "customer", "part", "stock"])


def planning(shard_count: int) -> Workload:
    def join(name: str, tenant: str) -> Case:
        return Case(name, f"A tenant's join at {shard_count} shards, with a {name}", statement(
            f"SELECT sum(c.v) FROM a JOIN b USING (t, id) JOIN c USING (t, id) WHERE t = {tenant}"),
            60)
    tables = ["a", "b", "c"]
    setting = join("setting", "current_setting('app.tenant')::int")
    return Workload(
        "planning", [setting._replace(baseline=join("constant", str(SESSION_TENANT)))],
        "".join(f"CREATE TABLE {name} (t int, id int, v int, PRIMARY KEY (t, id));"
                for name in tables),
        "".join(f"INSERT INTO {name} SELECT i / 3, i % 3, i FROM generate_series(0, 2999) i;"
                for name in tables), "t", tables, shard_count=shard_count)
