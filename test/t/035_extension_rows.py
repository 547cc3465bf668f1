#!/usr/bin/env python3
"""All nodes have the rows and sequence values that an extension's script has made on its origin."""
import contextlib
from pathlib import Path

from harness import equal, fails, fixture, main, poll, same_everywhere, setup, test
from scenario import Session, make, same_schema, wait_until_blocked
import replicas

setup(nodes=3, factor=1, init_options="data_groups => 2")

NAME = "nodedb_test_rows"
UPDATE = f"ALTER EXTENSION {NAME} UPDATE TO '2'"


@fixture
def placement(c):
    replicas.place(c, 2, [2])


@contextlib.contextmanager
def extension(c, script, update="", node=1):
    share = Path(c.value(1, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'"))
    files = {".control": "default_version = '1'", "--1.sql": script, "--1--2.sql": update}
    try:
        for suffix, text in files.items():
            (share / "extension" / (NAME + suffix)).write_text(text)
        c.execute(node, "CREATE EXTENSION " + NAME)
        yield
        c.execute(3, f"DROP EXTENSION {NAME} CASCADE")
        everywhere(c, "SELECT count(*) FROM nodedb.sequences WHERE schema = 'public'", "0")
        same_schema(c)
    finally:
        for suffix in files:
            (share / "extension" / (NAME + suffix)).unlink()


def everywhere(c, query, expected):
    equal([c.value(node, query) for node in c], [expected] * 3, query)


def channels_until(listener, last):
    channels = []

    def has_last():
        listener.execute("SELECT 1")
        channels.extend(channel for channel, _ in listener.notifications())
        return last in channels
    poll("the notification", has_last)
    return channels


@test
def volatile_values_are_those_of_the_origin(c):
    with extension(c, """
            CREATE TABLE parent (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), n int);
            CREATE TABLE child (id uuid REFERENCES parent,
                                at timestamptz DEFAULT clock_timestamp());
            INSERT INTO parent (n) VALUES (1), (2); INSERT INTO child SELECT id FROM parent;
            CREATE TABLE drawn AS SELECT random(); ALTER TABLE child RENAME TO kid;
            CREATE MATERIALIZED VIEW seen AS SELECT random()""", "REFRESH MATERIALIZED VIEW seen"):
        same_everywhere(c, "parent", "kid", "drawn", "seen")
        c.execute(2, "UPDATE parent SET n = n + 1; DELETE FROM kid; " + UPDATE)
        everywhere(c, "SELECT sum(n) FROM parent", "5")
        same_everywhere(c, "seen")


@test
def sequences_continue_after_the_script(c):
    for node in c:
        with extension(c, """
                CREATE TABLE job (id serial PRIMARY KEY, tag int GENERATED ALWAYS AS IDENTITY);
                INSERT INTO job DEFAULT VALUES; CREATE TABLE unused (id serial PRIMARY KEY);
                CREATE SEQUENCE placed; SELECT setval('placed', 100);
                CREATE SEQUENCE gone; SELECT nextval('gone')""", """
                INSERT INTO job DEFAULT VALUES; INSERT INTO unused DEFAULT VALUES;
                DROP SEQUENCE gone;
                ALTER SEQUENCE placed RENAME TO moved; ALTER TABLE job ADD n serial""", node):
            equal(c.value(2, "SELECT nextval('placed')"), "101")
            equal(c.execute(3, "INSERT INTO job DEFAULT VALUES RETURNING *"), [("2", "2")])
            c.execute(node, UPDATE + "; INSERT INTO unused DEFAULT VALUES")
            c.execute(2, "INSERT INTO job DEFAULT VALUES")
            everywhere(c, "SELECT array_agg(job ORDER BY id) FROM job",
                       '{"(1,1,1)","(2,2,2)","(3,3,3)","(4,4,4)"}')
            everywhere(c, "SELECT array_agg(id ORDER BY id) FROM unused", "{1,2}")
            equal(c.value(3, "SELECT nextval('moved')"), "102")


@test
def triggers_and_cascades_reach_all_nodes(c):
    with extension(c, """
            CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE log (id int);
            CREATE TABLE child (id int REFERENCES parent ON DELETE CASCADE);
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN INSERT INTO log VALUES (NEW.id); RETURN NEW; END';
            CREATE TRIGGER note AFTER INSERT ON parent FOR EACH ROW EXECUTE FUNCTION note();
            INSERT INTO parent VALUES (1), (2); INSERT INTO child TABLE parent""",
                   "DELETE FROM parent WHERE id = 1"):
        c.execute(2, UPDATE)
        everywhere(c, "SELECT (SELECT sum(id) FROM log) || ' ' || sum(id) FROM child", "3 2")


@test
def later_statements_see_what_triggers_and_rules_have_done(c):
    with extension(c, """
            CREATE TABLE parent (id int PRIMARY KEY, slug text NOT NULL);
            CREATE TABLE child (id int REFERENCES parent ON UPDATE CASCADE);
            CREATE TABLE kept (id int); CREATE TABLE routed (id int); CREATE TABLE log (id int);
            CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN NEW.slug = NEW.id; RETURN NEW; END';
            CREATE TRIGGER fill BEFORE INSERT ON parent FOR EACH ROW EXECUTE FUNCTION fill();
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN INSERT INTO public.log VALUES (NEW.id); RETURN NEW; END';
            CREATE CONSTRAINT TRIGGER note AFTER INSERT ON parent INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION note();
            CREATE RULE route AS ON INSERT TO routed DO INSTEAD INSERT INTO child VALUES (NEW.id);
            INSERT INTO parent VALUES (1); INSERT INTO routed VALUES (1)""", """
            SET session_replication_role = replica; INSERT INTO routed VALUES (5);
            RESET session_replication_role;
            UPDATE parent SET id = 10; DELETE FROM kept WHERE id NOT IN (TABLE child)"""):
        make(c, "INSERT INTO kept VALUES (10)")
        c.execute(2, UPDATE)
        everywhere(c, "SELECT concat_ws(' ', (TABLE kept), (TABLE routed), (TABLE log))", "10 5 1")


@test
def definitions_get_the_sequence_values_of_the_origin(c):
    with extension(c, "CREATE TABLE kind (id serial PRIMARY KEY); CREATE TABLE item (id int);"
                   " CREATE TABLE tag (id int GENERATED ALWAYS AS IDENTITY)", """
            DO $$DECLARE tag int; BEGIN
                EXECUTE format('ALTER TABLE item ADD own int DEFAULT %s', currval('kind_id_seq'));
                INSERT INTO kind SELECT FROM generate_series(1, 200);
                INSERT INTO tag DEFAULT VALUES RETURNING id INTO tag;
                EXECUTE format('ALTER TABLE item ADD kind int DEFAULT %s, ADD tag int DEFAULT %s',
                               nextval('kind_id_seq'), tag * 10 + lastval() / 100);
            END$$"""):
        make(c, "INSERT INTO item VALUES (0); INSERT INTO tag DEFAULT VALUES")
        c.execute(2, "INSERT INTO kind DEFAULT VALUES; " + UPDATE)
        everywhere(c, "SELECT item FROM item", "(0,1,202,22)")
        everywhere(c, "SELECT ctid FROM kind WHERE id = 1", "(0,1)")  # equal rows are not replaced


@test
def a_script_sees_the_search_path_of_the_clients_login(c):
    """PostGIS extends that path, and stores it for the database."""
    with extension(c, "", "DO $$BEGIN EXECUTE format('ALTER DATABASE nodedb SET app.path = %L',"
                   " (SELECT reset_val FROM pg_settings WHERE name = 'search_path')); END$$"):
        c.execute(1, "ALTER DATABASE nodedb SET search_path = public, mine")
        c.execute(1, UPDATE)
        everywhere(c, "SHOW app.path", "public, mine")
        make(c, "ALTER DATABASE nodedb RESET app.path", "ALTER DATABASE nodedb RESET search_path")


@test
def a_definition_with_the_position_of_a_sequence_is_refused(c):
    for source in "a", "pg_sequences WHERE sequencename = 'a'":
        with extension(c, "CREATE SEQUENCE a", "DO $$BEGIN EXECUTE format('CREATE SEQUENCE b"
                       f" START %s', (SELECT coalesce(last_value, 1) FROM {source})); END$$"):
            c.execute(1, "SELECT nextval('a'), nextval('a')")
            assert "on some nodes only" in str(fails("0A000", c.execute, 1, UPDATE))


@test
def a_definition_with_a_random_value_is_refused(c):
    with extension(c, "CREATE TABLE a (id int)", "DO $$BEGIN EXECUTE"
                   " format('ALTER TABLE a ADD r float8 DEFAULT %s', random()); END$$"):
        assert "on some nodes only" in str(fails("0A000", c.execute, 1, UPDATE))


@test
def a_schema_change_that_depends_on_an_applications_trigger_is_refused(c):
    for body in "CREATE UNIQUE INDEX ON b (name)", "NEW.name = upper(NEW.name)":
        with extension(c, "CREATE TABLE a (name text); CREATE TYPE kind AS ENUM ()", """
                INSERT INTO a VALUES ('x');
                DO $$BEGIN EXECUTE format('ALTER TYPE kind ADD VALUE %L', (TABLE a)); END$$"""):
            make(c, "CREATE TABLE b (name text)",
                 "CREATE FUNCTION mine() RETURNS trigger LANGUAGE plpgsql"
                 f" AS 'BEGIN {body}; RETURN NEW; END';"
                 "CREATE TRIGGER mine BEFORE INSERT ON a FOR EACH ROW EXECUTE FUNCTION mine()")
            assert "on some nodes only" in str(fails("0A000", c.execute, 1, UPDATE))
            make(c, "DROP FUNCTION mine CASCADE; DROP TABLE b", UPDATE)


@test
def a_change_on_another_node_only_is_refused(c):
    with extension(c, "CREATE UNLOGGED TABLE own (id int); CREATE TABLE a (id int)",
                   "INSERT INTO a TABLE own"):
        c.execute(2, "INSERT INTO own VALUES (1)")
        c.execute(3, "INSERT INTO own VALUES (2)")
        assert "on some nodes only" in str(fails("0A000", c.execute, 1, UPDATE))
        c.execute(2, UPDATE)
        everywhere(c, "SELECT sum(id) FROM a", "1")


@test
def a_command_on_another_node_only_is_refused(c):
    make(c, "CREATE TABLE b ()")
    for command in "TRUNCATE a", "DROP TABLE b", "ALTER TABLE a ADD n int", "CREATE TABLE n ()":
        with extension(c, "CREATE UNLOGGED TABLE own (id int); CREATE TABLE a (id int)",
                       f"DO $$BEGIN IF NOT EXISTS (TABLE own) THEN {command}; END IF; END$$"):
            c.execute(1, "INSERT INTO own VALUES (1)")
            assert "on some nodes only" in str(fails("0A000", c.execute, 1, UPDATE))
    make(c, "DROP TABLE b")


@test
def an_applications_trigger_fires_once(c):
    with extension(c, "CREATE TABLE a (id int); INSERT INTO a VALUES (1)",
                   "DELETE FROM a; NOTIFY news"), c.connect(2) as listener:
        make(c, "CREATE TABLE audit (who text, at timestamptz DEFAULT clock_timestamp());"
             "INSERT INTO audit VALUES ('earlier'); CREATE PUBLICATION feed FOR TABLE audit;"
             "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN"
             " INSERT INTO audit VALUES (current_setting('app.who')); RETURN NULL; END$$;"
             "CREATE TRIGGER keep BEFORE DELETE ON a FOR EACH ROW EXECUTE FUNCTION keep()")
        listener.execute("LISTEN news; LISTEN last")
        c.execute(1, "SET app.who = me; " + UPDATE)
        c.execute(1, "NOTIFY last")
        equal(channels_until(listener, "last"), ["news", "last"])
        everywhere(c, "SELECT string_agg(who || ctid, ' ' ORDER BY at) FROM audit",
                   "earlier(0,1) me(0,2)")
        everywhere(c, "TABLE a", "1")
        make(c, "DROP PUBLICATION feed; DROP TABLE audit; DROP FUNCTION keep CASCADE")


@test
def a_table_that_the_script_has_read_stays_unchanged(c):
    make(c, "CREATE TABLE source (id int)")
    with extension(c, "CREATE TABLE a (id int)", "INSERT INTO a TABLE public.source"):
        with Session(c, 1) as updater, Session(c, 2) as writer:
            updater.execute("BEGIN; " + UPDATE)
            writer.start("INSERT INTO source VALUES (1)")
            wait_until_blocked(c, writer, updater)
            updater.execute("COMMIT")
            equal(writer.end(), "ok")
        everywhere(c, "SELECT count(*) FROM a", "0")


@test
def a_subscriber_is_not_sent_rows_twice(c):
    with extension(c, "CREATE TABLE a (id serial, r float8); CREATE TABLE b (r float8)",
                   "INSERT INTO a DEFAULT VALUES; INSERT INTO b VALUES (random())"):
        make(c, "INSERT INTO a DEFAULT VALUES", "CREATE PUBLICATION feed FOR TABLE a, b")
        assert '"b"' in str(fails("0A000", c.execute, 1, UPDATE))
        make(c, "ALTER TABLE b REPLICA IDENTITY FULL", UPDATE, "DROP PUBLICATION feed")
        same_everywhere(c, "a", "b")


@test
def a_script_cannot_change_large_objects(c):
    with extension(c, "", "SELECT lo_from_bytea(0, 'abc')"):
        fails("0A000", c.execute, 1, UPDATE)
        everywhere(c, "SELECT count(*) FROM pg_largeobject_metadata", "0")


@test
def writers_wait_for_an_update_before_it_writes(c):
    with extension(c, "CREATE TABLE a (id int PRIMARY KEY, n serial)",
                   "SELECT pg_advisory_xact_lock_shared(1); INSERT INTO a VALUES (1)"):
        with Session(c, 3) as gate, Session(c, 1) as updater, Session(c, 2) as writer:
            gate.execute("SELECT pg_advisory_lock(1)")
            updater.start(UPDATE)
            wait_until_blocked(c, updater, gate)
            writer.start("BEGIN; INSERT INTO a VALUES (2); COMMIT")
            wait_until_blocked(c, writer, updater)
            equal(gate.execute("TABLE a"), [], "readers continue")
            gate.execute("SELECT pg_advisory_unlock(1)")
            equal((updater.end(), writer.end()), ("ok", "ok"))
        everywhere(c, "SELECT sum(id) FROM a", "3")


@test
def new_columns_have_the_values_of_the_origin(c):
    with extension(c, "CREATE TABLE a (id int); CREATE TABLE b (id int);"
                   " CREATE TABLE kept (id int)",
                   "ALTER TABLE a ADD r float8 DEFAULT random();"
                   " ALTER TABLE kept ADD n int DEFAULT 1;"
                   " ALTER TABLE b ADD port int DEFAULT current_setting('port')::int"):
        make(c, *(f"INSERT INTO {table} VALUES (1)" for table in ("a", "b", "kept")))
        c.execute(2, UPDATE)
        same_everywhere(c, "a", "b")
        equal(c.value(3, "SELECT ctid FROM kept"), "(0,1)", "a constant default ships no rows")


@test
def an_older_snapshot_keeps_its_rows(c):
    with extension(c, "CREATE TABLE a (id int); INSERT INTO a VALUES (1); CREATE TABLE b ()",
                   "INSERT INTO a VALUES (2)"), c.connect(2) as reader:
        reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE b")
        c.execute(1, UPDATE)
        equal(reader.execute("TABLE a"), [("1",)])
        reader.execute("COMMIT")


@test
def a_script_waits_for_the_writers_of_an_applications_table(c):
    make(c, "CREATE TABLE mine (id int PRIMARY KEY, r float8)")
    with extension(c, "", "INSERT INTO public.mine VALUES (1, random())"):
        with Session(c, 2) as writer, Session(c, 1) as updater:
            writer.execute("BEGIN; INSERT INTO mine VALUES (2)")
            updater.start(UPDATE)
            wait_until_blocked(c, updater, writer)
            writer.execute("COMMIT")
            equal(updater.end(), "ok")
        everywhere(c, "SELECT sum(id) FROM mine", "3")
        same_everywhere(c, "mine")


@test
def a_node_that_was_down_gets_the_same_rows(c):
    with extension(c, "CREATE TABLE job (id serial PRIMARY KEY, r float8 DEFAULT random())",
                   "INSERT INTO job (r) SELECT random() FROM generate_series(1, 3)"):
        c.stop(3)
        c.execute(1, "INSERT INTO job (r) SELECT 0 FROM generate_series(1, 500)")
        c.execute(2, UPDATE)
        c.start(3)
        c.wait_ready()
        everywhere(c, "SELECT count(*) FROM job", "503")
        same_everywhere(c, "job")
        assert "duplicate key" not in c.log(3)


@test
def a_script_cannot_fill_a_column_outside_group_1(c):
    with extension(c, "CREATE TABLE far (id int)", "ALTER TABLE far ADD r float8 DEFAULT random()"):
        make(c, "INSERT INTO far VALUES (1)", "SELECT nodedb.place_table('far', 2)")
        for node in 1, 2:
            fails("0A000", c.execute, node, UPDATE)


main()
