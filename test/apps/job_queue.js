// The parts that the job queue workloads share. job_queue.py reads the report.
//
// Job handlers record their runs in memory, because a rollback would hide a repeated run that was
// recorded in the database.
"use strict";
const fs = require("fs");
const timers = require("timers/promises");

const JOBS = Number(process.env.JOBS);
const SENDERS = 6;
const DRAIN_MS = 120000;
const POLL_MS = 100;

const report = { accepted: 0, runs: [], errors: [], left: null };

function recordRun(number) {
  report.runs.push(number);
}

function recordError(operation, error) {
  report.errors.push(`${operation}: ${error.message ?? error}`);
}

// Call send(number) for every job from concurrent senders. A failed call is not retried.
async function sendJobs(send) {
  let next = 0;
  await Promise.all(Array.from({ length: SENDERS }, async () => {
    while (next < JOBS) {
      await send(next++).then(() => report.accepted++, (error) => recordError("send", error));
    }
  }));
}

// Poll until countLeft() returns zero or the time limit expires.
async function waitUntilDrained(countLeft) {
  const deadline = Date.now() + DRAIN_MS;
  while ((report.left = await countLeft()) > 0 && Date.now() < deadline) {
    await timers.setTimeout(POLL_MS);
  }
}

function writeReport() {
  fs.writeFileSync("report.json", JSON.stringify(report));
}

module.exports = { recordRun, recordError, sendJobs, waitUntilDrained, writeReport };
