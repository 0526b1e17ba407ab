// Bottleneck's scripts on large data: 5,000 jobs hold a slot of one limiter at the same time, through both surviving
// nodes. Then all of them are overdue, and one script frees every slot.
import Bottleneck from "bottleneck";
import Redis from "ioredis";
import { LOGIN, PORTS, expect, fail, until } from "./programs.mjs";

const JOBS = 5_000;
const DB = 10;

const redis = new Redis({ port: PORTS[0], db: DB, ...LOGIN });
const limiters = PORTS.map((port) => {
    const limiter = new Bottleneck({
        id: "large",
        maxConcurrent: JOBS,
        datastore: "ioredis",
        Redis,
        clientOptions: { port, db: DB, ...LOGIN },
    });
    limiter.on("error", (error) => fail(`an error of the limiter: ${error?.stack ?? error}`));
    return limiter;
});
for (const limiter of limiters) await limiter.ready();

let started = 0;
const hold = () => new Promise(() => started++);
for (let number = 0; number < JOBS; number++) {
    limiters[number % 2].schedule({ id: `job-${number}`, expiration: 3_600_000 }, hold);
    if (number % 500 === 499) await until("the jobs start", () => started === number + 1);
}
expect("running jobs", JOBS, await limiters[1].running());
expect("whether another job may start", false, await limiters[0].check());

// As if an hour had passed: every deadline becomes 0.
const deadlines = "b_large_job_expirations";
expect("deadlines", JOBS, await redis.zunionstore(deadlines, 1, deadlines, "WEIGHTS", 0));
expect("running jobs after their deadline", 0, await limiters[1].running());
expect("finished jobs", JOBS, await limiters[0].done());
expect("result of the next job", "done", await limiters[0].schedule(async () => "done"));
console.log(`${JOBS} jobs held a slot each, and one script freed all slots`);
process.exit(0);
