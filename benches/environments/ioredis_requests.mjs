// Serves 50 concurrent requests with ioredis, and prints the latencies of their writes in seconds, as JSON.
//
//   ioredis_requests.mjs sessions|limiter shared|pool PAUSE_MS PORT OTHER_PORT SECONDS
//
// A pool has a connection for each request. Without pauses, the requests of a shared connection fall into step, because
// their replies arrive together. A random pause after each, of PAUSE_MS on average, makes them independent.
import { setTimeout } from "node:timers/promises";
import Redis from "ioredis";

const CONCURRENCY = 50;
const WARM_UP_MS = 300;
const USERS = 1000;
const REQUESTS_PER_CHANGE = 10;
const SESSION = "s".repeat(512);

const [workload, sharing] = process.argv.slice(2);
const [pauseMs, port, , seconds] = process.argv.slice(4).map(Number);
const { APP_USER: username, APP_PASSWORD: password } = process.env;
const connect = () => new Redis({ host: "127.0.0.1", port, db: 3, username, password, retryStrategy: null });
const clients = Array.from({ length: { shared: 1, pool: CONCURRENCY }[sharing] }, connect);
await Promise.all(clients.map((client) => client.ping()));

const latencies = [];
const start = performance.now() + WARM_UP_MS;
let requests = 0;

async function timed(write) {
    const began = performance.now();
    const reply = await write();
    if (began >= start) latencies.push((performance.now() - began) / 1000);
    return reply;
}

async function sessions(client, number) {
    const key = `app:session:${number % USERS}`;
    const changes = (await client.get(key)) === null || number % REQUESTS_PER_CHANGE === 0;
    await timed(() => (changes ? client.set(key, SESSION, "EX", 3600) : client.expire(key, 3600)));
}

async function limiter(client, number) {
    const key = `app:limit:${number % USERS}`;
    const replies = await timed(() => client.multi().incr(key).expire(key, 3600).exec());
    for (const [error] of replies) if (error) throw error;
}

async function serve(client) {
    while (performance.now() < start + seconds * 1000) {
        await { sessions, limiter }[workload](client, requests++);
        if (pauseMs) await setTimeout(2 * pauseMs * Math.random());
    }
}

await Promise.all(Array.from({ length: CONCURRENCY }, (_, number) => serve(clients[number % clients.length])));
// `GET in a full cache` would evict these keys instead of its own.
const keys = (kind) => Array.from({ length: USERS }, (_, user) => `app:${kind}:${user}`);
await clients[0].del(...keys("session"), ...keys("limit"));
await Promise.all(clients.map((client) => client.quit()));
console.log(JSON.stringify(latencies));
