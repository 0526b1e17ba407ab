// Runs BullMQ jobs, and prints their latencies in seconds, from the call to the worker's completion, as JSON.
//
//   bullmq_jobs.mjs CONCURRENCY PORT WORKER_PORT SECONDS
import { randomUUID } from "node:crypto";
import { Queue, Worker } from "bullmq";

const WARM_UP_MS = 200;

const [concurrency, port, workerPort, seconds] = process.argv.slice(2).map(Number);
const { APP_USER: username, APP_PASSWORD: password } = process.env;
const connection = (port) => ({ host: "127.0.0.1", port, db: 2, username, password, maxRetriesPerRequest: null });
const queue = new Queue("bench", { prefix: "app", connection: connection(port) });
const worker = new Worker("bench", async () => {}, { prefix: "app", connection: connection(workerPort), concurrency });
const waiting = new Map();
worker.on("completed", (job) => waiting.get(job.id)?.());
await Promise.all([queue.waitUntilReady(), worker.waitUntilReady()]);

const latencies = [];
const start = performance.now() + WARM_UP_MS;

async function produce() {
    for (let began; (began = performance.now()) < start + seconds * 1000; ) {
        const jobId = randomUUID();
        const completed = new Promise((resolve) => waiting.set(jobId, resolve));
        await Promise.all([queue.add("job", {}, { jobId, removeOnComplete: true }), completed]);
        waiting.delete(jobId);
        if (began >= start) latencies.push((performance.now() - began) / 1000);
    }
}

await Promise.all(Array.from({ length: concurrency }, produce));
await Promise.all([worker.close(), queue.close()]);
console.log(JSON.stringify(latencies));
