#!/usr/bin/env python3
"""Each kind of worker accepts only the stored settings of its row, and a worker that acts for a
session has that session's identity and settings. No worker needs the relation cache file."""
import itertools
import os
import subprocess

from harness import equal, fails, fixture, long_test, main, needs, poll, setup, test
import postgres
import pq
import replicas
import untidy

setup(nodes=2, factor=1, init_options="data_groups => 2", conf=["nodedb.shard_online_size = 0"])

HERE = os.path.dirname(os.path.realpath(__file__))

# A new kind of worker must be added to one of these lists.
WITHOUT_DATABASE = {"raft worker", "guard", "http", "copy cleaner", "queue worker", "sessions",
                    "copy sender", "vacuum pacer", "assembler"}
WITHOUT_USER_CODE = {"leases", "slots", "role commands", "notifier", "stream barriers", "survey",
                     "database cleanup", "token sweep", "comparison queue", "copy receiver",
                     "copy inspector", "copy planner", "database builder", "assembly step",
                     "backup"}
WITH_USER_CODE = {"applier", "parallel applier", "bulk applier", "prefetcher", "branch",
                  "index builder", "shard builder", "database task", "replica mover", "statistics",
                  "comparer", "reader", "repair", "index rebuilder"}

FOR_USER_CODE = set("""search_path TimeZone timezone_abbreviations DateStyle IntervalStyle
    lc_monetary lc_numeric lc_time default_text_search_config extra_float_digits bytea_output
    xmlbinary xmloption array_nulls backslash_quote standard_conforming_strings
    transform_null_equals default_table_access_method default_tablespace temp_tablespaces
    default_toast_compression default_statistics_target maintenance_work_mem max_stack_depth
    dynamic_library_path extension_control_path app.tenant""".split())
# Even a kind that replays entries or builds shards does not fix any of the others.
FIXED_BY_SOME = {"DateStyle", "IntervalStyle", "extra_float_digits", "default_tablespace"}

WHO = ("concat_ws(' ', session_user, current_user, current_setting('temp_file_limit'),"
       " current_setting('work_mem'), current_setting('lock_timeout'))")


def build_probe(c):
    library = os.path.join(c.servers[1].dir, "probe.so")
    source = os.path.join(HERE, "..", "..", "src")
    headers = subprocess.check_output([postgres.PG_CONFIG, "--includedir-server"], text=True)
    subprocess.run([*postgres.CC, "-shared", "-fPIC", "-D_GNU_SOURCE", "-I" + source,
                    "-I%s/pg" % source, "-I" + headers.strip(), "-o", library,
                    os.path.join(HERE, "worker_probe.c")], check=True)
    return library


def probe_each_kind(session, library):
    """Yield the name, whether it acts for a session, its two roles and its stored settings."""
    session.execute("CREATE FUNCTION pg_temp.probe(text, int) RETURNS text LANGUAGE c"
                    " AS '%s', 'worker_probe'" % library)
    for kind in itertools.count(1):
        name = session.value("SELECT pg_temp.probe($1, $2)", library, kind)
        if name is None:
            return
        acts, roles, stored = session.value("SELECT pg_read_file('worker_probe.out')").split("|")
        yield name[len("nodedb "):], acts == "1", roles, set(stored.split())


@fixture
def tenant(c):
    c.execute(1, """CREATE ROLE staff; CREATE ROLE tenant LOGIN IN ROLE staff;
        GRANT CREATE ON SCHEMA public TO staff; ALTER ROLE tenant SET temp_file_limit = '77MB';
        CREATE FUNCTION process_type() RETURNS text SECURITY DEFINER LANGUAGE sql
            AS 'SELECT backend_type FROM pg_stat_get_activity(pg_backend_pid())'""")


@test
def each_kind_accepts_only_its_stored_settings(c):
    library = build_probe(c)
    with c.connect(1, timeout=60) as session:
        settable = session.execute("""SELECT name, context FROM pg_settings
            WHERE context IN ('user', 'superuser') AND source <> 'database'
            AND name NOT IN ('transaction_isolation', 'transaction_read_only',
                             'transaction_deferrable')""")
        stored = {name: "FROM CURRENT" for name, _ in settable}
        stored.update({"session_authorization": "= tenant", "role": "= staff", "app.tenant": "= 1"})
        alter = "ALTER DATABASE %s " % c.database
        session.execute("SET nodedb.replicate_ddl = off; BEGIN")
        for each in stored.items():
            session.execute(alter + "SET %s %s" % each)
        session.execute("COMMIT")
        try:
            kinds = list(probe_each_kind(session, library))
        finally:
            for name in stored:
                session.execute(alter + "RESET " + name)
    equal({name for name, *_ in kinds}, WITHOUT_DATABASE | WITHOUT_USER_CODE | WITH_USER_CODE)
    equal({name for name, acts, *_ in kinds if acts}, set(ACT_FOR_SESSION))
    of_users = {name for name, context in settable if context == "user"}
    for name, _, roles, accepted in kinds:
        assert roles == "10 10" or (roles == "" and name in WITHOUT_DATABASE), (name, roles)
        own = {each for each in accepted if each.startswith("nodedb.")}
        equal(own & of_users, set(), name)
        equal("nodedb.scope" in own, name not in WITHOUT_DATABASE, name)
        if name in WITH_USER_CODE:
            custom = {each for each in accepted if "." in each}
            equal(accepted - custom - FOR_USER_CODE, set(), name)
            equal((FOR_USER_CODE & set(stored)) - accepted - FIXED_BY_SOME, set(), name)
        else:
            equal(accepted - own, set(), name)


def connect_tenant(c, node):
    session = pq.Connection(c.dsn(node) + " user=tenant", 60)
    session.execute("SET ROLE staff; SET work_mem = '7MB'; SET lock_timeout = '77s'")
    return session


def create_table(session, table, kind, shown=WHO):
    """The function of the same name reports what it sees in that kind of worker, as an error."""
    session.execute("""CREATE TABLE {0} (id int PRIMARY KEY);
        CREATE FUNCTION {0}(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF public.process_type() = 'nodedb {1}' THEN RAISE '<%>', {2}; END IF;
            RETURN $1; END $$""".format(table, kind, shown))


def seen_by(session, command):
    try:
        session.execute(command)
    except pq.Error as error:
        text = "%s %s" % (error, error.detail)
        return text.partition("<")[2].partition(">")[0] or text
    return "no error"


def branch(c):
    node = replicas.node_without(c, 2)
    command = "INSERT INTO far VALUES (1); CREATE INDEX ON far (far(id)); SELECT FROM far"
    with connect_tenant(c, node) as session:
        create_table(session, "far", "branch", WHO + " || current_setting('app.tenant')")
        c.execute(node, "SELECT nodedb.place_table('far', 2)")
        session.execute("SET app.tenant = ' 5'")
        equal(seen_by(session, command), "tenant staff 77MB 7MB 77s 5")
    # The process must keep nothing for the next session.
    with c.connect(node) as session:
        session.execute("SET app.tenant = ''")
        own = session.value("SELECT " + WHO.replace("current_user", "'staff'"))
        equal(seen_by(session, command), own)


def index_builder(c):
    with connect_tenant(c, 1) as session:
        create_table(session, "indexed", "index builder")
        session.execute("INSERT INTO indexed VALUES (1)")
        equal(seen_by(session, "CREATE INDEX CONCURRENTLY ON indexed (indexed(id))"),
              "tenant staff 77MB 7MB 77s")


def shard_builder(c):
    with connect_tenant(c, replicas.holders(c, 2)[0]) as session:
        create_table(session, "spread", "shard builder")
        session.execute("CREATE INDEX ON spread (spread(id)); INSERT INTO spread VALUES (1)")
        equal(seen_by(session, "SELECT nodedb.create_distributed_table('spread', 'id')"),
              "tenant staff 77MB 7MB 77s")


def database_task(c):
    c.execute(1, "CREATE ROLE boss SUPERUSER LOGIN")
    c.execute(1, "CREATE DATABASE other")
    c.execute(1, """CREATE FUNCTION tell() RETURNS event_trigger LANGUAGE plpgsql
        AS $$ BEGIN RAISE '<%%>', %s; END $$;
        CREATE EVENT TRIGGER tell ON ddl_command_start WHEN TAG IN ('ALTER EXTENSION')
            EXECUTE FUNCTION tell()""" % WHO, database="other")
    with pq.Connection(c.dsn(1) + " user=boss", 60) as session:
        session.execute("SET temp_file_limit = '77MB'; SET work_mem = '7MB';"
                        " SET lock_timeout = '77s'")
        equal(seen_by(session, "ALTER EXTENSION nodedb UPDATE"), "boss boss 77MB 7MB 77s")


def role_commands(c):
    """This worker runs no user code, so only its waits show the session's settings."""
    with c.connect(1) as holder, c.connect(1, database=untidy.DATABASE) as session:
        holder.execute("BEGIN; CREATE ROLE first")
        session.execute("SET lock_timeout = '100ms'")
        fails("55P03", session.execute, "CREATE ROLE first")


ACT_FOR_SESSION = {"branch": branch, "index builder": index_builder, "shard builder": shard_builder,
                   "database task": database_task, "role commands": role_commands}


@test
def workers_have_the_identity_and_settings_of_their_session(c):
    for check in ACT_FOR_SESSION.values():
        check(c)


@test
def builders_report_the_limits_of_their_session(c):
    c.execute(1, "CREATE TABLE big (id int PRIMARY KEY, note text)")
    c.execute(1, "INSERT INTO big SELECT n, md5(n::text) FROM generate_series(1, 30000) n")
    build = "CREATE INDEX CONCURRENTLY ON big (note)"
    with c.connect(1) as session:
        session.execute("SET temp_file_limit = 0; SET maintenance_work_mem = '1MB';"
                        " SET work_mem = 64")
        fails("53400", session.execute, build)
        fails("53400", session.execute, "SELECT nodedb.create_distributed_table('big', 'id', 2)")
    c.execute(1, "CREATE TABLE busy (id int PRIMARY KEY)")
    with c.connect(1) as session, c.connect(2) as writer:
        writer.execute("BEGIN; INSERT INTO busy VALUES (1)")
        session.execute("SET lock_timeout = '500ms'")
        fails("55P03", session.execute, "CREATE INDEX CONCURRENTLY ON busy (id)")
    poll("the index to be dropped",
         lambda: c.value(1, "SELECT count(*) FROM nodedb.index_builds") == "0")


@test
def own_queries_may_use_views_that_the_session_may_not(c):
    with c.connect(1) as session:
        session.execute("CREATE TABLE restricted (id int)")
        session.execute("SELECT set_config(name, 'view', false) FROM pg_settings"
                        " WHERE name = 'restrict_nonsystem_relation_kind'")
        session.execute("CREATE INDEX CONCURRENTLY ON restricted (id)")
        equal(session.value("SELECT indisvalid FROM pg_index"
                            " WHERE indrelid = 'restricted'::regclass"), "t")


@test
def a_session_with_temporary_tables_can_end_inside_a_schema_change(c):
    ends = "AS SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)::text"
    c.execute(1, "CREATE FUNCTION ends(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN"
              " PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60); END$$")
    for command in (f"CREATE TABLE ended {ends}", f"CREATE TEMP TABLE ended {ends}",
                    "CREATE TABLE ended AS SELECT 1 AS a; CREATE INDEX ON ended (ends(a))",
                    f"CREATE MATERIALIZED VIEW ended {ends}", "CREATE TABLE pg_temp.own ()"):
        with c.connect(1) as session:
            session.execute("SET exit_on_error = on; CREATE TEMP TABLE own (id serial)")
            fails("42P07" if "own" in command else "57P01", session.execute, command)
        poll("the table's drop", lambda: not c.execute(
            1, "SELECT FROM pg_class WHERE relname IN ('own', 'ended')"))


@test
def a_block_can_free_its_memory_after_an_error_in_planning(c):
    """Only a server with assertions notices a fault."""
    fails("22012", c.execute, 1, "DO $$ DECLARE x int; BEGIN x := 1 / 0; END $$")


@test
def errors_that_nodedb_expects_do_not_trigger_exit_on_error(c):
    with c.connect(1, timeout=60) as session:
        session.execute("SET exit_on_error = on")
        for command in "NOTIFY strict", "CREATE DATABASE strict", "DROP DATABASE strict":
            session.execute(command)
        equal(session.value("SHOW exit_on_error"), "on")


@test
def owner_stores_a_role_for_the_database(c):
    c.execute(1, "CREATE ROLE app LOGIN")
    c.execute(1, "CREATE DATABASE shop OWNER app")
    c.execute(1, "ALTER DATABASE shop SET role = app; ALTER DATABASE shop SET exit_on_error = on")
    c.restart(2)
    c.wait_ready()
    c.execute(1, "CREATE TABLE item (id serial PRIMARY KEY)", database="shop")
    for node in c:
        c.execute(node, "INSERT INTO item DEFAULT VALUES", database="shop")
    equal(c.value(1, "SELECT array_agg(id ORDER BY id) FROM item", database="shop"), "{1,2}")
    for node in c:
        equal("row-level security" in c.log(node), False, "an error in the log of node %d" % node)


@needs(owner_stores_a_role_for_the_database)
@long_test
def copy_sender_needs_no_relation_cache_file(c):
    paths = [os.path.join(c.servers[node].data, "global", "pg_internal.init") for node in c]
    # A directory in its place keeps logins from writing the file again.
    for path in paths:
        if os.path.exists(path):
            os.unlink(path)
        os.mkdir(path)
    try:
        node = c.add()
    finally:
        for path in paths:
            os.rmdir(path)
    equal(c.value(node, "SELECT count(*) FROM item", database="shop"), "2")


main()
