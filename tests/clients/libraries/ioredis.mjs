// ioredis, and iovalkey, which began as a copy of it.
//
//     ioredis.mjs MODULE WAY KEY HOST:PORT…
import { login, rounds } from "./rounds.mjs";

const [name, way, key, ...texts] = process.argv.slice(2);
const { default: Client } = await import(name);
const nodes = texts.map((text) => text.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
// Commands wait for the next connection, however long that takes.
const options = { ...login, maxRetriesPerRequest: null, retryStrategy: (times) => Math.min(times * 50, 1000) };

function client(more) {
    const made = new Client({ ...options, ...more });
    made.on("error", (error) => console.error(`${error}`));
    return made;
}

let writer, reader;
if (way === "one") {
    writer = reader = client(nodes[0]);
} else if (way === "cluster") {
    [writer, reader] = ["master", "slave"].map((scaleReads) =>
        new Client.Cluster(nodes, { scaleReads, redisOptions: login }).on("error", (error) => console.error(`${error}`)),
    );
} else {
    const through = { sentinels: nodes, name: "mymaster", sentinelRetryStrategy: (times) => Math.min(times * 50, 1000) };
    writer = client({ ...through, role: "master" });
    reader = client({ ...through, role: "slave" });
}
await rounds((number) => writer.sadd(key, number), () => reader.scard(key));
