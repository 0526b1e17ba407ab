// BullMQ's scripts on large data: one script removes a flow of 10,000 jobs from a queue in which 20,000 others wait, with
// an LREM for each. Further scripts promote, clean and drain thousands of jobs in one call.
import { randomUUID } from "node:crypto";
import { FlowProducer, Queue } from "bullmq";
import { LOGIN, PORTS, expect } from "./programs.mjs";

const CHILDREN = 10_000;
const WAITING = 20_000;
const DELAYED = 2_000;
const BULK = 1_000;

const connection = (number) => ({ port: PORTS[number % 2], db: 9, maxRetriesPerRequest: null, ...LOGIN });
const queue = new Queue("large", { prefix: "app", connection: connection(0) });
const flows = new FlowProducer({ prefix: "app", connection: connection(1) });
const redis = await queue.getBackend().client;

async function add(count, options) {
    for (let added = 0; added < count; added += BULK) {
        const job = () => ({ name: "other", data: {}, opts: { jobId: randomUUID(), ...options } });
        await queue.addBulk(Array.from({ length: BULK }, job));
    }
}

await add(WAITING, {});
const keys = await redis.dbsize();
const children = Array.from({ length: CHILDREN }, (_, number) => ({
    name: "child",
    queueName: "large",
    data: { number },
    opts: { jobId: randomUUID() },
}));
const { job: parent } = await flows.add({ name: "parent", queueName: "large", children });
expect("waiting jobs with the flow", WAITING + CHILDREN, await queue.getWaitingCount());
const began = Date.now();
await parent.remove();
const took = Date.now() - began;
expect("waiting jobs without the flow", WAITING, await queue.getWaitingCount());
expect("keys without the flow", keys, await redis.dbsize());

await add(DELAYED, { delay: 3_600_000 });
await queue.promoteJobs({ count: DELAYED });
expect("jobs after the promotion", { waiting: WAITING + DELAYED, delayed: 0 }, {
    waiting: await queue.getWaitingCount(),
    delayed: await queue.getDelayedCount(),
});
expect("cleaned jobs", CHILDREN, (await queue.clean(0, CHILDREN, "wait")).length);
await queue.drain();
expect("waiting jobs after the drain", 0, await queue.getWaitingCount());

for (const each of [flows, queue]) await each.close();
console.log(`a flow of ${CHILDREN} jobs was removed in ${took} ms from a queue of ${WAITING} others`);
process.exit(0);
