// Adds a backlog of BullMQ jobs, or drains it. `drain` prints each job's wait from the worker's start, in seconds, as JSON.
//
//   bullmq_backlog.mjs add|drain PORT JOBS
import { Queue, Worker } from "bullmq";

const CONCURRENCY = 50;
const JOBS_PER_CALL = 500;

const [port, jobs] = process.argv.slice(3).map(Number);
const connection = { host: "127.0.0.1", port, db: 2, maxRetriesPerRequest: null };

async function add() {
    const queue = new Queue("backlog", { connection });
    const job = { name: "job", data: {}, opts: { removeOnComplete: true } };
    for (let left = jobs; left > 0; left -= JOBS_PER_CALL) {
        await queue.addBulk(Array(Math.min(left, JOBS_PER_CALL)).fill(job));
    }
    await queue.close();
    return [];
}

async function drain() {
    const worker = new Worker("backlog", async () => {}, { connection, concurrency: CONCURRENCY, autorun: false });
    await worker.waitUntilReady();
    const waits = [];
    const start = performance.now();
    await new Promise((resolve, reject) => {
        worker.on("completed", () => waits.push((performance.now() - start) / 1000) === jobs && resolve());
        worker.on("error", reject);
        worker.run().catch(reject);
    });
    await worker.close();
    return waits;
}

console.log(JSON.stringify(await { add, drain }[process.argv[2]]()));
