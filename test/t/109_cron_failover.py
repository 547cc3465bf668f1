#!/usr/bin/env python3
"""pg_cron's jobs belong to the cluster: any node manages them, one runs them, and another takes
over. Jobs with the schedule @reboot show a takeover without a wait for the next minute."""
import os
import signal
import subprocess
import time

from harness import Cluster, equal, fails, long_test, main, poll, same_everywhere, setup, test
from postgres import BIN
from scenario import rebuild_from_copy
from skips import skip_program
from takeover import FAULTS, failed, measure, runner

CONF = ["shared_preload_libraries = 'nodedb, pg_cron'", "cron.database_name = 'nodedb'",
        "cron.host = '127.0.0.1'"]
WORKERS = CONF + ["cron.use_background_workers = on"]
setup(nodes=3, conf=CONF)
MINUTE_SECONDS = 90


def install(c):
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS pg_cron")
    c.execute(1, "CREATE TABLE IF NOT EXISTS ran (job text, at timestamptz DEFAULT now(),"
                 " port int DEFAULT current_setting('port')::int)")


def schedule(c, node, job, when):
    c.execute(node, "SELECT cron.schedule($1, $2, $3)", job, when,
              "INSERT INTO ran VALUES ('%s')" % job)


def await_run(c, node, job, since):
    """Return the port of the server that has run the job."""
    return int(poll("a run of " + job, lambda: c.execute(
        node, "SELECT port FROM ran WHERE job = $1 AND at > to_timestamp($2)", job, since),
        MINUTE_SECONDS)[0][0])


def term_start(c, node):
    """The previous runner may have started late, and then has run the @reboot jobs too."""
    return c.value(node, "SELECT extract(epoch FROM since) FROM nodedb.runners"
                         " WHERE work = 'pg_cron'")


def fails_over(c, faults):
    install(c)
    for job in range(5):
        schedule(c, runner(c, "pg_cron"), "start%d" % job, "@reboot")
    for fault in faults:
        measure(c, "pg_cron", fault, lambda node: equal(
            await_run(c, node, "start0", term_start(c, node)),
            c.servers[runner(c, "pg_cron", node)].port))
        poll("the history", lambda: c.value(
            1, "SELECT count(*) FROM cron.job_run_details WHERE status = 'succeeded'"
               " AND start_time > to_timestamp($1)", term_start(c, 1)) == "5")
    same_everywhere(c, "cron.job", "cron.job_run_details")
    c.execute(1, "SELECT cron.unschedule(jobid) FROM cron.job")


@test
def any_node_manages_jobs(c):
    install(c)
    schedule(c, 1, "yearly", "0 0 1 1 *")
    c.execute(2, "SELECT cron.alter_job(jobid, active => false) FROM cron.job")
    equal(c.execute(3, "SELECT jobname, active FROM cron.job"), [("yearly", "f")])
    c.execute(3, "SELECT cron.unschedule('yearly'), cron.schedule('next', '0 0 1 1 *', '')")
    c.execute(1, "CREATE ROLE other; GRANT USAGE ON SCHEMA cron TO other")
    job = c.value(1, "SELECT jobid FROM cron.job")
    fails("42501", c.execute, 2, "SET ROLE other; SELECT cron.unschedule(%s)" % job)
    c.expect_log("could not find valid entry for job")
    fails("XX000", c.execute, 2, "SELECT cron.unschedule('yearly')")
    c.execute(1, "SET ROLE other; SELECT cron.schedule('next', '0 0 1 1 *', '')")
    c.execute(2, "SET ROLE other; SELECT cron.unschedule('next')")
    c.execute(1, "SELECT cron.unschedule(%s)" % job)
    equal(c.execute(3, "TABLE cron.job"), [])


@test
def a_killed_runner_is_replaced(c):
    fails_over(c, ["kill"])


@long_test
def every_fault_is_survived(_):
    with Cluster(3, conf=WORKERS, netns=True, factor=3) as c:
        fails_over(c, FAULTS + ("partition",))


def scheduler_pid(c, node):
    return int(poll("the scheduler", lambda: c.execute(
        node, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'pg_cron launcher'"))[0][0])


@long_test
def jobs_end_if_their_scheduler_fails_before_it_notices_the_takeover(c):
    running = "SELECT pid FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(600)'"
    install(c)
    old = runner(c, "pg_cron")
    c.execute(old, "SELECT cron.schedule('long', '@reboot', 'SELECT pg_sleep(600)')")
    c.execute(old, "SELECT pg_terminate_backend($1, 60000)", scheduler_pid(c, old))
    poll("the job", lambda: c.execute(old, running), MINUTE_SECONDS)
    scheduler = scheduler_pid(c, old)
    takeovers = c.log(old).count("another node has taken over")
    with failed(c, old, "stall") as other:
        os.kill(scheduler, signal.SIGTERM)
        poll("another runner", lambda: runner(c, "pg_cron", other) != old)
    poll("the job's end", lambda: not c.execute(old, running))
    poll("the report", lambda: c.log(old).count("another node has taken over") > takeovers)
    c.execute(old, "SELECT cron.unschedule('long')")


@long_test
def a_runner_that_wakes_up_does_not_repeat_the_minute(c):
    install(c)
    old = runner(c, "pg_cron")
    schedule(c, old % 3 + 1, "tick", "* * * * *")
    equal(await_run(c, 1, "tick", 0), c.servers[old].port)
    restarts = c.log(old).count("another node has taken over")
    with failed(c, old, "stall") as other:
        await_run(c, other, "tick", time.time())
    poll("the old scheduler's exit",
         lambda: c.log(old).count("another node has taken over") > restarts)
    equal(c.execute(old, "SELECT count(*), count(DISTINCT date_trunc('minute', at)) FROM ran"
                         " WHERE job = 'tick'"), [("2", "2")])
    c.execute(old, "SELECT cron.unschedule('tick')")


@long_test
def a_runner_with_a_slower_clock_waits(c):
    install(c)
    old = runner(c, "pg_cron")
    schedule(c, 1, "late", "@reboot")
    last = c.value(1, "UPDATE nodedb.cron_servers SET last_run = now() + interval '70 s'"
                      " RETURNING date_trunc('minute', last_run)")
    with failed(c, old, "kill") as other:
        await_run(c, other, "late", 0)
    equal(c.execute(1, "SELECT at >= $1 FROM ran WHERE job = 'late'", last), [("t",)])


@long_test
def adoption_copies_and_leaving(_):
    with Cluster(2, conf=CONF, initialize=False) as c:
        install(c)
        schedule(c, 1, "start", "@reboot")
        c.restart(1)
        await_run(c, 1, "start", 0)
        c.init_cluster()
        c.join(2)
        c.wait_ready()
        schedule(c, 2, "yearly", "0 0 1 1 *")
        start = time.time()
        poll("the removal", lambda: c.execute(2, "SELECT nodedb.decommission_node(1)"))
        equal(await_run(c, 2, "start", start), c.servers[2].port)
        for i, active in ((1, "f"), (2, "t")):
            c.execute(i, "SELECT nodedb.leave_cluster()", consistency="local")
            equal(c.execute(i, "SELECT active FROM cron.job"), [(active,)] * 2)
        start = time.time()
        c.restart(2)
        equal(await_run(c, 2, "start", start), c.servers[2].port)


@long_test
def older_jobs_stay_local_until_the_extension_is_created_again(_):
    with Cluster(3, version="0.6", scope="database", conf=CONF) as c:
        install(c)
        for i in c:
            schedule(c, i, "own%d é;\n\n$$" % i, "@reboot")
        c.execute(1, "ALTER EXTENSION nodedb UPDATE")
        install(c)
        before = c.execute(3, "TABLE cron.job")
        rebuild_from_copy(c, 3)
        equal(c.execute(3, "TABLE cron.job"), before)
        equal(await_run(c, 1, before[0][-1], 0), c.servers[3].port)
        schedule(c, 3, "next", "@reboot")
        equal([c.value(i, "SELECT count(*) FROM cron.job") for i in c], ["1", "1", "2"])
        c.execute(1, "DROP EXTENSION pg_cron")
        fails_over(c, ["kill"])


if __name__ == "__main__":
    if "pg_cron.so" not in os.listdir(subprocess.check_output(
            [BIN + "/pg_config", "--pkglibdir"], text=True).strip()):
        skip_program("pg_cron is not installed")
    main()
