"""The asyncpg workload. Each check gets three connections, which HAProxy spreads over the nodes."""
import asyncio
import contextlib
import io
import os

import asyncpg

from checks import equal, write_report

URL = os.environ["DATABASE_URL"]
SECONDS = 60


async def custom_types_are_decoded_on_every_connection(*connections):
    await connections[0].execute("""
        CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('sad', 'glad');
        CREATE DOMAIN small AS int CHECK (VALUE < 10); CREATE TYPE span AS RANGE (subtype = int);
        CREATE TYPE pair AS (n small, moods mood[]);
        CREATE TABLE typed (id serial PRIMARY KEY, pairs pair[], s span, h hstore)""")
    for connection in connections:
        await connection.set_builtin_type_codec("hstore", codec_name="pg_contrib.hstore")
        await connection.execute("INSERT INTO typed (pairs, s, h) VALUES ($1, $2, $3)",
                                 [(1, ["glad"])], asyncpg.Range(1, 5), {"k": "v"})
    for connection in connections:
        rows = await connection.fetch("SELECT * FROM typed ORDER BY id")
        equal([(r["id"], tuple(r["pairs"][0]), r["s"], r["h"]) for r in rows],
              [(i, (1, ["glad"]), asyncpg.Range(1, 5), {"k": "v"}) for i in (1, 2, 3)])


async def a_binary_copy_loads_on_other_connections(first, *others):
    await first.execute("CREATE TABLE copied (pairs pair[])")
    data = io.BytesIO()
    await first.copy_from_table("typed", columns=["pairs"], output=data, format="binary")
    for connection in others:
        await connection.copy_to_table("copied", source=io.BytesIO(data.getvalue()),
                                       format="binary")
    equal(await first.fetchval("SELECT count(*) FROM copied"), 6)


async def cached_statements_follow_a_schema_change(first, *others):
    await first.execute("CREATE TABLE changing AS SELECT 1 AS a")
    for connection in others:
        equal(tuple(await connection.fetchrow("SELECT * FROM changing")), (1,))
    await first.execute("ALTER TABLE changing ADD b mood DEFAULT 'sad'")
    for connection in others:
        equal(tuple(await connection.fetchrow("SELECT * FROM changing")), (1, "sad"))


async def a_pool_increments_one_counter(first, *_):
    await first.execute("CREATE TABLE counter (id int PRIMARY KEY, n int);"
                        "INSERT INTO counter VALUES (1, 0)")
    async with asyncpg.create_pool(URL, min_size=6, max_size=6) as pool:
        async def increment():
            async with pool.acquire() as connection, connection.transaction():
                n = await connection.fetchval("SELECT n FROM counter FOR UPDATE")
                await connection.execute("UPDATE counter SET n = $1", n + 1)
        await asyncio.gather(*(increment() for _ in range(60)))
    equal(await first.fetchval("SELECT n FROM counter"), 60)


async def listeners_receive_notifications(first, *others):
    received = asyncio.Queue()
    for connection in others:
        await connection.add_listener("news", lambda *event: received.put_nowait(event[-1]))
    await first.execute("NOTIFY news, 'hello'")
    equal([await received.get() for _ in others], ["hello", "hello"])


async def another_connection_terminates_a_session(first, second, _):
    ended = asyncio.Event()
    second.add_termination_listener(lambda _: ended.set())
    equal(await first.fetchval("SELECT pg_terminate_backend($1)", second.get_server_pid()), True)
    await ended.wait()


async def a_new_database_is_usable_at_once(first, second, _):
    await first.execute("CREATE DATABASE scratch")
    for i in range(3):
        connection = await asyncpg.connect(URL, database="scratch")
        await connection.execute("CREATE TABLE IF NOT EXISTS t (id serial PRIMARY KEY)")
        equal(await connection.fetchval("INSERT INTO t DEFAULT VALUES RETURNING id"), i + 1)
        await connection.close()
    await second.execute("DROP DATABASE scratch")


async def with_connections(check):
    async with contextlib.AsyncExitStack() as stack:
        connections = [await asyncpg.connect(URL) for _ in range(3)]
        for connection in connections:
            stack.push_async_callback(connection.close)
        await asyncio.wait_for(check(*connections), SECONDS)


write_report([custom_types_are_decoded_on_every_connection,
              a_binary_copy_loads_on_other_connections, cached_statements_follow_a_schema_change,
              a_pool_increments_one_counter, listeners_receive_notifications,
              another_connection_terminates_a_session, a_new_database_is_usable_at_once],
             lambda check: asyncio.run(with_connections(check)))
