// The graphile-worker workload. graphile_worker.py describes it.
"use strict";
const { Logger, makeWorkerUtils, run } = require("graphile-worker");
const queue = require("./job_queue");

const RUNNERS = 3;
const WORKERS_PER_RUNNER = 4;

async function main() {
  const logger = new Logger(() => (level, message) => {
    if (level === "error") queue.recordError("worker", message);
  });
  const options = { connectionString: process.env.DATABASE_URL, logger, noHandleSignals: true };
  const utils = await makeWorkerUtils(options);
  await utils.migrate();

  const taskList = { work: async (payload) => queue.recordRun(payload.number) };
  const runners = [];
  for (let i = 0; i < RUNNERS; i++) {
    runners.push(await run({ ...options, concurrency: WORKERS_PER_RUNNER, taskList }));
  }

  await queue.sendJobs((number) => utils.addJob("work", { number }));
  await queue.waitUntilDrained(() => utils.withPgClient(async (client) =>
    (await client.query("SELECT count(*)::int FROM graphile_worker.jobs")).rows[0].count));
  await Promise.all(runners.map((runner) => runner.stop()));
  await utils.release();
  queue.writeReport();
}

main();
