#!/usr/bin/env python3
"""Commands on a sharded table wait for its writers without deadlocks, and let the applier run."""
import itertools

from harness import equal, fails, long_test, main, poll, setup, test
from lock_sessions import Load
import replicas
from scenario import SECONDS, Session, local, make, release, same_schema, stop_applier, stopped

setup(nodes=3, factor=2)

SHARDS = 4
BACKLOG = 300  # transactions, many more than the applier takes in one batch


def create(c, table, columns="n int"):
    """Create a sharded table, and return one key of each shard in the order of the shards."""
    make(c, "CREATE TABLE %s (id int PRIMARY KEY, %s)" % (table, columns),
         "SELECT nodedb.create_distributed_table('%s', 'id', shards => %d)" % (table, SHARDS),
         "INSERT INTO %s (id) SELECT generate_series(1, 40)" % table)
    replicas.wait_settled(c)
    return [int(c.value(1, "SELECT min(id) FROM %s_%d" % (table, k))) for k in range(SHARDS)]


def await_wait(c, session):
    poll("the wait", lambda: local(
        c, session.node, "SELECT 1 FROM pg_stat_activity WHERE pid = $1"
        " AND wait_event_type = 'Lock' AND clock_timestamp() - query_start > '0.5 s'",
        session.pid), SECONDS, 0.02)


def index_files(c, table):
    return {row[0] for row in c.execute(
        1, "SELECT pg_relation_filenode(relid) FROM pg_partition_tree($1) WHERE isleaf",
        table + "_pkey")}


@long_test
def reindex_does_not_hold_one_shard_while_it_waits_for_another(c):
    keys = create(c, "indexed")
    for command in ("TABLE CONCURRENTLY indexed", "INDEX CONCURRENTLY indexed_pkey",
                    "TABLE indexed"):
        before = index_files(c, "indexed")
        with Session(c, 1) as writer, Session(c, 1) as session:
            writer.execute("BEGIN; UPDATE indexed SET n = 1 WHERE id = %d" % keys[-1])
            session.start("REINDEX " + command)
            await_wait(c, session)
            for key in keys[:-1]:
                c.execute(2, "UPDATE indexed SET n = 2 WHERE id = $1", key)
            writer.execute("UPDATE indexed SET n = 1 WHERE id = %d; COMMIT" % keys[0])
            equal(session.end(), "ok", command)
        equal(index_files(c, "indexed") & before, set(), command)
    fails("25001", c.execute, 1, "BEGIN; REINDEX TABLE indexed")


def built_index(c, command):
    """A session whose concurrent build only has its last step left."""
    session = Session(c, 1, "SET nodedb.stop_at = 'index-built'")
    stopped(c, 1, "index-built", session.start(command).pid)
    return session


@test
def a_concurrent_build_and_reindex_do_not_deadlock(c):
    create(c, "rebuilt")
    make(c, "CREATE TABLE whole (id int PRIMARY KEY, n int)")
    for table, command in (("rebuilt", "INDEX CONCURRENTLY ON rebuilt (n)"),
                           ("rebuilt", "UNIQUE INDEX CONCURRENTLY ON rebuilt (n)"),
                           ("whole", "INDEX CONCURRENTLY ON whole (n)")):
        with built_index(c, "CREATE " + command) as build, Session(c, 1) as reader, \
                Session(c, 1, "SET deadlock_timeout = '100ms'") as reindex:
            reader.execute("BEGIN; LOCK %s IN ROW EXCLUSIVE MODE" % table)
            await_wait(c, reindex.start("REINDEX INDEX CONCURRENTLY %s_pkey" % table))
            release(c, 1, "index-built")
            await_wait(c, build)
            reader.execute("COMMIT")
            equal((reindex.end(), build.end()), ("ok", "ok"), command)


@test
def a_concurrent_build_gives_way_to_a_reindex_that_waits_for_it(c):
    create(c, "sampled")
    make(c, "CREATE TABLE single (id int PRIMARY KEY, n int)")
    # With the shorter timeouts, REINDEX looks for a deadlock just after the build has resumed.
    for table, timeout in itertools.product(("sampled", "single"), (520, 610, 1000)):
        with Session(c, 1, "SET nodedb.stop_at = 'index-adopting'") as build, \
                Session(c, 1, "SET deadlock_timeout = %d" % timeout) as reindex:
            build.start("CREATE INDEX CONCURRENTLY ON %s (n)" % table)
            stopped(c, 1, "index-adopting", build.pid)
            await_wait(c, reindex.start("REINDEX INDEX CONCURRENTLY %s_pkey" % table))
            poll("the build", lambda: not release(c, 1, "index-adopting") and not build.busy(),
                 SECONDS)
            equal((reindex.end(), build.end()), ("ok", "ok"), "%s, %d ms" % (table, timeout))


@test
def reindex_does_not_wait_for_a_builder_that_waits_for_it(c):
    make(c, "CREATE TABLE contested (id int PRIMARY KEY, n int)")
    with Session(c, 1) as writer, Session(c, 1) as reindex, Session(c, 2) as build:
        writer.execute("BEGIN; LOCK contested IN ROW EXCLUSIVE MODE")
        await_wait(c, reindex.start("REINDEX INDEX CONCURRENTLY contested_pkey"))
        build.start("CREATE INDEX CONCURRENTLY ON contested (n)")
        poll("the builder's own deadlock check", lambda: local(c, 1, """
            SELECT 1 FROM pg_locks WHERE relation = 'contested'::regclass
                AND clock_timestamp() - waitstart > '1.2 s'"""), SECONDS)
        writer.execute("COMMIT")
        equal((reindex.end(), build.end()), ("ok", "ok"))


@test
def a_concurrent_build_passes_over_the_leftover_of_a_reindex(c):
    create(c, "littered")
    make(c, "CREATE INDEX littered_n ON littered (n)")
    with Session(c, 1) as writer, Session(c, 1) as reindex:
        writer.execute("BEGIN; LOCK littered IN ROW EXCLUSIVE MODE")
        await_wait(c, reindex.start("REINDEX INDEX CONCURRENTLY littered_n"))
        reindex.connection.cancel()
        equal(reindex.end(), "57014")
    invalid = "SELECT relname FROM pg_class WHERE relname ~ '^littered.*ccnew'"
    (leftover,), = c.execute(1, "SET nodedb.show_shards = on; " + invalid)
    c.execute(1, "CREATE INDEX CONCURRENTLY littered_again ON littered (n)")
    c.execute(1, "DROP INDEX " + leftover)
    same_schema(c)


@test
def writers_continue_while_a_concurrent_build_waits_for_maintenance_of_a_shard(c):
    keys = create(c, "vacuumed")
    for node, kind in ((1, "INDEX"), (2, "UNIQUE INDEX")):
        with built_index(c, "CREATE %s CONCURRENTLY ON vacuumed (n)" % kind) as build, \
                Session(c, node) as maintenance, Session(c, 3) as alter:
            maintenance.execute("BEGIN; LOCK vacuumed_%d IN SHARE UPDATE EXCLUSIVE MODE"
                                % (SHARDS - 1))
            release(c, 1, "index-built")
            await_wait(c, build)
            for key in keys:
                c.execute(3, "SET lock_timeout = '5s'; UPDATE vacuumed SET n = id WHERE id = %d"
                          % key)
            await_wait(c, alter.start("ALTER TABLE vacuumed ADD COLUMN c%d int" % node))
            maintenance.execute("COMMIT")
            equal((build.end(), alter.end()), ("ok", "ok"), kind)


@test
def clients_continue_while_a_concurrent_drop_waits_for_maintenance_of_a_shard(c):
    keys = create(c, "trimmed")
    make(c, "CREATE INDEX trimmed_n ON trimmed (n)")
    with Session(c, 1) as drop, Session(c, 2) as maintenance:
        maintenance.execute("BEGIN; LOCK trimmed_%d IN SHARE UPDATE EXCLUSIVE MODE" % (SHARDS - 1))
        await_wait(c, drop.start("DROP INDEX CONCURRENTLY trimmed_n"))
        for key in keys:
            c.execute(3, "SET lock_timeout = '5s'; UPDATE trimmed SET n = id WHERE id = %d" % key)
        maintenance.execute("COMMIT")
        equal(drop.end(), "ok")


@long_test
def a_waiting_concurrent_command_lets_the_holder_of_its_table_go_on(c):
    create(c, "analyzed")
    make(c, "CREATE INDEX analyzed_n ON analyzed (n)")
    for held, next_command in (("analyzed", "ALTER TABLE analyzed ADD IF NOT EXISTS z int"),
                               ("analyzed_%d" % (SHARDS - 1), "ANALYZE analyzed")):
        with built_index(c, "CREATE INDEX CONCURRENTLY passing ON analyzed (n)") as session, \
                Session(c, 3) as holder:
            for step in "create", "drop":
                holder.execute("BEGIN; ANALYZE " + held)
                if step == "create":
                    release(c, 1, "index-built")
                else:
                    session.start("DROP INDEX CONCURRENTLY passing")
                await_wait(c, session)
                holder.execute(next_command + "; COMMIT")
                equal(session.end(), "ok", step + " behind " + held)


@long_test
def a_change_that_has_waited_for_a_migration_does_not_deadlock_with_a_newer_build(c):
    make(c, "CREATE TABLE queued (a int, b int); CREATE INDEX queued_a ON queued (a)")
    create(c, "split", "a int, b int")
    make(c, "CREATE INDEX split_a ON split (a)")
    for table, command in itertools.product(
            ("queued", "split"), ("DROP INDEX CONCURRENTLY %s_a", "ALTER TABLE %s ADD c int")):
        with Session(c, 2) as migration, Session(c, 3) as change, Session(c, 2) as build:
            migration.execute("BEGIN; CREATE TABLE unrelated (); DROP TABLE unrelated")
            await_wait(c, change.start(command % table))
            build.start("CREATE INDEX CONCURRENTLY ON %s (b)" % table)
            poll("the builder's wait", lambda: local(
                c, 3, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'virtualxid' AND pid <> $1"
                " AND clock_timestamp() - state_change > '1.5 s'", change.pid), SECONDS)
            migration.execute("COMMIT")
            equal((change.end(), build.end()), ("ok", "ok"), command % table)


@test
def index_commands_use_the_table_that_has_the_name_after_their_wait(c):
    swaps = "DROP TABLE live", "ALTER TABLE live RENAME TO old; ALTER INDEX live_n RENAME TO old_n"
    build = "CREATE UNIQUE INDEX CONCURRENTLY ON live (id, n)"
    rebuilds = ("REINDEX INDEX CONCURRENTLY live_n", "REINDEX TABLE CONCURRENTLY live",
                "CLUSTER live USING live_n")
    files = ("SELECT pg_relation_filenode(indexrelid) FROM pg_partition_tree($1)"
             " JOIN pg_index ON indrelid = relid WHERE isleaf ORDER BY 1")
    for swap, command in [*itertools.product(swaps, [build]), *zip(swaps * 2, rebuilds)]:
        for table in "live", "next":
            create(c, table)
            make(c, "CREATE INDEX %s_n ON %s (n)" % (table, table))
        before = c.execute(1, files, "next")
        with Session(c, 2) as migration, Session(c, 1) as session:
            migration.execute("BEGIN; %s; ALTER TABLE next RENAME TO live;"
                              " ALTER INDEX next_n RENAME TO live_n" % swap)
            await_wait(c, session.start(command))
            migration.execute("COMMIT")
            equal(session.end(), "ok", command)
        assert c.execute(1, files, "live") != before, command + " has missed the new table"
        make(c, "DROP TABLE IF EXISTS live, old")


def behind_migration(c, command, before, after="", settings=()):
    """Return the outcome of a command that waits for a migration between these two parts of it."""
    with Session(c, 2) as migration, Session(c, 1, *settings) as session:
        migration.execute("BEGIN; " + before)
        session.start(command)
        poll("the wait", lambda: local(
            c, 1, "SELECT 1 FROM nodedb.locks WHERE blocker_pid = $1 UNION ALL SELECT 1"
            " FROM pg_stat_activity WHERE pid = $2 AND clock_timestamp() - query_start > '0.3 s'"
            " AND state = 'active'", migration.pid, session.pid), SECONDS, 0.02)
        migration.execute(after + "; COMMIT")
        return session.end()


UNRELATED = "CREATE TABLE unrelated (); DROP TABLE unrelated"  # takes only the schema lock


@test
def sharding_calls_report_a_table_that_was_dropped_during_their_wait(c):
    make(c, "CREATE TABLE other (id int)")
    for is_sharded, call in (
            (False, "create_distributed_table('gone', 'id')"),
            (False, "create_array('gone', '{id}', '{10}')"),
            (True, "create_distributed_table('other', 'id', colocate_with => 'gone')"),
            (True, "change_shard_count('gone', 8)"), (True, "undistribute_table('gone')"),
            (True, "place_table('gone', 2)"), (True, "shard_of('gone', 1)")):
        make(c, "CREATE TABLE gone (id int)",
             *["SELECT nodedb.create_distributed_table('gone', 'id', 2)"] * is_sharded)
        equal(behind_migration(c, "SELECT nodedb." + call, "DROP TABLE gone"), "42P01", call)
    make(c, "DROP TABLE other")


@test
def sharding_calls_follow_a_migration_that_they_have_waited_for(c):
    shards = "SELECT count(*) FROM pg_inherits WHERE inhparent = $1::regclass"
    for table in "kept", "sibling":
        make(c, "CREATE TABLE %s (id text)" % table,
             "SELECT nodedb.create_distributed_table('%s', 'id', 3)" % table)
    equal(behind_migration(c, "SELECT nodedb.change_shard_count('kept', 6)", UNRELATED,
                           "DROP TABLE sibling; CREATE TABLE sibling (id text)"), "ok")
    equal([c.value(1, shards, table) for table in ("kept", "sibling")], ["6", "0"])
    equal(behind_migration(c, "SELECT nodedb.place_table('kept', 2)", UNRELATED,
                           "SELECT nodedb.change_shard_count('kept', 9)"), "ok")
    equal(c.execute(1, "SELECT DISTINCT nodedb.table_group(inhrelid) FROM pg_inherits"
                    " WHERE inhparent = 'kept'::regclass"), [("2",)])
    make(c, "DROP TABLE kept, sibling")


@test
def cluster_and_weak_commands_look_for_their_table_after_the_wait(c):
    cluster = "CLUSTER sorted USING sorted_pkey"
    for command in cluster, "ALTER TABLE sorted ALTER n SET STATISTICS 5":
        create(c, "sorted")
        equal(behind_migration(c, command, UNRELATED, "DROP TABLE sorted"), "42P01", command)
    create(c, "sorted")
    equal(behind_migration(c, cluster, UNRELATED,
                           "SELECT nodedb.change_shard_count('sorted', 5, false)"), "ok")
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM pg_index JOIN pg_inherits ON inhrelid = indrelid"
                      " WHERE inhparent = 'sorted'::regclass AND indisclustered"), "5")
    make(c, "DROP TABLE sorted")


@test
def another_roles_reindex_fails_without_waiting_for_the_table(c):
    create(c, "foreign_owned")
    make(c, "CREATE ROLE stranger")
    with Session(c, 2) as drop:
        drop.execute("BEGIN; DROP TABLE foreign_owned")
        for kind in "INDEX", "INDEX CONCURRENTLY":
            with Session(c, 1, "SET ROLE stranger; SET lock_timeout = '2s'") as session:
                fails("42501", session.execute, "REINDEX %s foreign_owned_pkey" % kind)
        drop.execute("COMMIT")


@test
def clients_pass_the_sharding_of_a_small_table_that_waits_for_a_long_reader(c):
    make(c, "CREATE TABLE reported (id int PRIMARY KEY, n int); INSERT INTO reported VALUES (1, 0)")
    for call in ("create_distributed_table('reported', 'id', 2)",
                 "change_shard_count('reported', 3, false)", "undistribute_table('reported')"):
        with Session(c, 2) as reader, Session(c, 1) as session:
            reader.execute("BEGIN; TABLE reported")
            await_wait(c, session.start("SELECT nodedb." + call))
            for node in c:
                c.execute(node, "SET lock_timeout = '5s'; UPDATE reported SET n = n + 1")
            reader.execute("COMMIT")
            equal(session.end(), "ok", call)
    equal(c.value(3, "SELECT n FROM reported"), "9")


@test
def a_long_reader_that_begins_during_that_wait_fails_no_writer(c):
    """It reads a table that the command has waited for already, and outlasts many attempts."""
    create(c, "first_read")
    create(c, "then_read", "n int REFERENCES first_read")
    wait = ("SELECT 1 FROM pg_locks WHERE NOT granted AND relation = $1::regclass"
            " AND mode = 'AccessExclusiveLock'")
    with Session(c, 2) as first, Session(c, 2) as second, \
            Session(c, 1, "SET deadlock_timeout = '20ms'") as session:
        first.execute("BEGIN; TABLE first_read")
        session.start("SELECT nodedb.change_shard_count('first_read', 2, false)")
        poll("the first wait", lambda: local(c, 2, wait, "first_read"), SECONDS, 0.01)
        second.execute("BEGIN; TABLE then_read")
        first.execute("COMMIT")
        for _ in range(10):
            second.execute("SELECT pg_sleep(0.3)")
            c.execute(3, "SET lock_timeout = '5s'; UPDATE first_read SET n = 1 WHERE id = 1")
        second.execute("COMMIT")
        equal(session.end(), "ok")


@test
def clients_pass_a_command_whose_table_lock_postgresql_would_not_take(c):
    make(c, "CREATE TYPE mood AS ENUM ('low'); CREATE DOMAIN amount AS int")
    keys = create(c, "used", "n amount, m mood")
    make(c, "CREATE TABLE also_used (n amount, m mood); CREATE INDEX used_n ON used (n);"
            " CREATE SCHEMA moods")
    for command in ("ALTER INDEX used_n RENAME TO used_by_n", "ALTER DOMAIN amount RENAME TO sum",
                    "ALTER TYPE mood RENAME VALUE 'low' TO 'sad'", "ALTER TYPE mood RENAME TO tone",
                    "ALTER TYPE tone SET SCHEMA moods",
                    "ALTER SCHEMA public RENAME TO open; ALTER SCHEMA open RENAME TO public"):
        with Session(c, 2) as reader, Session(c, 1) as session:
            reader.execute("BEGIN; TABLE used")
            await_wait(c, session.start(command))
            for node in c:
                c.execute(node, "SET lock_timeout = '5s'; INSERT INTO also_used VALUES (1);"
                                " UPDATE used SET n = 1 WHERE id = %d" % keys[node])
            reader.execute("COMMIT")
            equal(session.end(), "ok", command)


@test
def changes_that_affect_no_value_block_no_reader_or_writer(c):
    make(c, "CREATE TYPE hue AS ENUM ('red'); CREATE ROLE painter; CREATE SCHEMA studio;"
            " CREATE DOMAIN liters AS int NOT NULL CONSTRAINT positive CHECK (VALUE > 0);"
            " CREATE EXTENSION citext")
    keys = create(c, "paint", "n liters DEFAULT 1, h hue DEFAULT 'red', brand citext")
    make(c, "CREATE STATISTICS mix ON n, h FROM paint")
    write = "SET lock_timeout = '5s'; UPDATE paint SET n = n + 1, h = 'red' WHERE id = %d"
    commands = ["CREATE EXTENSION IF NOT EXISTS citext", "ALTER TYPE hue OWNER TO painter"]
    commands += ["ALTER DOMAIN liters " + change for change in (
        "OWNER TO painter", "SET DEFAULT 1", "DROP DEFAULT", "DROP NOT NULL",
        "RENAME CONSTRAINT positive TO some_paint", "DROP CONSTRAINT some_paint")]
    commands += ["ALTER STATISTICS mix " + change for change in (
        "SET STATISTICS 5", "OWNER TO painter", "RENAME TO blend")]
    commands += ["ALTER STATISTICS blend SET SCHEMA studio", "DROP STATISTICS studio.blend"]
    for command in commands:
        with c.connect(2) as earlier, c.connect(1) as migration:
            earlier.execute("BEGIN; TABLE paint; " + write % keys[2])
            migration.execute("BEGIN; SET lock_timeout = '5s'; " + command)
            for node in 1, 3:
                c.execute(node, write % keys[node])
            migration.execute("COMMIT")
            earlier.execute(write % keys[2] + "; COMMIT")
    equal(c.value(3, "SELECT sum(n - 1) FROM paint"), str(4 * len(commands)))


@test
def a_new_constraint_of_a_domain_excludes_only_writers(c):
    make(c, "CREATE DOMAIN grams AS int")
    keys = create(c, "flour", "n grams DEFAULT 1")
    write = "UPDATE flour SET n = %s WHERE id = %d"
    for change, value, code in (("ADD CHECK (VALUE > 0)", "0", "23514"),
                                ("SET NOT NULL", "NULL", "23502")):
        with Session(c, 1) as migration, Session(c, 2) as writer, c.connect(3) as reader:
            reader.execute("BEGIN; SET lock_timeout = '5s'; TABLE flour")
            writer.execute("BEGIN; " + write % (value, keys[3]))
            await_wait(c, migration.start("ALTER DOMAIN grams " + change))
            writer.execute("COMMIT")
            equal(migration.end(), code)
            writer.execute(write % (1, keys[3]))
            migration.execute("BEGIN; ALTER DOMAIN grams " + change)
            reader.execute("TABLE flour")
            await_wait(c, writer.start(write % (value, keys[3])))
            migration.execute("COMMIT")
            equal(writer.end(), code)
            reader.execute("TABLE flour; COMMIT")


@long_test
def overlapping_readers_do_not_starve_the_rename_of_an_index(c):
    make(c, "CREATE TABLE popular (n int); CREATE INDEX popular_n ON popular (n)")
    with Load(c, [1, 1, 2, 2, 3, 3], "SELECT count(*), pg_sleep(0.3) FROM popular") as load, \
            Session(c, 1) as session:
        load.advance(2)
        equal(session.start("ALTER INDEX popular_n RENAME TO renamed").end(2 * SECONDS), "ok")


@long_test
def the_rename_of_a_schema_follows_the_order_in_which_clients_use_its_tables(c):
    make(c, "CREATE SCHEMA shop; CREATE TABLE shop.a (n int); CREATE TABLE shop.b (n int);"
            " CREATE TABLE shop.c (n int)")
    for order, names in ("cba", ("shop", "store")), ("abc", ("store", "shop")):
        inserts = "".join("INSERT INTO %s VALUES (1); SELECT pg_sleep(0.02);" % t for t in order)
        with Load(c, [1, 1, 2, 2, 3, 3], "SET search_path = shop, store; " + inserts) as load, \
                Session(c, 1) as session:
            load.advance(2)
            equal(session.start("ALTER SCHEMA %s RENAME TO %s" % names).end(2 * SECONDS), "ok")
            load.advance(2)


@long_test
def reindex_needs_privileges_only_on_the_named_table(c):
    make(c, "CREATE ROLE keeper; CREATE TABLE mixed (id int PRIMARY KEY) PARTITION BY LIST (id);"
         " CREATE TABLE mixed_1 PARTITION OF mixed FOR VALUES IN (1);"
         " CREATE TABLE mixed_2 PARTITION OF mixed FOR VALUES IN (2)")
    before = index_files(c, "mixed")
    with Session(c, 1) as writer, Session(c, 1, "SET ROLE keeper") as session:
        fails("42501", session.execute, "REINDEX TABLE CONCURRENTLY mixed")
        make(c, "ALTER TABLE mixed OWNER TO keeper")
        writer.execute("BEGIN; INSERT INTO mixed VALUES (2)")
        session.start("REINDEX TABLE CONCURRENTLY mixed")
        await_wait(c, session)
        writer.execute("INSERT INTO mixed VALUES (1); COMMIT")
        equal(session.end(), "ok")
    equal(index_files(c, "mixed") & before, set())


@long_test
def a_change_of_a_type_does_not_deadlock_with_a_writer_of_two_shards(c):
    make(c, "CREATE TYPE pair AS (a int, b int)")
    keys = create(c, "pairs", "p pair")
    for node, change in enumerate(("ADD ATTRIBUTE c int", "DROP ATTRIBUTE b"), 1):
        with Session(c, node) as writer, Session(c, 1) as session:
            writer.execute("BEGIN; UPDATE pairs SET p.a = 1 WHERE id = %d" % keys[-1])
            session.start("ALTER TYPE pair " + change)
            await_wait(c, session)
            writer.execute("UPDATE pairs SET p.a = 1 WHERE id = %d; COMMIT" % keys[0])
            equal(session.end(), "ok", change)
    equal(c.execute(3, "SELECT p FROM pairs WHERE (p).a = 1"), [("(1,)",)] * 2)


@long_test
def a_branch_lets_its_node_catch_up_before_it_locks_the_other_shards(c):
    keys = create(c, "late", "n int, pad text")
    shards = c.execute(1, "SELECT is_local, shard_name FROM nodedb.shards"
                       " WHERE table_name = 'late'::regclass ORDER BY shard")
    remote = next(key for key, (stored, _) in zip(keys, shards) if stored == "f")
    own = [key for key, (stored, _) in zip(keys, shards) if stored == "t"]
    with Session(c, 1) as session, Session(c, 1) as writer:
        session.execute("BEGIN; UPDATE late SET n = 0 WHERE id = %d" % remote)
        for node in (2, 3):
            stop_applier(c, node, "apply-read")
        for number in range(BACKLOG):
            writer.execute("UPDATE late SET n = $1, pad = (SELECT string_agg(md5(g::text), '')"
                           " FROM generate_series(1, 500) g) WHERE id = $2",
                           number, own[number % len(own)])
        for node in (2, 3):
            stopped(c, node, "apply-read")
            local(c, node, "ALTER SYSTEM RESET nodedb.stop_at")
            local(c, node, "SELECT pg_reload_conf()")
        session.start("ALTER TABLE late ADD m int; CREATE INDEX ON late (n); COMMIT")
        for node in (2, 3):
            release(c, node, "apply-read")
        equal(session.end(), "ok")
    equal([c.value(i, "SELECT max(n) FROM late") for i in c], [str(BACKLOG - 1)] * 3)


@long_test
def a_query_in_a_function_of_an_index_does_not_release_the_row(c):
    keys = create(c, "busy")
    make(c, "CREATE FUNCTION same(int) RETURNS int IMMUTABLE LANGUAGE sql"
         " AS 'SELECT g FROM generate_series($1, $1) g'",
         "CREATE INDEX ON busy (same(n))", "CREATE UNIQUE INDEX ON busy (id, same(n))")
    with Session(c, 1) as holder, Session(c, 2, "SET lock_timeout = 100") as other:
        holder.execute("BEGIN; UPDATE busy SET n = 1")
        for key in keys:
            fails("55P03", other.execute, "UPDATE busy SET n = 2 WHERE id = $1", key)
        holder.execute("CREATE INDEX ON busy (n); COMMIT")
    equal(c.value(3, "SELECT sum(n) FROM busy"), "40")


@test
def the_error_of_nowait_names_the_table(c):
    create(c, "wanted")
    for node in c:
        with c.connect(node) as holder, c.connect(node) as other:
            holder.execute("BEGIN; SELECT FROM wanted FOR UPDATE")
            error = fails("55P03", other.execute, "SELECT FROM wanted FOR UPDATE NOWAIT")
            equal('relation "wanted"' in str(error), True, str(error))
            other.execute("SET nodedb.row_locks = off")  # so that heap finds the conflict
            error = fails("55P03", other.execute, "SELECT FROM wanted FOR UPDATE NOWAIT")
            equal('relation "wanted"' in str(error), True, str(error))
            holder.execute("ROLLBACK")


main()
