"""The psycopg workload. Each check gets three connections, which HAProxy spreads over the nodes."""
import contextlib
import enum
import os

import psycopg
from psycopg.types import TypeInfo
from psycopg.types.composite import CompositeInfo, register_composite
from psycopg.types.enum import EnumInfo, register_enum
from psycopg.types.hstore import register_hstore
from psycopg.types.multirange import Multirange, MultirangeInfo, register_multirange
from psycopg.types.range import Range, RangeInfo, register_range

from checks import equal, write_report

Mood = enum.Enum("Mood", "sad glad")


def types_are_registered_globally(first, *_):
    """The registrations apply to the connections of the later checks."""
    first.execute("""
        CREATE EXTENSION hstore; CREATE TYPE mood AS ENUM ('sad', 'glad');
        CREATE TYPE span AS RANGE (subtype = float8); CREATE TYPE pair AS (n int, moods mood[]);
        CREATE TABLE typed (id serial PRIMARY KEY, moods mood[], p pair, s span,
                            m span_multirange)""")
    register_hstore(TypeInfo.fetch(first, "hstore"))
    register_enum(EnumInfo.fetch(first, "mood"), enum=Mood)
    register_range(RangeInfo.fetch(first, "span"))
    register_multirange(MultirangeInfo.fetch(first, "span_multirange"))
    register_composite(CompositeInfo.fetch(first, "pair"))
    register_composite(CompositeInfo.fetch(first, "typed"))


def results_are_decoded_on_every_connection(*connections):
    query = "SELECT (1, '{sad}')::pair, '[1,2)'::span, '{[1,2)}'::span_multirange"
    wanted = ((1, [Mood.sad]), Range(1.0, 2.0), Multirange([Range(1.0, 2.0)]))
    for connection in connections:
        equal(connection.execute("SELECT 'k=>v'::hstore").fetchone(), ({"k": "v"},))
        for binary in (False, True):
            equal(connection.execute(query, binary=binary).fetchone(), wanted)


def binary_parameters_are_accepted_on_every_connection(*connections):
    for i, connection in enumerate(connections, 1):
        row, = connection.execute("INSERT INTO typed (moods) VALUES (%b) RETURNING typed",
                                  [[Mood.glad]], binary=True).fetchone()
        equal((row.id, row.moods), (i, [Mood.glad]))


def binary_copy_works_on_every_connection(*connections):
    for connection in connections:
        with connection.cursor().copy("COPY typed (moods) FROM STDIN (FORMAT binary)") as copy:
            copy.set_types(["mood[]"])
            copy.write_row([[Mood.sad]])
    equal(connections[0].execute("SELECT count(*) FROM typed WHERE moods = %b",
                                 [[Mood.sad]]).fetchone(), (3,))


def a_pipeline_is_visible_to_a_server_side_cursor(first, second, _):
    with first.pipeline():
        first.execute("CREATE UNLOGGED TABLE piped (n int PRIMARY KEY)")
        first.cursor().executemany("INSERT INTO piped VALUES (%s)", [[n] for n in range(200)])
    with second.transaction(), second.cursor("reader") as cursor:
        equal([n for n, in cursor.execute("SELECT n FROM piped ORDER BY n")], list(range(200)))


def a_locked_row_is_skipped_on_other_connections(first, *others):
    with first.transaction():
        first.execute("SELECT FROM piped WHERE n = 0 FOR UPDATE")
        for connection in others:
            equal(connection.execute("SELECT n FROM piped ORDER BY n LIMIT 1"
                                     " FOR UPDATE SKIP LOCKED").fetchone(), (1,))


def with_connections(check):
    with contextlib.ExitStack() as stack:
        check(*[stack.enter_context(psycopg.connect(os.environ["DATABASE_URL"], autocommit=True))
                for _ in range(3)])


write_report([types_are_registered_globally, results_are_decoded_on_every_connection,
              binary_parameters_are_accepted_on_every_connection,
              binary_copy_works_on_every_connection, a_pipeline_is_visible_to_a_server_side_cursor,
              a_locked_row_is_skipped_on_other_connections], with_connections)
