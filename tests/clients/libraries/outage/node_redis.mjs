// node-redis. It renews subscriptions. Version 5 does not always notice a connection that was lost after WATCH.
//
//     node_redis.mjs MODULE ROLE KEY HOST:PORT
import { login, pause, report, transactions, waitForStart } from "./roles.mjs";

const [name, role, key, address] = process.argv.slice(2);
const { createClient, ErrorReply, WatchError } = await import(name);
await waitForStart();
// Commands from the offline queue can finish on a new connection before the library notes that the watches are gone.
const client = createClient({ url: `redis://${address}`, ...login, disableOfflineQueue: role === "transactions" });
client.on("error", report);
await client.connect();

async function subscribe() {
    for (;;) {
        try {
            return await client.subscribe(key, (message) => console.log("received", message));
        } catch (error) {
            if (error instanceof ErrorReply) throw error;
            report(error);
            await pause();
        }
    }
}

async function pair(number) {
    await client.multi().sAdd(`${key}:first`, number).sAdd(`${key}:second`, number).exec();
    console.log("committed", number);
}

async function conflict(number) {
    await client.watch(`${key}:watched`);
    await pause();
    await client.incr(`${key}:watched`);
    if (!client.isReady) throw new Error("the connection was lost after WATCH");
    try {
        await client.multi().sAdd(`${key}:unguarded`, number).exec();
    } catch (error) {
        if (!(error instanceof WatchError)) throw error;
        console.log("aborted", number);
    }
}

await (role === "subscriber" ? subscribe() : transactions(pair, conflict));
