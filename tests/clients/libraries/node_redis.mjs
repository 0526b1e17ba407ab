// node-redis.
//
//     node_redis.mjs MODULE WAY KEY HOST:PORT…
import { login, rounds } from "./rounds.mjs";

const [name, way, key, ...texts] = process.argv.slice(2);
const { createClient, createCluster, createSentinel } = await import(name);
const nodes = texts.map((text) => text.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
const told = (error) => console.error(`${error}`);

let client;
if (way === "one") {
    client = createClient({ socket: nodes[0], ...login });
} else if (way === "cluster") {
    const rootNodes = nodes.map((socket) => ({ socket }));
    client = createCluster({ rootNodes, defaults: login, useReplicas: true, topologyRefreshOnReconnectionAttemptStrategy: 100 });
} else {
    // Reads go to the replicas.
    client = createSentinel({ name: "mymaster", sentinelRootNodes: nodes, nodeClientOptions: login, replicaPoolSize: 1 });
}
client.on("error", told);
await client.connect();
await rounds((number) => client.sAdd(key, number), () => client.sCard(key));
