// BullMQ's `clean` on a queue with a million waiting jobs. `Queue.clean` removes 10,000 jobs with each script. Without
// that limit, as BullMQ's Python client calls it, one script inspects or removes all of them.
import { Queue } from "bullmq";
import { LOGIN, PORTS, expect } from "./programs.mjs";

const WAITING = Number(process.env.BULLMQ_JOBS ?? 1_000_000);
const BATCH = 10_000;
const HOUR = 3_600_000;

const queue = new Queue("clean", { prefix: "app", connection: { port: PORTS[0], db: 10, maxRetriesPerRequest: null, ...LOGIN } });
const redis = await queue.getBackend().client;

// Adding each job would take most of the time, so the others are copies of the first.
await queue.add("job", {}, { jobId: "job-0" });
const COPY = `for i = tonumber(ARGV[2]), tonumber(ARGV[3]) do
  redis.call('COPY', ARGV[1] .. 'job-0', ARGV[1] .. 'job-' .. i)
  redis.call('LPUSH', KEYS[1], 'job-' .. i)
end`;
for (let first = 1; first < WAITING; first += BATCH) {
    await redis.eval(COPY, 1, queue.toKey("wait"), queue.toKey(""), first, Math.min(first + BATCH, WAITING) - 1);
}
expect("waiting jobs", WAITING, await queue.getWaitingCount());

async function timed(what, expected, clean) {
    const began = Date.now();
    expect(`jobs removed by ${what}`, expected, (await clean()).length);
    return `${what}: ${Date.now() - began} ms`;
}

const results = [
    await timed("one script that finds no old job", 0, () => queue.getBackend().cleanJobsByState("wait", Date.now() - HOUR, 0)),
    await timed(`clean of ${BATCH}`, BATCH, () => queue.clean(0, BATCH, "wait")),
    await timed("one script for the rest", WAITING - BATCH, () => queue.getBackend().cleanJobsByState("wait", Date.now(), 0)),
];
expect("waiting jobs at the end", 0, await queue.getWaitingCount());
expect("keys of jobs", [], await redis.scanStream({ match: queue.toKey("job-*") }).flatMap((keys) => keys).toArray());

await queue.close();
console.log(`${WAITING} waiting jobs; ${results.join(", ")}`);
process.exit(0);
