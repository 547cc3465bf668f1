#!/usr/bin/env python3
"""A background worker that fails reports the error to the waiting client, and one failing job does
not stop the others."""
from harness import equal, fails, long_test, main, poll, setup, test
from scenario import SECONDS, Session, local, make

setup(nodes=3, conf=["wal_level = logical", "nodedb.shard_online_size = 0"])


def make_fatal_function(c, name, node, worker):
    """An immutable function that ends the process if it runs in this worker of this node."""
    make(c, """
        CREATE FUNCTION %s(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
        BEGIN
            IF current_setting('port') = '%d' THEN
                PERFORM pg_terminate_backend(pid), pg_sleep(60) FROM pg_stat_activity
                WHERE pid = pg_backend_pid() AND backend_type = '%s';
            END IF;
            RETURN n;
        END $$""" % (name, c.servers[node].port, worker))


def index_count(c, name):
    return [local(c, i, "SELECT count(*) FROM pg_class WHERE relname = $1", name) for i in c]


@test
def event_triggers_fire_once_for_a_concurrent_index(c):
    make(c, "CREATE TABLE audited (id int PRIMARY KEY, v int)", "CREATE TABLE seen (tag text)",
         """CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS
            'BEGIN INSERT INTO public.seen VALUES (tg_tag); END'""",
         "CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION note()",
         "ALTER EVENT TRIGGER note ENABLE ALWAYS")
    c.execute(2, "CREATE INDEX CONCURRENTLY ON audited (v)")
    equal(c.execute(1, "SELECT tag FROM seen"), [("CREATE INDEX",)])
    c.execute(1, "DROP EVENT TRIGGER note")


@test
def an_index_builder_that_keeps_exiting_is_reported(c):
    make(c, "CREATE TABLE t (id int PRIMARY KEY, v int)", "INSERT INTO t VALUES (1, 1)")
    make_fatal_function(c, "ends_index_builder", 3, "nodedb index builder")
    error = fails("55000", c.execute, 1,
                  "CREATE INDEX CONCURRENTLY bad ON t (ends_index_builder(v))")
    equal(error.detail, 'Node node3: background worker "nodedb index builder" exited 5 times '
                        "before it finished")
    poll("the index is dropped", lambda: index_count(c, "bad") == ["0"] * 3, SECONDS)
    c.execute(1, "CREATE INDEX CONCURRENTLY good ON t (v)")
    equal(index_count(c, "good"), ["1"] * 3)


@long_test
def a_shard_builder_that_keeps_exiting_is_reported(c):
    make_fatal_function(c, "ends_shard_builder", 2, "nodedb shard builder")
    make(c, "CREATE TABLE s (id int PRIMARY KEY)", "INSERT INTO s VALUES (1), (2)",
         "CREATE INDEX ON s (ends_shard_builder(id))")
    spread = "SELECT nodedb.create_distributed_table('s', 'id', 2)"
    error = fails("55000", c.execute, 1, spread)
    equal(error.detail, 'Node node2: background worker "nodedb shard builder" exited 5 times '
                        "before it finished")
    make(c, "DROP FUNCTION ends_shard_builder CASCADE", spread)
    equal(c.value(3, "SELECT count(*) FROM s"), "2")


@test
def a_wrong_plugin_is_refused_at_once(c):
    restricted = c.value(1, "SELECT current_setting('output_plugin_libraries', true)") is not None
    create = "CALL nodedb.create_slot('wrong', '%s')"
    fails("42501" if restricted else "58P01", c.execute, 1, create % "pgouptut")
    fails("42501" if restricted else "22023", c.execute, 1, create % "plpgsql")
    equal(c.value(1, "SELECT count(*) FROM nodedb.slots"), "0")


@test
def dropping_a_slot_waits_for_an_update_of_its_position(c):
    c.execute(1, "CALL nodedb.create_slot('moving', 'pgoutput')")
    with Session(c, 2, "BEGIN") as updater, Session(c, 3) as dropper:
        updater.execute("UPDATE nodedb.slots SET confirmed = confirmed")
        dropper.start("SELECT nodedb.drop_slot('moving')")
        waits = "SELECT count(*) FROM nodedb.locks WHERE blocker_pid = %s" % updater.pid
        poll("drop_slot() waits", lambda: c.value(3, waits) != "0", SECONDS)
        updater.execute("COMMIT")
        equal(dropper.end(), "ok")
    for i in c:
        poll("no slot on node %d" % i,
             lambda: local(c, i, "SELECT count(*) FROM pg_replication_slots") == "0", SECONDS)


@test
def a_slot_that_cannot_be_created_does_not_stop_others(c):
    # An earlier release could have written this row.
    c.execute(1, "CALL nodedb.create_slot('model', 'pgoutput')")
    c.execute(1, "INSERT INTO nodedb.slots SELECT 'bad', 'pgouptut', 0, cluster, made"
                 " FROM nodedb.slots")
    for i in c:
        poll("node %d tries the plugin" % i, lambda: "pgouptut" in c.log(i), SECONDS)
    c.execute(2, "CALL nodedb.create_slot('later', 'pgoutput')")
    names = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots"
    for i in c:
        poll("good slots on node %d" % i, lambda: local(c, i, names) == "later model", SECONDS)
    c.execute(3, "SELECT nodedb.drop_slot(name) FROM unnest('{bad,model,later}'::text[]) name")
    for i in c:
        poll("no slots on node %d" % i, lambda: local(c, i, names) is None, SECONDS)
        equal("nodedb slots FATAL" in c.log(i), False, "the worker of node %d exited" % i)


main()
