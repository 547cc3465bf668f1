#!/usr/bin/env python3
"""With the default settings, a machine with eight cores starts and stops parallel appliers itself.

The tables are spread over three data groups, so most transactions have several parts.
"""
from harness import equal, fixture, long_program, main, needs, setup, test
from backlog import (FOLLOWER, SCHEMA, TABLES, WORKER, activity, catch_up, counter,
                     create_index_that_reads_a_table, fall_behind, finish, no_changes,
                     set_on_follower, wait_for, write)
from scenario import Session, at_event, local, make

long_program()
CORES = 8
BATCH = 8
SPARE_SLOTS = 8
setup(nodes=3, init_options="data_groups => 3",
      conf=[f"nodedb.debug_cores = {CORES}", f"nodedb.apply_batch = {BATCH}",
            "nodedb.default_data_group = 0", "nodedb.compare_interval = 0"])


def workers(c):
    return activity(c, WORKER, "pid")


def apply_alone(c, count):
    before = counter(c, "applied")
    fall_behind(c)
    write(c, count, no_changes)
    catch_up(c, count)
    finish(c)
    equal((workers(c), counter(c, "applied")), ([], before))


def apply_in_parallel(c, count, *changes, wanted=CORES // 2):
    """The applier does not wait for its workers, so this holds it until `wanted` are ready."""
    def are_ready():
        ready = activity(c, WORKER, "pid", "state = 'idle'") + at_event(c, FOLLOWER, "run-read")
        return len(set(map(int, ready))) >= wanted
    fall_behind(c)
    write(c, count, *changes)
    catch_up(c, count, "apply-read,run-read")
    wait_for("the workers", are_ready)
    started = len(workers(c))
    finish(c, "apply-read", "run-read")
    return started


def expect_parallel_commits(c, count, *changes, **options):
    before = counter(c, "applied")
    started = apply_in_parallel(c, count, *changes, **options)
    assert counter(c, "applied") > before
    return started


def restart_follower(c, **settings):
    for name, value in settings.items():
        set_on_follower(c, name, value)
    c.restart(FOLLOWER)
    c.wait_ready()
    c.wait_caught_up()


@fixture
def tables(c):
    make(c, SCHEMA)
    groups = {c.value(1, "SELECT nodedb.table_group($1::regclass)", table) for table in TABLES}
    assert len(groups - {None}) > 1, groups


@test
def short_backlog_starts_no_worker(c):
    apply_alone(c, 25)


@test
def small_machine_starts_no_worker(c):
    set_on_follower(c, "nodedb.debug_cores", 3)
    apply_alone(c, 100)
    set_on_follower(c, "nodedb.debug_cores", CORES)


@test
def backlog_starts_one_worker_for_two_cores(c):
    equal(expect_parallel_commits(c, 300), CORES // 2)


@needs(backlog_starts_one_worker_for_two_cores)
@test
def idle_workers_exit_and_return_with_the_next_backlog(c):
    wait_for("the exit of the workers", lambda: not workers(c))
    equal(expect_parallel_commits(c, 150), CORES // 2)


@test
def failing_rounds_become_rare_and_later_ones_succeed(c):
    """The applier replays 0, 64, 128, 256 and 512 further tickets alone after each failure."""
    create_index_that_reads_a_table(c)
    restart_follower(c)
    apply_in_parallel(c, 900, lambda number: [f"INSERT INTO looked VALUES ({number})"])
    assert 2 <= counter(c, "fallbacks") <= 5, counter(c, "fallbacks")
    equal(counter(c, "applied"), 0)
    # Until these tickets have passed, the applier would not replace workers that have exited.
    write(c, 512, no_changes)
    c.wait_caught_up()
    expect_parallel_commits(c, 300, no_changes)


@test
def workers_leave_slots_for_other_processes(c):
    slots = 20
    restart_follower(c, **{"max_worker_processes": slots, "nodedb.reserved_workers": 0,
                           "nodedb.debug_cores": 64})
    expect_parallel_commits(c, 150, no_changes, wanted=2)
    # At least the raft worker, the applier and the guard have slots too.
    assert len(workers(c)) <= slots - SPARE_SLOTS - 3, workers(c)


@test
def applier_works_alone_without_a_free_slot(c):
    restart_follower(c, max_parallel_workers=100, **{"nodedb.debug_cores": CORES})
    make(c, "CREATE TABLE wide AS SELECT generate_series(1, 10000) AS id",
         "ALTER TABLE wide SET (parallel_workers = 100)",
         "CREATE FUNCTION pause(int) RETURNS int LANGUAGE plpgsql PARALLEL SAFE "
         "AS 'BEGIN PERFORM pg_sleep(1000); RETURN $1; END'")
    with Session(c, FOLLOWER, "SET parallel_setup_cost = 0", "SET parallel_tuple_cost = 0",
                 "SET max_parallel_workers_per_gather = 100") as query:
        query.start("SELECT count(pause(id)) FROM wide")
        wait_for("a query with all slots", lambda: len(activity(
            c, "parallel worker", "pid", "wait_event = 'PgSleep'")) > SPARE_SLOTS)
        apply_alone(c, 100)
        local(c, FOLLOWER, "SELECT pg_cancel_backend($1)", query.pid)
        equal(query.end(), "57014")

    def has_parallel_commits():
        apply_in_parallel(c, 300, no_changes, wanted=0)
        return counter(c, "applied") > 0
    wait_for("parallel commits", has_parallel_commits)


main()
