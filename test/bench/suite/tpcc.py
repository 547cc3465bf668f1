"""A workload like TPC-C, with its five transactions, their usual mix and its foreign keys.

Clients send the statements one by one, under READ COMMITTED and without think time. Unlike in
TPC-C, the tables are small, every order has ten lines, and no order is rolled back on purpose.
"""
from typing import NamedTuple

from .clients import Workload
from .workloads import from_sql


class Size(NamedTuple):
    warehouses: int
    items: int
    customers: int  # in each district
    orders: int  # in each district, at the start


# With six warehouses, transactions often wait for each other. With 100, most are independent, and
# the other tables are smaller so that they load as quickly.
CONTENDED = Size(warehouses=6, items=20000, customers=1000, orders=200)
WIDE = Size(warehouses=100, items=1000, customers=60, orders=10)
DISTRICTS = 10
LINES = 10


def _tables(size: Size) -> str:
    return f"""
CREATE TABLE warehouse (w int PRIMARY KEY, name text, address text, tax numeric(4,4),
    ytd numeric(14,2));
CREATE TABLE district (w int, d int, name text, address text, tax numeric(4,4), ytd numeric(14,2),
    next_o int, PRIMARY KEY (w, d));
CREATE TABLE customer (w int, d int, c int, family int, name varchar(32), address text,
    discount numeric(4,4), balance numeric(14,2), paid numeric(14,2), payments int, deliveries int,
    data text, PRIMARY KEY (w, d, c));
CREATE TABLE history (w int, d int, c int, at_w int, at_d int, made timestamp, amount numeric(8,2),
    data text);
CREATE TABLE orders (w int, d int, o int, c int, made timestamp, carrier int,
    PRIMARY KEY (w, d, o));
CREATE TABLE new_order (w int, d int, o int, PRIMARY KEY (w, d, o));
CREATE TABLE order_line (w int, d int, o int, n int, i int, from_w int, delivered timestamp,
    quantity int, amount numeric(8,2), info text, PRIMARY KEY (w, d, o, n));
CREATE TABLE item (i int PRIMARY KEY, name text, price numeric(5,2), data text);
CREATE TABLE stock (w int, i int, quantity int,
    {"".join(f"info{d} char(24), " for d in range(DISTRICTS))} ytd int, sold int, data text,
    PRIMARY KEY (w, i));
INSERT INTO warehouse SELECT w, concat('w', w), repeat(md5(concat(w)), 2), 0.1, 0
    FROM generate_series(1, {size.warehouses}) w;
INSERT INTO district SELECT w, d, concat('d', d), address, 0.1, 0, {size.orders + 1}
    FROM warehouse, generate_series(1, {DISTRICTS}) d;
INSERT INTO customer SELECT w, d, c, c % {size.customers // 3}, md5(concat(c)), address, 0.1, 0, 0,
    0, 0, repeat(md5(concat(c)), 12) FROM district, generate_series(1, {size.customers}) c
    ORDER BY 1, 2, 3;
INSERT INTO item SELECT i, concat('item ', i), 1 + i % 99, md5(concat(i))
    FROM generate_series(1, {size.items}) i;
INSERT INTO stock SELECT w, i, 50, {"left(data, 24), " * DISTRICTS} 0, 0, data FROM warehouse, item
    ORDER BY 1, 2;
INSERT INTO orders SELECT w, d, o, 1 + o * 7 % {size.customers}, now(), NULL
    FROM district, generate_series(1, {size.orders}) o;
INSERT INTO new_order SELECT w, d, o FROM orders;
INSERT INTO order_line SELECT w, d, o, n, 1 + (o * 97 + n * 1999) % {size.items}, w, NULL, 5, 50,
    left(md5(concat(o)), 24) FROM orders, generate_series(1, {LINES}) n ORDER BY 1, 2, 3, 4;
CREATE INDEX customer_by_name ON customer (w, d, family, name);
CREATE INDEX orders_by_customer ON orders (w, d, c, o);
ALTER TABLE district ADD FOREIGN KEY (w) REFERENCES warehouse (w);
ALTER TABLE customer ADD FOREIGN KEY (w, d) REFERENCES district (w, d);
ALTER TABLE history ADD FOREIGN KEY (w, d, c) REFERENCES customer (w, d, c),
    ADD FOREIGN KEY (at_w, at_d) REFERENCES district (w, d);
ALTER TABLE orders ADD FOREIGN KEY (w, d, c) REFERENCES customer (w, d, c);
ALTER TABLE new_order ADD FOREIGN KEY (w, d, o) REFERENCES orders (w, d, o);
ALTER TABLE order_line ADD FOREIGN KEY (w, d, o) REFERENCES orders (w, d, o),
    ADD FOREIGN KEY (from_w, i) REFERENCES stock (w, i)"""


def _transaction(size: Size, body: str) -> str:
    return rf"""\set w random(1, {size.warehouses})
\set d random(1, {DISTRICTS})
\set c random(1, {size.customers})
BEGIN;
{body}COMMIT;
"""


def _choose_warehouse(size: Size, remote_percent: int) -> str:
    return rf"""\set x :w
\if random(1, 100) <= {remote_percent}
\set x random(1, {size.warehouses})
\endif"""


def _new_order(size: Size) -> str:
    # The items of an order ascend, so that two orders cannot deadlock.
    step = size.items // LINES
    return r"""SELECT c.discount, c.name, w.tax FROM customer c JOIN warehouse w USING (w)
    WHERE w = :w AND d = :d AND c = :c;
UPDATE district SET next_o = next_o + 1 WHERE w = :w AND d = :d RETURNING next_o - 1 AS o, tax \gset
INSERT INTO orders VALUES (:w, :d, :o, :c, now(), NULL);
INSERT INTO new_order VALUES (:w, :d, :o);
""" + "".join(rf"""\set i {line * step} + random(1, {step})
{_choose_warehouse(size, 1)}
SELECT price, name, data FROM item WHERE i = :i;
SELECT quantity, data, info0 FROM stock WHERE w = :x AND i = :i FOR UPDATE;
UPDATE stock SET quantity = 10 + (quantity + 76) % 91, ytd = ytd + 5, sold = sold + 1
    WHERE w = :x AND i = :i;
INSERT INTO order_line
    VALUES (:w, :d, :o, {line + 1}, :i, :x, NULL, 5, 50, 'abcdefghijklmnopqrstuvwx');
""" for line in range(LINES))


def _payment(size: Size) -> str:
    return rf"""{_choose_warehouse(size, 15)}
UPDATE warehouse SET ytd = ytd + 10 WHERE w = :w;
SELECT name, address FROM warehouse WHERE w = :w;
UPDATE district SET ytd = ytd + 10 WHERE w = :w AND d = :d;
SELECT name, address FROM district WHERE w = :w AND d = :d;
\if random(1, 100) <= 60
SELECT c AS c FROM customer WHERE w = :x AND d = :d AND family = :c % {size.customers // 3}
    ORDER BY name LIMIT 1 OFFSET 1 \gset
\endif
SELECT name, address, balance FROM customer WHERE w = :x AND d = :d AND c = :c;
UPDATE customer SET balance = balance - 10, paid = paid + 10, payments = payments + 1
    WHERE w = :x AND d = :d AND c = :c;
INSERT INTO history VALUES (:x, :d, :c, :w, :d, now(), 10, 'abcdefghijklmnopqrstuvwx');
"""


ORDER_STATUS = r"""SELECT name, balance FROM customer WHERE w = :w AND d = :d AND c = :c;
SELECT coalesce(max(o), 1) AS o FROM orders WHERE w = :w AND d = :d AND c = :c \gset
SELECT i, from_w, quantity, amount, delivered FROM order_line WHERE w = :w AND d = :d AND o = :o;
"""
DELIVERY = "".join(rf"""SELECT coalesce(min(o), 0) AS o FROM new_order
    WHERE w = :w AND d = {d} \gset
\if :o > 0
DELETE FROM new_order WHERE w = :w AND d = {d} AND o = :o;
UPDATE orders SET carrier = 1 WHERE w = :w AND d = {d} AND o = :o RETURNING c AS c \gset
UPDATE order_line SET delivered = now() WHERE w = :w AND d = {d} AND o = :o;
SELECT sum(amount) FROM order_line WHERE w = :w AND d = {d} AND o = :o;
UPDATE customer SET balance = balance + 500, deliveries = deliveries + 1
    WHERE w = :w AND d = {d} AND c = :c;
\endif
""" for d in range(1, DISTRICTS + 1))
STOCK_LEVEL = r"""SELECT next_o AS o FROM district WHERE w = :w AND d = :d \gset
SELECT count(DISTINCT i) FROM order_line l WHERE w = :w AND d = :d AND o >= :o - 20
    AND (SELECT quantity FROM stock s WHERE s.w = l.w AND s.i = l.i) < 15;
"""


def workload(size: Size) -> Workload:
    mix = ((_new_order(size), 45), (_payment(size), 43), (ORDER_STATUS, 4), (DELIVERY, 4),
           (STOCK_LEVEL, 4))
    return Workload(from_sql(f"tpcc_{size.warehouses}", _tables(size)),
                    [(_transaction(size, body), weight) for body, weight in mix])
