"""pgbench's and sysbench's own workloads, and an ORM transaction.

SQL that also runs on Galera is limited to what galera.py can translate.
"""
import cluster

from .clients import PGBENCH, Dataset, Workload, sysbench_environment
from .systems import Postgres, System

PGBENCH_TABLES = """
CREATE TABLE pgbench_accounts (aid int PRIMARY KEY, bid int, abalance int, filler char(84));
CREATE TABLE pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp,
    filler char(22))"""
SYSBENCH_TEST = ("oltp_read_write", "--tables=4", "--table-size=50000")

SHOP_TABLES = """
CREATE TABLE users (id bigint PRIMARY KEY, name text, seen timestamptz);
CREATE TABLE addresses (id bigint PRIMARY KEY, user_id bigint REFERENCES users (id), line text);
CREATE TABLE products (id bigint PRIMARY KEY, name text, price int, stock int);
CREATE TABLE purchases (id bigserial PRIMARY KEY, user_id bigint REFERENCES users (id),
    made timestamptz);
CREATE TABLE purchase_lines (id bigserial PRIMARY KEY, purchase_id bigint REFERENCES purchases (id),
    product_id bigint REFERENCES products (id), price int);
CREATE INDEX addresses_by_user ON addresses (user_id);
CREATE INDEX purchases_by_user ON purchases (user_id);
INSERT INTO users SELECT n, concat('user ', n), NULL FROM generate_series(1, 10000) n;
INSERT INTO addresses SELECT n, n, concat('street ', n) FROM generate_series(1, 10000) n;
INSERT INTO products SELECT n, concat('product ', n), 10, 1000000 FROM generate_series(1, 30000) n
"""
CHECKOUT = r"""\set u random(1, 10000)
BEGIN;
SELECT * FROM users WHERE id = :u;
SELECT * FROM addresses WHERE user_id = :u;
INSERT INTO purchases (user_id, made) VALUES (:u, now()) RETURNING id AS p \gset
""" + "".join(rf"""\set i {line * 10000} + random(1, 10000)
SELECT * FROM products WHERE id = :i;
INSERT INTO purchase_lines (purchase_id, product_id, price) VALUES (:p, :i, 10) RETURNING id;
UPDATE products SET stock = stock - 1 WHERE id = :i;
""" for line in range(3)) + """UPDATE users SET seen = now() WHERE id = :u;
SELECT count(*) FROM purchases WHERE user_id = :u;
COMMIT;
"""


def from_sql(schema: str, sql: str, size: int = 1) -> Dataset:
    return Dataset(schema, size, lambda system: system.execute(sql, schema))


def orm_checkout() -> Workload:
    """A web shop's checkout as an ORM sends it, with 14 statements between BEGIN and COMMIT."""
    return Workload(from_sql("shop", SHOP_TABLES), [(CHECKOUT, 1)])


def pgbench(builtin: str, scale: int) -> Workload:
    """builtin is "simple-update" (-N) or "select-only" (-S)."""
    schema = f"pgbench_{scale}"

    def load(system: System) -> None:
        if isinstance(system, Postgres):
            cluster.run(PGBENCH, "-i", "-I", "tGp", "-s", str(scale), system.dsn(0, schema))
            return
        system.execute(PGBENCH_TABLES, schema)
        for branch in range(scale):
            system.execute(f"INSERT INTO pgbench_accounts SELECT {branch * 100000} + n, "
                           f"{branch + 1}, 0, '' FROM generate_series(1, 100000) n", schema)
    _, script = cluster.run(PGBENCH, "--show-script", builtin).split("\n", 1)
    return Workload(Dataset(schema, scale, load), [(script.replace(":scale", str(scale)), 1)],
                    protocol="simple")


def sysbench_read_write() -> Workload:
    def load(system: System) -> None:
        cluster.run("sysbench", *SYSBENCH_TEST, *system.sysbench_options(0, "sysbench"), "prepare",
                    env=sysbench_environment("sysbench"))
    return Workload(Dataset("sysbench", 1, load), sysbench=SYSBENCH_TEST)
