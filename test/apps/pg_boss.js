// The pg-boss workload. pg_boss.py describes it.
"use strict";
const { PgBoss } = require("pg-boss");
const queue = require("./job_queue");

const INSTANCES = 3;
const WORKERS_PER_INSTANCE = 3;

async function main() {
  // The instances start one at a time, because concurrent queue creation deadlocks on a plain
  // server too.
  const instances = [];
  for (let i = 0; i < INSTANCES; i++) {
    const boss = new PgBoss(process.env.DATABASE_URL);
    boss.on("error", (error) => queue.recordError("worker", error));
    instances.push(await boss.start());
  }
  await instances[0].createQueue("work");

  for (const boss of instances) {
    for (let i = 0; i < WORKERS_PER_INSTANCE; i++) {
      await boss.work("work", { batchSize: 5, pollingIntervalSeconds: 0.5 },
        async (jobs) => jobs.forEach((job) => queue.recordRun(job.data.number)));
    }
  }

  await queue.sendJobs((number) => instances[number % INSTANCES].send("work", { number }));
  await queue.waitUntilDrained(async () => (await instances[0].getDb().executeSql(
    "SELECT count(*)::int FROM pgboss.job WHERE name = 'work' AND state < 'completed'",
  )).rows[0].count);
  await Promise.all(instances.map((boss) => boss.stop()));
  queue.writeReport();
}

main();
