// ioredis and iovalkey. They renew subscriptions, and reconnect without an error, even after WATCH.
//
//     ioredis.mjs MODULE ROLE KEY HOST:PORT
import { login, pause, report, transactions, waitForStart } from "./roles.mjs";

const [name, role, key, address] = process.argv.slice(2);
const { default: Client } = await import(name);
const [host, port] = address.split(":");
await waitForStart();
const client = new Client({
    host,
    port: Number(port),
    ...login,
    retryStrategy: (times) => Math.min(times * 50, 1000),
    // A transaction must not be resent on a new connection, which has no watches.
    maxRetriesPerRequest: role === "subscriber" ? null : 0,
});
client.on("error", report);

async function pair(number) {
    const replies = await client.multi().sadd(`${key}:first`, number).sadd(`${key}:second`, number).exec();
    if (replies?.every(([error]) => !error)) console.log("committed", number);
}

let closes = 0;
client.on("close", () => (closes += 1));

async function conflict(number) {
    const closesBefore = closes;
    // Commands are sent in order, so applications need not wait for this reply.
    client.watch(`${key}:watched`).catch(report);
    await pause();
    await client.incr(`${key}:watched`);
    if (closes !== closesBefore) throw new Error("the connection was lost after WATCH");
    if ((await client.multi().sadd(`${key}:unguarded`, number).exec()) === null) console.log("aborted", number);
}

if (role === "subscriber") {
    client.on("message", (_, message) => console.log("received", message));
    await client.subscribe(key);
} else {
    await transactions(pair, conflict);
}
